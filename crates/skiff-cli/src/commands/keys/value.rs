//! Reads values from arguments, stdin and files, and formats them as JSON.

use std::io::{self, Read};

use anyhow::Context;
use bytes::Bytes;
use serde_json::{Map, Value};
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

/// A JSON object with the key and its value. A non-UTF-8 value is hex-encoded as `<name>_hex`.
pub(super) fn object(key: &str, name: &str, value: Option<&Bytes>) -> Value {
    let mut object = Map::new();
    object.insert("key".to_owned(), key.into());
    match value.map(|bytes| std::str::from_utf8(bytes).map_err(|_| bytes)) {
        None => object.insert(name.to_owned(), Value::Null),
        Some(Ok(text)) => object.insert(name.to_owned(), text.into()),
        Some(Err(bytes)) => object.insert(format!("{name}_hex"), format!("{bytes:x}").into()),
    };
    Value::Object(object)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_text_in_json_or_else_hexadecimal() {
        let value = Bytes::from_static(b"v\"");
        assert_eq!(object("k", "value", Some(&value)).to_string(), r#"{"key":"k","value":"v\""}"#);
        let value = Bytes::from_static(b"\xff\x00");
        assert_eq!(
            object("k", "value", Some(&value)).to_string(),
            r#"{"key":"k","value_hex":"ff00"}"#
        );
        assert_eq!(object("k", "value", None).to_string(), r#"{"key":"k","value":null}"#);
    }
}
