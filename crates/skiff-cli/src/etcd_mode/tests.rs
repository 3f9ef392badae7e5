//! Tests of the translation, from the user's text to the options.

mod files;
mod flags;
mod manual;
mod support;
