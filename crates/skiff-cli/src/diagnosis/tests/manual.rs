//! Generates the entries of the manual's page. `UPDATE_GOLDENFILES=1` rewrites them.
//!
//! The entries of a section are the list that directly follows its heading. The rest of the page,
//! with its links and procedures, is written by hand.

use std::{
    collections::BTreeSet,
    env, fs,
    path::{Path, PathBuf},
};

use skiff::Impact;

use crate::diagnosis::table::{Kind, TABLE};

const PAGE: &str = "docs/diagnosis.md";
const WIDTH: usize = 100;

fn path(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(file)
}

fn read(file: &str) -> String {
    // Git may convert the line ends on Windows.
    fs::read_to_string(path(file)).unwrap().replace("\r\n", "\n")
}

/// One item of a list, wrapped.
fn item(text: &str) -> String {
    let mut lines = Vec::new();
    let mut line = "-".to_owned();
    for word in text.split(' ') {
        if line.len() + 1 + word.len() > WIDTH {
            lines.push(line);
            line = " ".to_owned();
        }
        line = format!("{line} {word}");
    }
    lines.push(line);
    lines.join("\n")
}

fn list(kinds: &[Kind]) -> String {
    let mut items = Vec::new();
    let mut previous_remedy = "";
    for Kind { entry, code, .. } in kinds {
        let mut labels = vec![entry.impact.map_or("finding", Impact::as_str).to_owned()];
        if *code != entry.code {
            labels.push(format!("finding `{code}`"));
        }
        if let Some(alert) = entry.alert {
            labels.push(format!("`{alert}`"));
        }
        let labels = labels.join(", ");
        let remedy = if entry.remedy == previous_remedy { "the same" } else { entry.remedy };
        previous_remedy = entry.remedy;
        let meaning = entry.meaning;
        items.push(item(&format!("`{}` ({labels}): {meaning} *Remedy:* {remedy}.", entry.code)));
    }
    items.join("\n")
}

#[test]
fn the_page_is_current() {
    let page = read(PAGE);
    let mut current = page.clone();
    for kinds in TABLE.chunk_by(|a, b| a.entry.heading == b.entry.heading) {
        let heading = format!("\n### {}\n\n", kinds[0].entry.heading);
        let Some((before, section)) = current.split_once(&heading) else {
            panic!("{PAGE} lacks the heading {heading}");
        };
        let rest =
            if section.starts_with("- ") { section.split_once("\n\n").unwrap().1 } else { section };
        current = format!("{before}{heading}{}\n\n{rest}", list(kinds));
    }
    // An entry that has moved to another heading could otherwise remain under the old one.
    let items = current.lines().filter(|line| line.starts_with("- `"));
    assert_eq!(items.count(), TABLE.len(), "{PAGE} has an entry that the table lacks");
    if env::var_os("UPDATE_GOLDENFILES").is_some() {
        fs::write(path(PAGE), current).unwrap();
    } else {
        assert!(page == current, "{PAGE} is stale; run this test with UPDATE_GOLDENFILES=1");
    }
}

#[test]
fn every_entry_has_one_row() {
    let files = [
        "crates/skiff-raft/src/condition/catalog.rs",
        "crates/skiff-etcd/src/catalog.rs",
        "crates/skiff-cli/src/diagnosis/table.rs",
    ];
    let sources = files.map(read).concat();
    let declarations = sources.lines().filter_map(|line| line.trim().strip_prefix("code: \""));
    let mut declared: Vec<_> = declarations.map(|rest| rest.trim_end_matches("\",")).collect();
    declared.sort_unstable();
    let listed: BTreeSet<_> = TABLE.iter().map(|kind| kind.entry.code).collect();
    assert_eq!(listed.len(), TABLE.len(), "a code has two rows");
    assert_eq!(declared, Vec::from_iter(listed));
}

#[test]
fn the_entries_agree_with_the_alert_rules() {
    let rules = read("deploy/alerts.yml");
    let rule = |name: &str| {
        let mut all = rules.split("- alert: ");
        all.find(|rule| rule.lines().next() == Some(name)).expect(name)
    };
    let excluded: Vec<_> = rule("SkiffLimitApproaching").split(['"', '|']).collect();
    for Kind { entry, .. } in TABLE {
        if let Some(alert) = entry.alert {
            let anchor = entry.heading.to_lowercase().replace(' ', "-");
            assert!(rule(alert).contains(&format!("runbook: {PAGE}#{anchor}\n")), "{alert}");
        }
        if entry.impact == Some(Impact::Warning) {
            assert_eq!(excluded.contains(&entry.code), entry.alert.is_some(), "{}", entry.code);
        }
    }
}
