//! The encodings of text files that an operator may have edited.

use encoding_rs::{Encoding, UTF_8};

/// Decodes UTF-8, or the UTF-16 that Windows PowerShell writes, and drops a byte-order mark.
pub(crate) fn decode(bytes: &[u8]) -> Result<String, String> {
    // A byte-order mark overrides UTF-8.
    let (text, encoding, is_malformed) = UTF_8.decode(bytes);
    if is_malformed && encoding != UTF_8 {
        return Err("it is not valid UTF-16; save it as UTF-8".to_owned());
    }
    if is_malformed {
        let valid = &bytes[..Encoding::utf8_valid_up_to(bytes)];
        let line = valid.split(|byte| *byte == b'\n').count();
        return Err(format!("line {line} is not valid UTF-8; save the file as UTF-8"));
    }
    // ASCII text in UTF-16 without a byte-order mark is also valid UTF-8, with a NUL beside each
    // letter.
    if text.contains('\0') {
        return Err("it is binary, UTF-32, or UTF-16 without a byte-order mark; save it as UTF-8"
            .to_owned());
    }
    // The decoder drops one mark, but a converted file can start with two.
    Ok(text.trim_start_matches('\u{feff}').to_owned())
}
