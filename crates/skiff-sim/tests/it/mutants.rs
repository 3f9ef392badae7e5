//! The table of mutants is complete, and the overlay matches both the table and the code.

use std::{collections::BTreeSet, fs, path::PathBuf};

use skiff_mutants::{NodeMutant, Record, apply, node_mutants, records, root};
use skiff_sim::mutants::{Ground, Mutant, TABLE, named};

const TABLE_FILE: &str = "skiff-sim/src/mutants/table.rs";

fn crates() -> PathBuf {
    root().join("crates")
}

/// The path and text of each Rust file below a directory of `crates/`.
fn sources(directory: &str) -> Vec<(PathBuf, String)> {
    let mut directories = vec![crates().join(directory)];
    let mut sources = Vec::new();
    while let Some(directory) = directories.pop() {
        for file in fs::read_dir(directory).unwrap() {
            let path = file.unwrap().path();
            if path.is_dir() {
                directories.push(path);
            } else if path.extension().is_some_and(|end| end == "rs") {
                sources.push((path.clone(), fs::read_to_string(path).unwrap()));
            }
        }
    }
    sources
}

#[test]
fn each_mutant_appears_once_in_the_table() {
    for mutant in Mutant::ALL {
        let rows = TABLE.iter().filter(|row| row.mutant == *mutant).count();
        assert_eq!(rows, 1, "{mutant:?}");
    }
    assert_eq!(TABLE.len(), Mutant::ALL.len());
}

#[test]
fn at_least_forty_mutants_exist_and_ten_are_in_the_wal() {
    assert!(TABLE.len() >= 40);
    let records = records(root()).unwrap();
    let in_the_log = records.iter().filter(|record| record.file.starts_with("crates/skiff-wal/"));
    let in_the_log = in_the_log.flat_map(Record::switches).count();
    assert!(in_the_log >= 10, "{in_the_log}");
}

#[test]
fn mutant_names_match_their_enum_variants() {
    let mut names = BTreeSet::new();
    for row in TABLE {
        let variant = format!("{:?}", row.mutant);
        let plain: String = row.name.split('-').collect();
        assert_eq!(plain, variant.to_lowercase(), "{}", row.name);
        assert!(names.insert(row.name), "{} is listed twice", row.name);
        assert_eq!(named(row.name).map(|found| found.mutant), Some(row.mutant));
        assert!(row.breaks.ends_with('.'), "{} needs a full sentence", row.name);
    }
    assert!(named("no-such-bug").is_none());
}

#[test]
fn each_original_occurs_once_in_its_file() {
    if let Err(error) = records(root()).and_then(|records| apply(root(), &records)) {
        panic!("{error:#}");
    }
}

#[test]
fn each_mutant_has_exactly_one_switch() {
    let records = records(root()).unwrap();
    let table: BTreeSet<String> = TABLE.iter().map(|row| format!("{:?}", row.mutant)).collect();
    for name in &table {
        let switches = records.iter().flat_map(Record::switches).filter(|one| one == name).count();
        assert_eq!(switches, 1, "one record in mutants/ must contain `planted(Mutant::{name})`");
    }
    for record @ Record { location, mutants, .. } in &records {
        for name in record.switches() {
            assert!(mutants.iter().any(|one| one == name), "{location}: add {name} to `mutants`");
        }
        for name in mutants {
            assert!(table.contains(name), "{location}: add {name} to crates/{TABLE_FILE}");
        }
    }
}

#[test]
fn node_switches_and_their_descriptions_match() {
    let records = records(root()).unwrap();
    let mutants = node_mutants(root()).unwrap();
    let mut names = BTreeSet::new();
    for NodeMutant { location, name, effect, .. } in &mutants {
        assert!(names.insert(name.as_str()), "{location}: {name} is described twice");
        assert!(effect.ends_with('.'), "{location}: {name} needs a full sentence");
        let has_switch = records.iter().flat_map(Record::node_switches).any(|one| one == name);
        assert!(has_switch, "{location}: no record contains `node_mutant(\"{name}\")`");
    }
    for record @ Record { location, file, .. } in &records {
        for name in record.node_switches() {
            assert!(names.contains(name), "{location}: add a [[mutant]] for {name}");
            assert!(!file.starts_with("crates/skiff-core/"), "{location}: the core has no `std`");
        }
    }
}

#[test]
fn node_mutants_refer_to_existing_checks() {
    let source = fs::read_to_string(root().join("tools/node-sim/src/failure.rs")).unwrap();
    for NodeMutant { location, caught_by, uncaught, .. } in node_mutants(root()).unwrap() {
        assert!(!caught_by.is_empty() || uncaught.is_some(), "{location}: `caught_by` is empty");
        for check in caught_by {
            let capitalise = |word: &str| word[..1].to_uppercase() + &word[1..];
            let variant = check.split('_').map(capitalise).collect::<String>() + ",";
            let exists = source.lines().any(|line| line.trim() == variant);
            assert!(exists, "{location}: no check is called {check}");
        }
    }
}

#[test]
fn mutants_refer_to_existing_checkers_and_pitfalls() {
    let files = sources("skiff-sim/src");
    let pitfalls = fs::read_to_string(root().join("docs/pitfalls.md")).unwrap();
    for row in TABLE {
        let checker = format!("\"{}\"", row.judge);
        let known = |(path, text): &(PathBuf, String)| {
            !path.ends_with(TABLE_FILE) && text.contains(&checker)
        };
        assert!(files.iter().any(known), "no checker is called {}", row.judge);
        let entry = format!("| {} |", row.pitfall);
        assert!(row.pitfall.is_empty() || pitfalls.contains(&entry), "{}", row.pitfall);
        let needs_scenario = matches!(row.ground, Ground::Scenario(_));
        assert_eq!(row.scenario().is_some(), needs_scenario, "{}", row.name);
        assert_eq!(row.ground == Ground::Log, row.judge == "log", "{}", row.name);
    }
}
