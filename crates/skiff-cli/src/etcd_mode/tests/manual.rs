//! Generates the tables at the end of the manual's page. `UPDATE_GOLDENFILES=1` rewrites them.

use std::collections::BTreeSet;

use skiff_test_support::assert_generated;

use crate::etcd_mode::table::{self, Class, Harmless, TABLE};

fn accepted(harmless: Harmless) -> String {
    match harmless {
        Harmless::Empty => "empty".to_owned(),
        Harmless::Boolean(value) => format!("`{value}`"),
        Harmless::Text(value) => format!("`{value}`"),
        Harmless::AtMost(limit) => format!("up to {limit}"),
        Harmless::Superseded(flag) => format!("`false`, or any with `--{flag}`"),
    }
}

fn tables() -> String {
    let mut lines = Vec::new();
    for rows in TABLE.chunk_by(|a, b| a.class.heading() == b.class.heading()) {
        let columns = match rows[0].class {
            Class::Translated => "| Flags | Become |\n|---|---|",
            Class::Refused(_) => "| Flags | Accepted value | Alternative |\n|---|---|---|",
            Class::Ignored => "| Flags | Reason |\n|---|---|",
        };
        lines.push(format!("\n## {}\n\n{columns}", rows[0].class.heading()));
        for row in rows {
            let flags: Vec<String> = row.flags().map(|flag| format!("`--{}`", flag.name)).collect();
            let mut cells = vec![flags.join(", ")];
            if let Class::Refused(harmless) = row.class {
                cells.push(accepted(harmless));
            }
            cells.push(row.text.to_owned());
            lines.push(format!("| {} |", cells.join(" | ")));
        }
    }
    lines.join("\n")
}

#[test]
fn the_page_is_current() {
    let source = "crates/skiff-cli/src/etcd_mode/table.rs";
    assert_generated("docs/etcd-command-line.md", source, &tables());
}

#[test]
fn no_flag_has_two_classes() {
    let mut seen = BTreeSet::new();
    for flag in table::flags() {
        assert!(seen.insert(flag.name), "{}", flag.name);
    }
}

#[test]
fn no_restriction_is_ignored() {
    for row in TABLE.iter().filter(|row| row.class == Class::Ignored) {
        assert!(row.flags().all(|flag| !flag.is_restriction), "{}", row.text);
    }
}
