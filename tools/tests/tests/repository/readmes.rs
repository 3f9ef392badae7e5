//! The README of a published crate is its page in a registry, so its links must work there.
//!
//! A registry resolves neither rustdoc's links to items nor paths in the checkout. Links to items
//! belong in `lib.rs`, and a page of the manual is named in words.

use std::{fs, path::Path};

#[test]
fn readmes_of_published_crates_have_only_links_that_a_registry_resolves() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap();
    let mut checked = 0;
    let mut broken = Vec::new();
    for entry in fs::read_dir(root.join("crates")).unwrap() {
        let dir = entry.unwrap().path();
        let Ok(manifest) = fs::read_to_string(dir.join("Cargo.toml")) else { continue };
        if manifest.lines().any(|line| line == "publish = false") {
            continue;
        }
        let readme = dir.join("README.md");
        for link in unresolved_links(&fs::read_to_string(&readme).unwrap()) {
            broken.push(format!("{}: {link}", readme.display()));
        }
        checked += 1;
    }
    assert!(checked >= 10, "only {checked} published crates were found");
    assert!(broken.is_empty(), "a registry cannot resolve:\n  {}", broken.join("\n  "));
}

#[test]
fn links_that_need_rustdoc_or_the_checkout_are_detected() {
    for page in [
        "[`Node`]",
        "[Node]",
        "[`listen`](Builder::listen)",
        "[a link on\ntwo lines](Builder::listen)",
        "[the manual](../../docs/etcd.md#leases)",
        "![a chart](chart.svg)",
        "[`Node`]\n\n[`Node`]: crate::Node",
        "```rust\nlet a = 1;\n```\n\n[`Node`]",
    ] {
        assert!(!unresolved_links(page).is_empty(), "{page}");
    }
    for page in [
        "[redb](https://docs.rs/redb) and [`Limits`](#limits)",
        "[redb]\n\n[redb]: https://docs.rs/redb",
        "`.peers([a, b])`",
        "1. Add this:\n\n   ```toml\n   [package]\n   ```",
    ] {
        assert!(unresolved_links(page).is_empty(), "{page}");
    }
}

/// The links of a page that lead neither to an absolute URL nor to one of its own headings.
fn unresolved_links(page: &str) -> Vec<String> {
    let prose = without_code(page);
    let mut unresolved = Vec::new();
    for after_bracket in prose.split('[').skip(1) {
        let Some((label, rest)) = after_bracket.split_once(']') else { continue };
        let definition = format!("\n[{label}]: ");
        let target = rest.strip_prefix('(').or_else(|| prose.split(&definition).nth(1));
        let target = target.and_then(|text| text.split([')', '\n']).next()).unwrap_or("");
        if !["https://", "http://", "#"].iter().any(|start| target.starts_with(start)) {
            unresolved.push(format!("[{label}]({target})"));
        }
    }
    unresolved
}

/// Removes the code blocks, and the brackets within code spans, which are not links.
fn without_code(page: &str) -> String {
    let outside_blocks: String = page.split("```").step_by(2).collect();
    let mut prose = String::new();
    let mut in_span = false;
    for character in outside_blocks.chars() {
        if character == '`' {
            in_span = !in_span;
        }
        if !in_span || !matches!(character, '[' | ']') {
            prose.push(character);
        }
    }
    prose
}
