//! Options from `SKIFF_*` environment variables.

use std::{env, ffi::OsString};

use clap::Command;
use skiff::internal::{is_set, parse_switch};

use super::options::{self, Kind, Settings, Source, key, variable};
use crate::error::Failure;

/// The value of the variable for the option `key`. A blank one counts as unset.
pub(super) fn value(key: &str) -> Option<OsString> {
    env::var_os(variable(key)).filter(|value| is_set(value))
}

/// Reads the variables of the options that are not in `settings` yet.
pub(super) fn add_missing(definition: &Command, settings: &mut Settings) -> Result<(), Failure> {
    for arg in definition.get_arguments().filter(|arg| options::has_variable(arg)) {
        let Some(value) = value(key(arg)).filter(|_| !settings.contains_key(key(arg))) else {
            continue;
        };
        let source = Source::Variable(variable(key(arg)));
        let value = match (Kind::of(arg), value.to_str()) {
            (Kind::Switch | Kind::Boolean, _) => {
                let is_on = parse_switch(&value.to_string_lossy());
                is_on.map_err(|problem| source.error(problem))?.to_string().into()
            }
            // Clients read SKIFF_CLUSTER as it is, and both sides must agree.
            (Kind::Text, _) | (_, None) => value,
            // An environment file with CRLF line ends leaves a carriage return.
            (_, Some(text)) => text.trim().into(),
        };
        settings.insert(key(arg).to_owned(), options::setting(arg, value, source)?);
    }
    Ok(())
}

/// A warning for each variable that is one typo away from an option's. Other unknown variables are
/// ignored, because clients and container platforms use the same prefix.
pub(crate) fn misspelt_variables() -> Vec<String> {
    let definition = options::definition();
    let arguments = definition.get_arguments().filter(|arg| options::has_variable(arg));
    let known: Vec<String> = arguments.map(|arg| variable(key(arg))).collect();
    let letters = |name: &str| name.replace(['_', '-'], "").to_ascii_uppercase();
    let warning = |name: String| {
        let is_close =
            |known: &&String| strsim::osa_distance(&letters(known), &letters(&name)) <= 1;
        let meant = known.iter().find(is_close)?;
        Some(format!("ignoring the unknown environment variable {name}; did you mean {meant}?"))
    };
    let names = env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    names
        .filter(|name| name.starts_with("SKIFF_") && !known.contains(name))
        .filter_map(warning)
        .collect()
}
