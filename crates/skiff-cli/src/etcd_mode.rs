//! Runs `skiff serve` under etcd's command line, when started as `etcd` or `skiff etcd`.
//!
//! There is no second server. etcd's settings become options of `skiff serve` in three steps:
//!
//! 1. `arguments` reads the flags and variables, or `file` reads the YAML file, into one `Input`.
//!    `table` gives each flag its class, and each value remembers where the user wrote it.
//! 2. `stored` looks at the data directory, because etcd ignores the `initial-*` settings once a
//!    directory belongs to a member.
//! 3. `translate`, a pure function of both, returns the options and the messages for the log.
//!
//! For example, `ETCD_QUOTA_BACKEND_BYTES=4096 etcd -name a` gives `--etcd-quota=4096B`, `--id=a`
//! and `--data-dir=a.etcd`, among others. The options count as flags of `skiff serve`, so `SKIFF_*`
//! variables can set the remaining options, but cannot undo an etcd setting.

mod arguments;
mod clients;
mod file;
mod input;
mod limits;
mod peers;
mod stored;
mod table;
#[cfg(test)]
mod tests;
mod translate;
mod translation;
mod url;
mod value;
mod yaml;

use std::{env, ffi::OsString, path::Path};

use skiff::tcp::bind::is_dual_stack;

use self::{
    arguments::Request,
    input::Input,
    stored::Stored,
    table::{Class, TABLE},
    translation::Translation,
};
use crate::{
    config::{self, Flags},
    error::Failure,
    logging, output, version,
};

/// The version that the etcd port reports. A process test compares the two.
const ETCD_VERSION: &str = "3.5.30";

const USAGE: &str = "\
Run a Skiff node with etcd's flags, ETCD_* variables or YAML file

Usage: etcd [FLAGS]
       skiff etcd [FLAGS]

  --check-config  Print the resulting options of `skiff serve`, and exit
  --version       Print the version
  -h, --help      Print this help

SKIFF_* variables set the other options in `skiff serve --help`.

Example:
  skiff etcd --name a --data-dir a.etcd --listen-client-urls http://127.0.0.1:2379";

/// The arguments for etcd, if the whole command line `words` selects this mode.
pub(crate) fn select(words: &[OsString]) -> Option<&[OsString]> {
    let is_etcd = |program: &OsString| {
        let name = Path::new(program).file_name().unwrap_or_default();
        name.eq_ignore_ascii_case("etcd") || name.eq_ignore_ascii_case("etcd.exe")
    };
    match words {
        [program, rest @ ..] if is_etcd(program) => Some(rest),
        [_, command, rest @ ..] if command == "etcd" => Some(rest),
        _ => None,
    }
}

/// Returns the flags for `skiff serve`, and logs them. `None` if `words` only ask for the help or
/// the version, which is then printed.
pub(crate) fn prepare(words: &[OsString]) -> Result<Option<Flags>, Failure> {
    match arguments::parse(words)? {
        Request::Run(input) => return load(input).map(Some),
        Request::Help => print_help(),
        Request::Version => {
            output::line(format_args!("etcd Version: {ETCD_VERSION}"));
            output::line(format_args!("Skiff Version: {}", version::line()));
        }
    }
    Ok(None)
}

fn load(mut input: Input) -> Result<Flags, Failure> {
    arguments::add_variables(&mut input, env::vars_os())?;
    if let Some(path) = input.get("config-file").map(|path| path.text.clone()) {
        let path = Path::new(&path);
        input = file::replace(input, path, &config::read_text(path)?)?;
    }
    input.is_dual_stack = is_dual_stack();
    let stored = Stored::read(&input);
    let Translation { options, mut warnings, notes } =
        translate::translate(&input, stored.as_ref())?;
    let mut flags = Flags::default();
    for (key, value) in &options {
        flags.set(key, &value.text, value.source.clone())?;
    }
    for variable in flags.overridden_variables() {
        warnings.push(format!("ignoring {variable}, because etcd's settings decide that option"));
    }
    logging::set_format(flags.log_format());
    warnings.iter().for_each(logging::warning);
    // The check prints all options by itself, as a file for `skiff serve`.
    if !input.is_check {
        logging::status("Skiff runs in place of etcd, with these options of `skiff serve`:");
        for (key, value) in &options {
            logging::status(format_args!("  --{key} = {} ({})", value.text, value.origin()));
        }
        notes.iter().for_each(logging::status);
    }
    Ok(flags)
}

fn print_help() {
    output::line(USAGE);
    let mut heading = "";
    for row in TABLE {
        if heading != row.class.heading() {
            heading = row.class.heading();
            output::line(format_args!("\n{heading}:"));
        }
        for flag in row.flags() {
            output::line(format_args!("  --{}", flag.name));
        }
        let lead = if row.class == Class::Translated { "becomes " } else { "" };
        output::line(format_args!("      {lead}{}", row.text));
    }
}
