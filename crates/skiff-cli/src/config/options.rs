//! What the clap definition of `skiff serve` implies for variables and file keys.

use std::{
    any::TypeId,
    collections::BTreeMap,
    error::Error as _,
    ffi::{OsStr, OsString},
    fmt,
    path::PathBuf,
};

use clap::{Arg, Args, Command, error::ContextKind};

use super::Serve;
use crate::{
    error::Failure,
    logging::{self, Logging},
};

/// These select what one invocation does, so they are neither variables nor keys.
const FLAGS_ONLY: [&str; 2] = ["check-config", "stop-with-stdin"];

/// Values by the option's long name.
pub(super) type Settings = BTreeMap<String, Setting>;

#[derive(Clone, Debug)]
pub(super) struct Setting {
    /// The value as it would follow the flag; `true` or `false` for a switch.
    pub(super) value: OsString,
    pub(super) source: Source,
}

/// Where an option was set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    Flag(String),
    Variable(String),
    File {
        path: PathBuf,
        line: usize,
    },
    /// Not set, but it follows from something else, such as the certificate.
    Implied(&'static str),
    Default,
}

impl Source {
    /// A usage error about a value from this source.
    pub(super) fn error(&self, problem: impl fmt::Display) -> Failure {
        Failure::usage(format_args!("{self}: {problem}"))
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Flag(key) => write!(f, "flag --{key}"),
            Self::Variable(name) => write!(f, "environment variable {name}"),
            Self::File { path, line } => write!(f, "{}:{line}", path.display()),
            Self::Implied(origin) => write!(f, "from {origin}"),
            Self::Default => f.write_str("default"),
        }
    }
}

/// The type of an option's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Switch,
    /// A switch for which `false` differs from not being set.
    Boolean,
    Path,
    /// A name, which is used exactly as given.
    Text,
    /// Items separated by commas.
    List,
    /// A number of bytes.
    Size,
    /// An entry count, a size or both.
    Amount,
    /// A number from 0 to 1, or a percentage.
    Fraction,
    /// Any other value that has a parser.
    Parsed,
}

impl Kind {
    pub(super) fn of(arg: &Arg) -> Self {
        let parsed = arg.get_value_parser().type_id();
        match arg.get_value_names().and_then(<[_]>::first).map(|name| name.as_str()) {
            _ if !arg.get_action().takes_values() => Self::Switch,
            _ if parsed == TypeId::of::<bool>() => Self::Boolean,
            _ if arg.get_value_delimiter().is_some() => Self::List,
            _ if parsed == TypeId::of::<PathBuf>() => Self::Path,
            _ if parsed == TypeId::of::<String>() => Self::Text,
            _ if parsed == TypeId::of::<f64>() => Self::Fraction,
            Some("SIZE") => Self::Size,
            Some("AMOUNT") => Self::Amount,
            _ => Self::Parsed,
        }
    }

    /// Whether `value` turns the option off, so that it conflicts with nothing.
    pub(super) fn is_off(self, value: &OsStr) -> bool {
        match self {
            Self::Switch => value == "false",
            Self::List => value.is_empty(),
            _ => false,
        }
    }
}

/// All options of `skiff serve`, as a command that does not read the environment.
pub(super) fn definition() -> Command {
    let command = Command::new("serve").no_binary_name(true).disable_help_flag(true);
    let mut command = Logging::augment_args(Serve::augment_args(command))
        .mut_args(|arg| arg.env(None))
        // Give `--log` a parser, so that an invalid filter is reported with its source.
        .mut_arg("log", |arg| arg.value_parser(logging::check_filter));
    command.build();
    command
}

/// The option's long name, without the dashes.
pub(super) fn key(arg: &Arg) -> &str {
    arg.get_long().unwrap_or_default()
}

/// The environment variable for the option `key`.
pub(super) fn variable(key: &str) -> String {
    format!("SKIFF_{}", key.to_ascii_uppercase().replace('-', "_"))
}

pub(super) fn has_variable(arg: &Arg) -> bool {
    !FLAGS_ONLY.contains(&key(arg))
}

/// Whether the configuration file may set the option.
pub(super) fn is_key(arg: &Arg) -> bool {
    has_variable(arg) && key(arg) != "config"
}

/// The command-line word that sets the option to `value`.
pub(super) fn word(arg: &Arg, value: &OsStr) -> OsString {
    let mut word = OsString::from(format!("--{}", key(arg)));
    // With `=`, a value that starts with a dash is not taken for another flag.
    if Kind::of(arg) != Kind::Switch {
        word.extend([OsStr::new("="), value]);
    }
    word
}

/// Checks a value with the option's own parser, so that an error can name the source.
pub(super) fn setting(arg: &Arg, mut value: OsString, source: Source) -> Result<Setting, Failure> {
    let kind = Kind::of(arg);
    // A flag needs a unit, but a plain number in a variable or a file means bytes.
    if kind == Kind::Size && value.to_str().is_some_and(|text| text.parse::<u64>().is_ok()) {
        value.push("B");
    }
    // Parse the option alone: the full definition would also demand the required options.
    if kind != Kind::Switch && !kind.is_off(&value) {
        let alone = Arg::new("value")
            .long(key(arg).to_owned())
            .value_parser(arg.get_value_parser().clone())
            .value_delimiter(arg.get_value_delimiter())
            .ignore_case(arg.is_ignore_case_set());
        let command = Command::new("serve").no_binary_name(true).arg(alone);
        command.try_get_matches_from([word(arg, &value)]).map_err(|error| {
            source.error(format_args!("invalid value for `{}`: {}", key(arg), reason(&error)))
        })?;
    }
    Ok(Setting { value, source })
}

/// Why clap rejected a value, without its usage text.
pub(super) fn reason(error: &clap::Error) -> String {
    let context = |kind| error.get(kind).map(ToString::to_string).unwrap_or_default();
    let value = context(ContextKind::InvalidValue);
    let choices = context(ContextKind::ValidValue);
    match error.source() {
        Some(reason) => reason.to_string(),
        None if !choices.is_empty() => {
            format!("`{}` is not one of {choices}", value.escape_debug())
        }
        None if error.kind() == clap::error::ErrorKind::InvalidValue => "it is empty".to_owned(),
        None => error.kind().to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Kubernetes sets `NAME_PORT`, `NAME_PORT_*` and `NAME_SERVICE_*` for each service, and the
    /// services of a cluster have names such as `skiff` and `skiff-metrics`.
    #[test]
    fn no_variable_collides_with_those_of_kubernetes() {
        for arg in definition().get_arguments() {
            let name = variable(key(arg));
            assert!(!name.split('_').any(|word| ["PORT", "SERVICE"].contains(&word)), "{name}");
        }
    }
}
