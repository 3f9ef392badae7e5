//! `skiff cas`: compare-and-set.

use std::{fs::File, path::PathBuf};

use anyhow::Context;
use bytes::Bytes;
use clap::{ArgGroup, Args};
use skiff_kv::{Command, Response};

use super::{
    value::{self, object},
    write::{execute, unexpected},
};
use crate::{
    commands::backup::is_stdin,
    connect::Nodes,
    error::{Exit, Failure},
    output,
};

#[derive(Args, Debug)]
#[command(
    group(ArgGroup::new("change").required(true).args(["value", "delete"])),
    group(ArgGroup::new("condition").required(true).args(["expect", "expect_file", "absent"])),
    override_usage = "skiff cas <KEY> <VALUE|--delete> \
        <--expect <VALUE>|--expect-file <FILE>|--absent> [OPTIONS]"
)]
pub(crate) struct Cas {
    /// Key to set or delete
    key: String,
    /// New value, or `-` to read it from stdin. Put `--` before a value that looks like an option
    #[arg(allow_negative_numbers = true)]
    value: Option<String>,
    /// Delete the key instead of setting it
    #[arg(long, conflicts_with = "absent")]
    delete: bool,
    /// Only if the key has this value; `-` reads it from stdin
    #[arg(long, allow_negative_numbers = true, value_name = "VALUE")]
    expect: Option<String>,
    /// Only if the key's value equals the content of this file
    #[arg(long, value_name = "FILE")]
    expect_file: Option<PathBuf>,
    /// Only if the key does not exist
    #[arg(long)]
    absent: bool,
    #[command(flatten)]
    nodes: Nodes,
    /// Print a JSON object
    #[arg(long)]
    json: bool,
    /// Do not print the current value after a mismatch
    #[arg(long, conflicts_with = "json")]
    quiet: bool,
}

pub(crate) async fn cas(args: Cas) -> Result<(), Failure> {
    let expected = expected(&args)?;
    let value = args.value.as_deref().map(|text| value::argument(text, "value")).transpose()?;
    let command = Command::CompareAndSet { key: args.key.clone(), expected, value };
    let (applied, name, found) = match execute(&args.nodes, command).await? {
        Response::Done { previous } => (true, "previous", previous),
        Response::Differs { found } => (false, "current", found),
        _ => return Err(unexpected()),
    };
    if args.json {
        let mut result = object(&args.key, name, found.as_ref());
        result["applied"] = applied.into();
        output::json(&result)?;
    } else if let Some(current) = found.as_ref().filter(|_| !applied && !args.quiet) {
        output::value(current);
        output::value(b"\n");
    }
    let state = match found {
        _ if applied => return Ok(()),
        None => "does not exist",
        Some(_) if args.absent => "already exists",
        Some(_) => "has a different value",
    };
    // A script may act on the current value, so losing it is a failure, not a mismatch.
    output::check_written()?;
    let key = output::escaped(&args.key);
    Err(Failure::new(Exit::Mismatch, format_args!("key `{key}` {state}; nothing was written")))
}

/// The expected value; `None` if the key must be absent.
fn expected(args: &Cas) -> Result<Option<Bytes>, Failure> {
    const WHAT: &str = "expected value";
    let file = args.expect_file.as_deref();
    let reads_stdin = args.expect.as_deref() == Some("-") || file.is_some_and(is_stdin);
    if reads_stdin && args.value.as_deref() == Some("-") {
        return Err(Failure::usage(
            "only one value can be read from stdin; use --expect-file FILE for the expected value",
        ));
    }
    match file {
        _ if reads_stdin => value::argument("-", WHAT).map(Some),
        Some(path) => {
            let file = File::open(path).with_context(|| format!("cannot read {}", path.display()));
            value::read(file?, WHAT).map(Some)
        }
        None => args.expect.as_deref().map(|text| value::argument(text, WHAT)).transpose(),
    }
}
