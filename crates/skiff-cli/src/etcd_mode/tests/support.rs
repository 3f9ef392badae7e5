//! Runs the translation on a command line or a file.

use std::{ffi::OsString, path::Path};

use crate::{
    config::Flags,
    error::Failure,
    etcd_mode::{
        arguments::{self, Request},
        file,
        input::Input,
        stored::Stored,
        translate::translate,
        translation::Translation,
    },
};

pub(super) type Outcome = Result<Translation, Failure>;

/// `line` has flags, and variables as `ETCD_NAME=VALUE`.
pub(super) fn input(line: &str) -> Result<Input, Failure> {
    let words = line.split(' ').filter(|word| !word.is_empty());
    let (variables, words): (Vec<_>, Vec<_>) = words.partition(|word| word.starts_with("ETCD_"));
    let words: Vec<OsString> = words.into_iter().map(Into::into).collect();
    let Request::Run(mut input) = arguments::parse(&words)? else { panic!("{line}") };
    let variables = variables.iter().map(|word| word.split_once('=').unwrap());
    arguments::add_variables(&mut input, variables.map(|(name, text)| (name.into(), text.into())))?;
    Ok(input)
}

pub(super) fn start(line: &str) -> Outcome {
    translate(&input(line)?, None)
}

pub(super) fn start_dual_stack(line: &str) -> Outcome {
    translate(&Input { is_dual_stack: true, ..input(line)? }, None)
}

pub(super) fn restart(line: &str, address: Option<&str>) -> Outcome {
    let address = address.map(Into::into);
    translate(&input(line)?, Some(&Stored { name: "old".into(), cluster: "kept".into(), address }))
}

pub(super) fn with_file(line: &str, text: &str) -> Outcome {
    translate(&file::replace(input(line)?, Path::new("e.yml"), text)?, None)
}

/// `expected` lists `OPTION=VALUE`, and `!OPTION` for an option that must be absent. Also checks
/// that `skiff serve` parses every option. Returns the warnings.
#[track_caller]
pub(super) fn gives(outcome: Outcome, expected: &str) -> Vec<String> {
    let out = outcome.unwrap_or_else(|failure| panic!("{expected}: {failure}"));
    for (key, value) in &out.options {
        Flags::default().set(key, &value.text, value.source.clone()).unwrap();
    }
    for word in expected.split(' ') {
        let text = |key: &str| out.options.get(key).map(|value| value.text.replace(' ', ""));
        match word.split_once('=') {
            Some((key, value)) => assert_eq!(text(key).as_deref(), Some(value), "{expected}"),
            None => assert_eq!(text(word.strip_prefix('!').unwrap()), None, "{word}"),
        }
    }
    out.warnings
}

#[track_caller]
pub(super) fn fails(outcome: Outcome, expected: &str) {
    let message = outcome.expect_err(expected).to_string();
    assert!(message.contains(expected), "`{expected}` is missing in: {message}");
    assert!(!message.contains(char::is_control), "{message:?}");
}
