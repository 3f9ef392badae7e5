//! Reads etcd's flags, in the syntax of Go's `flag` package, and its `ETCD_*` variables.
//!
//! A flag has one dash or two, and a boolean takes a value only after `=`. The variable for
//! `--data-dir` is `ETCD_DATA_DIR`. Setting both is an error, but an empty variable counts as
//! unset.

use std::{collections::BTreeMap, ffi::OsString};

use super::{
    input::Input,
    table,
    value::{Value, quoted},
};
use crate::{config::Source, error::Failure};

pub(super) enum Request {
    Run(Input),
    Help,
    Version,
}

/// Parses the words after the program's name. The last value of a repeated flag applies.
pub(super) fn parse(words: &[OsString]) -> Result<Request, Failure> {
    let mut input = Input::default();
    let mut wants_version = false;
    let mut words = words.iter().map(|word| {
        word.to_str().ok_or_else(|| {
            let word = quoted(&word.to_string_lossy());
            Failure::usage(format!("the argument {word} is not valid UTF-8; use another name"))
        })
    });
    while let Some(word) = words.next().transpose()? {
        if word == "--" && words.len() == 0 {
            break;
        }
        let bare = word.strip_prefix("--").or_else(|| word.strip_prefix('-'));
        let bare = bare.filter(|bare| !bare.is_empty()).ok_or_else(|| not_a_flag(word))?;
        let attached = bare.split_once('=').map(|(_, text)| text);
        let name = bare.split_once('=').map_or(bare, |(name, _)| name);
        let mut value = Value::new(attached.unwrap_or("true"), Source::Flag(name.to_owned()));
        match name {
            "h" | "help" => return Ok(Request::Help),
            "version" => wants_version = value.boolean()?,
            "check-config" => input.is_check = value.boolean()?,
            "rejoin" => input.rejoins = value.boolean()?,
            "no-bootstrap" => input.waits = value.boolean()?,
            _ => {
                let flag = table::find(name).ok_or_else(|| unknown(name))?;
                if flag.is_boolean {
                    // Check it now, because `--client-cert-auth=` would later count as unset.
                    value.boolean()?;
                } else if attached.is_none() {
                    let next =
                        words.next().ok_or_else(|| value.error("the value is missing"))??;
                    value = value.with(next);
                }
                input.values.insert(flag.name, value);
            }
        }
    }
    Ok(if wants_version { Request::Version } else { Request::Run(input) })
}

fn not_a_flag(word: &str) -> Failure {
    let remedy = match word {
        "gateway" | "grpc-proxy" => "Skiff has no such proxy, so connect clients to the members",
        _ => "a boolean takes its value after `=`, and a list has commas but no spaces",
    };
    Failure::usage(format!("{} is not a flag; {remedy}", quoted(word)))
}

fn unknown(name: &str) -> Failure {
    let similar = table::flags().find(|flag| strsim::osa_distance(flag.name, name) <= 2);
    let remedy = similar.map_or_else(
        || "see `skiff etcd --help`, and set Skiff's own options with SKIFF_* variables".to_owned(),
        |flag| format!("did you mean --{}?", flag.name),
    );
    Failure::usage(format!("etcd has no flag {}; {remedy}", quoted(&format!("--{name}"))))
}

/// Adds the `ETCD_*` variables of `environment` to the flags in `input`.
pub(super) fn add_variables(
    input: &mut Input,
    environment: impl Iterator<Item = (OsString, OsString)>,
) -> Result<(), Failure> {
    let mut variables: BTreeMap<String, OsString> = environment
        .map(|(name, text)| (name.to_string_lossy().into_owned(), text))
        .filter(|(name, text)| {
            name.starts_with("ETCD_") && !text.to_string_lossy().trim().is_empty()
        })
        .collect();
    let has_file = input.get("config-file").is_some() || variables.contains_key("ETCD_CONFIG_FILE");
    for flag in table::flags() {
        let name = format!("ETCD_{}", flag.name.to_ascii_uppercase().replace('-', "_"));
        let Some(text) = variables.remove(&name) else { continue };
        // An environment file with CRLF line ends leaves a carriage return.
        let value = Value::new(text.to_string_lossy().trim(), Source::Variable(name));
        if text.to_str().is_none() {
            return Err(value.expected("UTF-8"));
        }
        // etcd stops too, unless a file replaces both.
        if input.values.contains_key(flag.name) && !has_file {
            let name = flag.name;
            return Err(value.error(format_args!("--{name} is also given; remove one of them")));
        }
        if input.get(flag.name).is_none() {
            input.values.insert(flag.name, value);
        }
    }
    if !variables.is_empty() {
        // Only the names are logged, because a value may be a password.
        let names: Vec<&str> = variables.keys().map(String::as_str).collect();
        input.warnings.push(format!("ignoring unknown variables: {}", names.join(", ")));
    }
    // The scripts of Bitnami's image act on this variable, whereas etcd itself does not. Ignoring
    // it would leave a store open that its operator believes to be protected.
    if let Some(name) = variables.keys().find(|name| name.starts_with("ETCD_ROOT_PASSWORD")) {
        return Err(Failure::usage(format!(
            "{} would not enable authentication; remove the variable, and then run \
             `etcdctl user add root` and `etcdctl auth enable`",
            quoted(name)
        )));
    }
    Ok(())
}
