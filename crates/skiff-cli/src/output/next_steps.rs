//! The commands that start a new instance's only member and add others.

use std::{fmt, path::Path};

pub(crate) struct NextSteps<'a> {
    pub(crate) dir: &'a Path,
    pub(crate) address: &'a str,
    pub(crate) cluster: &'a str,
}

impl fmt::Display for NextSteps<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let dir = quoted(&self.dir.to_string_lossy());
        let address = quoted(if self.address.is_empty() { "ADDRESS" } else { self.address });
        let cluster = match self.cluster {
            "skiff" => String::new(),
            name => format!(" --cluster {}", quoted(name)),
        };
        writeln!(
            f,
            "start it:     skiff serve --data-dir {dir} --listen {address} --no-bootstrap{cluster}"
        )?;
        writeln!(
            f,
            "start others: skiff serve --data-dir NEW_DIR --listen ADDRESS --no-bootstrap{cluster}"
        )?;
        write!(f, "add each:     skiff member add ADDRESS --nodes {address}{cluster}")
    }
}

/// Quotes `word` for a shell, replacing control characters.
fn quoted(word: &str) -> String {
    if word.chars().all(|c| c.is_alphanumeric() || "_-./:".contains(c)) {
        return word.to_owned();
    }
    format!("'{}'", word.replace(char::is_control, "?").replace('\'', r"'\''"))
}
