//! Escapes control characters, so that stored text cannot act on a terminal.

use std::{ffi::OsStr, fmt::Write};

/// Escapes every control character, including line breaks and those that change the direction of
/// text.
pub fn escaped(text: &str) -> String {
    let changes_direction = |c| matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    let one =
        |c: char| if changes_direction(c) { c.escape_unicode().to_string() } else { c.into() };
    escape(text.as_bytes(), &[]).chars().map(one).collect()
}

/// Quotes `word` for a shell unless it is safe as it is, without printing control characters.
pub fn quoted(word: impl AsRef<OsStr>) -> String {
    let word = word.as_ref().to_string_lossy();
    if !word.is_empty() && word.chars().all(|c| c.is_alphanumeric() || "_-.,/:@+".contains(c)) {
        word.into_owned()
    } else if cfg!(windows) {
        quoted_for_windows(&escaped(&word))
    } else if escaped(&word) != word {
        // Only the shell's `$'...'` form can express a control character as an escape.
        format!("$'{}'", word.as_bytes().escape_ascii())
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
    }
}

/// `cmd.exe` knows only double quotation marks, which PowerShell accepts too.
pub fn quoted_for_windows(word: &str) -> String {
    // PowerShell interprets these between double quotation marks, so they need its own form.
    if word.contains(['$', '`', '"', '“', '”', '„']) {
        let mut literal = String::new();
        for c in word.chars() {
            if "'‘’‚‛".contains(c) {
                literal.push(c);
            }
            literal.push(c);
        }
        return format!("'{literal}'");
    }
    // Backslashes before the closing mark are doubled, or the last one would escape that mark.
    let backslashes = &word[word.trim_end_matches('\\').len()..];
    format!("\"{word}{backslashes}\"")
}

/// Escapes control characters other than `kept`, and bytes that are not UTF-8.
pub fn escape(bytes: &[u8], kept: &[char]) -> String {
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
pub fn escape_json(json: &str) -> String {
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
