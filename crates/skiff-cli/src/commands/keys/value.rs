//! Reads values from arguments, stdin and files.

use std::io::{self, Read};

use anyhow::Context;
use bytes::Bytes;
use skiff_kv::MAX_VALUE_BYTES;

use crate::error::Failure;

/// The bytes of an argument, or of stdin if it is `-`. Errors call the value `what`.
pub(super) fn argument(text: &str, what: &str) -> Result<Bytes, Failure> {
    match text {
        "-" => read(io::stdin().lock(), what),
        _ => read(text.as_bytes(), what),
    }
}

/// Reads a value. Stops at the size limit, since the input may be endless.
pub(super) fn read(from: impl Read, what: &str) -> Result<Bytes, Failure> {
    let mut value = Vec::new();
    let read = from.take(MAX_VALUE_BYTES as u64 + 1).read_to_end(&mut value);
    if read.with_context(|| format!("cannot read the {what}"))? > MAX_VALUE_BYTES {
        return Err(Failure::usage(format!(
            "the {what} has more than {MAX_VALUE_BYTES} bytes, which is the limit; nothing was \
             written"
        )));
    }
    Ok(value.into())
}
