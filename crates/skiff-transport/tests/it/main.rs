//! Integration tests of `skiff-transport`, in one binary so that they are linked once.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod adapter;
mod memory;
mod wire;
