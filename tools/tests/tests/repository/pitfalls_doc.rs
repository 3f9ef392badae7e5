//! Checks that the tests named in `docs/pitfalls.md` and `storage_faults.md` exist.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
};

const SCRIPTS: &str = "skiff-core/tests/scripts";

#[test]
fn every_pitfall_has_its_test() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap();
    let page = fs::read_to_string(root.join("docs/pitfalls.md")).unwrap();
    assert!(page.matches("\n## ").count() >= 18, "a section is gone");
    let wrong = complaints(&page, &tests_below(&root.join("crates")));
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn invalid_rows_in_the_pitfalls_page_are_detected() {
    let tests = BTreeMap::from([("a".to_owned(), BTreeSet::from(["no_hat".to_owned()]))]);
    let wrong = |row: &str| complaints(&format!("| entry | x | y |\n|---|---|---|\n{row}"), &tests);
    let right = "| no-hat | it rains | `a::no_hat` |";
    assert!(wrong(right).is_empty());
    for row in [
        "",
        "| no-hat | it rains |",
        "| no-hat | | `a::no_hat` |",
        "| no-hat | it rains | |",
        "| no-hat | it rains | `a::hat` |",
        "| no-hat | it rains | `b::no_hat` |",
        "| no-hat | it rains | `no_hat` |",
        "| no-coat | it rains | `a::no_hat` |",
        "| no-hat | it rains | waits |",
        &format!("{right}\n{right}"),
    ] {
        assert!(!wrong(row).is_empty(), "{row}");
    }
}

#[test]
fn every_storage_fault_has_its_tests() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap();
    let mut table = include_str!("storage_faults.md").lines().filter(|line| line.starts_with("| "));
    let columns = table.next().expect("no table").trim_matches('|').split('|').count();
    let tests = tests_below(&root.join("crates"));
    let wrong: Vec<String> =
        table.clone().flat_map(|row| complaints_of_fault(row, columns, &tests)).collect();
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert!(table.count() >= 16, "a fault is gone");
}

#[test]
fn storage_fault_without_a_test_is_detected() {
    let tests = BTreeMap::from([("a".to_owned(), BTreeSet::from(["b".to_owned()]))]);
    assert!(complaints_of_fault("| x | y | z | `a::b` |", 4, &tests).is_empty());
    for row in
        ["| x | y | z | |", "| x | | z | `a::b` |", "| x | y | z | `a::c` |", "| x | y | `a::b` |"]
    {
        assert!(!complaints_of_fault(row, 4, &tests).is_empty(), "{row}");
    }
}

fn complaints_of_fault(
    row: &str,
    columns: usize,
    tests: &BTreeMap<String, BTreeSet<String>>,
) -> Vec<String> {
    let cells: Vec<&str> = row.trim_matches('|').split('|').map(str::trim).collect();
    let [fault, .., named] = cells[..] else { return vec![format!("no row: {row}")] };
    let mut wrong = missing(fault, named, tests);
    if cells.len() != columns || cells.iter().any(|cell| cell.is_empty()) {
        wrong.push(format!("{fault}: a cell is missing or empty"));
    }
    if !named.contains('`') {
        wrong.push(format!("{fault}: no test"));
    }
    wrong
}

/// The tests that are named and are not there.
fn missing(entry: &str, named: &str, tests: &BTreeMap<String, BTreeSet<String>>) -> Vec<String> {
    let names = named.split('`').skip(1).step_by(2);
    let is_there = |name: &&str| {
        name.split_once("::").and_then(|(part, test)| tests.get(part)?.get(test)).is_some()
    };
    names
        .filter(|name| !is_there(name))
        .map(|name| format!("{entry}: there is no test {name}"))
        .collect()
}

/// What is wrong with the page.
fn complaints(page: &str, tests: &BTreeMap<String, BTreeSet<String>>) -> Vec<String> {
    let rows = page.lines().filter(|line| line.starts_with("| ") && !line.starts_with("| entry "));
    let mut seen = BTreeSet::new();
    let mut wrong = Vec::new();
    for row in rows {
        let cells: Vec<&str> = row.trim_matches('|').split('|').map(str::trim).collect();
        let [entry, description, guard] = cells[..] else {
            wrong.push(format!("not three cells: {row}"));
            continue;
        };
        if !seen.insert(entry) {
            wrong.push(format!("{entry}: twice"));
        }
        if entry.is_empty() || description.is_empty() {
            wrong.push(format!("{entry}: nothing is told"));
        }
        wrong.extend(complaints_of(entry, guard, tests));
    }
    if seen.is_empty() {
        wrong.push("there are no entries".to_owned());
    }
    wrong
}

/// What is wrong with what guards one entry.
fn complaints_of(
    entry: &str,
    guard: &str,
    tests: &BTreeMap<String, BTreeSet<String>>,
) -> Vec<String> {
    let mut wrong = missing(entry, guard, tests);
    let named: Vec<&str> = guard.split('`').skip(1).step_by(2).collect();
    let own = entry.replace('-', "_");
    let carries = |name: &&str| name.rsplit("::").next().is_some_and(|test| test.starts_with(&own));
    if !named.iter().any(carries) {
        wrong.push(format!("{entry}: no test carries its name"));
    }
    wrong
}

/// The names of all functions in the sources and tests of each crate, and those of the scripts.
fn tests_below(crates: &Path) -> BTreeMap<String, BTreeSet<String>> {
    let mut found: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for part in fs::read_dir(crates).unwrap() {
        let part = part.unwrap();
        let names = found.entry(part.file_name().into_string().unwrap()).or_default();
        let mut directories = vec![part.path().join("src"), part.path().join("tests")];
        while let Some(directory) = directories.pop() {
            let Ok(entries) = fs::read_dir(&directory) else { continue };
            for path in entries.map(|entry| entry.unwrap().path()) {
                if path.is_dir() {
                    directories.push(path);
                } else if path.extension().is_some_and(|extension| extension == "rs") {
                    names.extend(tests_in(&fs::read_to_string(&path).unwrap()));
                } else if directory.ends_with(SCRIPTS) {
                    names.insert(path.file_name().unwrap().to_str().unwrap().to_owned());
                }
            }
        }
    }
    found
}

/// The names of the functions that stand below a line with `test` in an attribute.
fn tests_in(source: &str) -> Vec<String> {
    let mut attributed = false;
    let names = source.lines().map(str::trim).filter_map(move |line| {
        attributed |= line.starts_with("#[") && line.contains("test");
        let (_, rest) = line.split_once("fn ")?;
        let name = rest.split(['(', '<']).next().unwrap_or(rest).to_owned();
        std::mem::take(&mut attributed).then_some(name)
    });
    names.collect()
}
