//! The messages of `proto/*.proto`. They are public for tests and benchmarks, and may change.

#![allow(missing_docs, clippy::use_self, clippy::large_enum_variant, reason = "generated code")]

include!("proto/generated.rs");

/// The encoded `FileDescriptorSet` of `proto/api.proto`.
pub(crate) const DESCRIPTORS: &[u8] = include_bytes!("proto/descriptors.bin");
