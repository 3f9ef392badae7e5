//! The program's help, its tips for unknown commands, and its manual pages.

use std::fs;

use crate::common::{command, finish, output_text, path, skiff};

/// What the program prints at 100 columns.
#[track_caller]
fn help(args: &[&str], code: i32) -> String {
    let mut program = command(args);
    program.env("COLUMNS", "100");
    let output = finish(program);
    assert_eq!(output.status.code(), Some(code), "{}", output_text(&output));
    output_text(&output)
}

#[test]
fn commands_are_listed_by_task() {
    for text in [help(&["--help"], 0), help(&["-h"], 0), help(&["help"], 0), help(&[], 2)] {
        let parts = [
            "\nSet up and run nodes:\n  init         Create",
            "\nRead and write keys:\n  put          Set",
            "\n  member ",
            "\nBack up and recover:\n  backup ",
            "\n  sim ",
            "\nOptions:\n",
            "\nExit codes:\n",
        ];
        let positions = parts.map(|part| text.find(part));
        assert!(positions.iter().all(Option::is_some), "{positions:?}: {text}");
        assert!(positions.is_sorted(), "{positions:?}: {text}");
    }
}

#[test]
fn the_summary_of_serve_fits_on_two_screens() {
    let text = help(&["serve", "-h"], 0);
    assert!(text.lines().count() <= 96, "{text}");
    for line in text.lines() {
        assert!(line.chars().count() <= 100, "too long: {line}");
        assert!(!line.starts_with("       "), "a flag needs a second line: {line}");
    }
    assert!(text.contains("omits rarely used flags. `skiff serve --help`"), "{text}");
}

#[test]
fn the_long_help_of_serve_has_what_the_summary_omits() {
    let summary = help(&["serve", "-h"], 0);
    for text in [help(&["serve", "--help"], 0), help(&["help", "serve"], 0)] {
        for part in ["--no-timers", "--max-txn-ops", "[env: SKIFF_LISTEN=]", "[env: SKIFF_LOG=]"] {
            assert!(text.contains(part), "`{part}` is missing in: {text}");
            assert!(!summary.contains(part), "`{part}` is in: {summary}");
        }
    }
}

#[test]
fn a_command_of_etcdctl_leads_to_its_counterpart() {
    for (line, tip) in [
        ("snapshot save a.db", "'skiff backup FILE'"),
        ("snapshot svae", "'skiff backup FILE'"),
        ("--log info snapshot --log info save", "'skiff backup FILE'"),
        ("help snapshot save", "'skiff backup FILE'"),
        ("save", "'skiff backup FILE'"),
        ("snapshot restore a.db --data-dir d", "'skiff restore FILE"),
        ("snapshot restor", "'skiff restore FILE"),
        ("snapshot status a.db", "'skiff snapshot inspect FILE'"),
        ("endpoint health", "'skiff doctor'"),
        ("move-leader n2", "'skiff transfer"),
    ] {
        let words: Vec<&str> = line.split(' ').collect();
        let text = help(&words, 2);
        assert!(text.contains("unrecognized subcommand") && text.contains(tip), "{line}: {text}");
    }
}

#[test]
fn a_similar_name_is_suggested_only_for_a_typo() {
    assert!(help(&["bakup"], 2).contains("'backup'"));
    assert!(help(&["snapshot", "sake"], 2).contains("'take'"));
    assert!(!help(&["save"], 2).contains("'serve'"));
}

#[test]
fn a_tip_applies_only_under_its_own_command() {
    let text = output_text(&skiff(&["member", "save"]));
    assert!(!text.contains("skiff backup"), "{text}");
}

#[test]
fn every_command_has_a_manual_page() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("man/man1");
    help(&["manpages", path(&dir)], 0);
    // roff escapes each hyphen.
    let read = |name: &str| fs::read_to_string(dir.join(name)).unwrap().replace("\\-", "-");

    let index = read("skiff.1");
    let commands: Vec<&str> = index.lines().filter_map(|line| line.strip_suffix("(1)")).collect();
    assert!(commands.len() > 20, "{index}");
    for name in commands.into_iter().chain(["skiff-member-add"]) {
        let page = read(&format!("{name}.1"));
        assert!(page.contains(&format!(".TH {name} 1 \"\" ")), "{page}");
        assert!(page.contains("Example"), "{page}");
    }

    let serve = read("skiff-serve.1");
    for part in ["SKIFF_DATA_DIR", "Private key of --cert-file", "PEM revocation lists"] {
        assert!(serve.contains(part), "`{part}` is missing in: {serve}");
    }
}

#[test]
fn manual_pages_need_a_directory() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let text = help(&["manpages", path(file.path())], 1);
    assert!(text.contains("cannot create"), "{text}");
}
