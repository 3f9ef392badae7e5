//! Escapes control characters, so that stored text cannot act on a terminal.

use std::{ffi::OsStr, fmt::Write};

/// Escapes every control character, including line breaks and those that change the direction of
/// text.
pub(crate) fn escaped(text: &str) -> String {
    let changes_direction = |c| matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    let one =
        |c: char| if changes_direction(c) { c.escape_unicode().to_string() } else { c.into() };
    escape(text.as_bytes(), &[]).chars().map(one).collect()
}

/// Quotes `word` for a shell unless it is safe as it is, without printing control characters.
pub(crate) fn quoted(word: impl AsRef<OsStr>) -> String {
    let word = word.as_ref().to_string_lossy();
    if !word.is_empty() && word.chars().all(|c| c.is_alphanumeric() || "_-.,/:@+".contains(c)) {
        word.into_owned()
    } else if escaped(&word) != word {
        format!("$'{}'", word.as_bytes().escape_ascii())
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
    }
}

/// Escapes control characters other than `kept`, and bytes that are not UTF-8.
pub(super) fn escape(bytes: &[u8], kept: &[char]) -> String {
    let mut out = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            match c.is_control() && !kept.contains(&c) {
                true => out.extend(c.escape_debug()),
                false => out.push(c),
            }
        }
        out.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    out
}

/// Escapes the control characters that JSON allows in strings: DEL and the C1 range.
pub(super) fn escape_json(json: &str) -> String {
    let mut out = String::with_capacity(json.len());
    for c in json.chars() {
        if c.is_control() {
            let _infallible = write!(out, "\\u{:04x}", u32::from(c));
        } else {
            out.push(c);
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remote_text_cannot_control_a_terminal_or_a_shell() {
        assert_eq!(escaped("é\x1b[2J\n\u{202e}"), r"é\u{1b}[2J\n\u{202e}");
        assert_eq!(quoted("a.test:1,b:2"), "a.test:1,b:2");
        assert_eq!(quoted("it's $(x)"), r"'it'\''s $(x)'");
    }

    #[test]
    fn control_characters_and_binary_data_become_text() {
        assert_eq!(escaped("é\r\n\u{1b}[2J\u{9b}\"\\"), r#"é\r\n\u{1b}[2J\u{9b}"\"#);
        assert_eq!(escape(b"a\n\xff\x9b\0", &['\n']), "a\n\\xff\\x9b\\0");
    }

    #[test]
    fn escaped_json_has_the_same_value() {
        let text = "\u{1b}\u{7f}\u{9b}é";
        let json = escape_json(&serde_json::to_string(text).unwrap());
        assert!(!json.contains(char::is_control), "{json:?}");
        assert_eq!(serde_json::from_str::<String>(&json).unwrap(), text);
    }
}
