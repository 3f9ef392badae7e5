//! Names of nodes and clusters.

/// Parses a new node or cluster name. Do not use it on stored names, which may predate this check.
pub(crate) fn name(text: &str) -> Result<String, String> {
    let Some(control) = text.chars().find(|c| c.is_control()) else {
        return if text.is_empty() { Err("the name is empty".into()) } else { Ok(text.into()) };
    };
    let remedy = match control {
        '\r' => "remove it; it may come from a file with Windows line endings",
        _ => "remove it",
    };
    Err(format!(
        "the name `{}` contains the control character {control:?}: {remedy}",
        text.escape_debug()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_names_and_control_characters_are_refused() {
        for valid in ["a", "db-1.example", "n 1", "nœud", "<b>"] {
            assert_eq!(name(valid).as_deref(), Ok(valid));
        }
        for invalid in ["", "a\r", "a\nb", "\t", "\u{1b}[2J", "a\u{7f}", "a\u{9b}"] {
            let message = name(invalid).unwrap_err();
            assert!(!message.contains(char::is_control), "{message:?}");
        }
    }
}
