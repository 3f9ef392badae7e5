//! Lets `init`, `restore` and `recover` take the node's options from the file of `skiff serve`.

use std::path::PathBuf;

use clap::{Arg, Command};

use super::{file::ConfigFile, options};
use crate::error::Failure;

/// Makes the values of the file that `--config` names the defaults of `command`. They replace the
/// environment too, because an operator's shell has a client's variables.
pub(super) fn with_defaults(command: Command) -> Result<Command, Failure> {
    // This first parse only finds the file. It ignores errors, because the required options may be
    // in that file.
    let given = command.clone().ignore_errors(true).try_get_matches().unwrap_or_default();
    let Some((name @ ("init" | "restore" | "recover"), given)) = given.subcommand() else {
        return Ok(command);
    };
    let Some(path) = given.get_one::<PathBuf>("config") else { return Ok(command) };
    let settings = ConfigFile::read(path)?.settings(&options::definition())?;
    if !settings.contains_key("data-dir") {
        let file = path.display();
        return Err(Failure::usage(format!("{file} has no `data-dir`; add it, or omit --config")));
    }
    let is_unnamed = name == "restore" && !settings.contains_key("tls");
    let set_default = |arg: Arg| {
        let key = match arg.get_id().as_str() {
            "dir" => "data-dir",
            _ => options::key(&arg),
        };
        let value = settings.get(key);
        let is_switch = !arg.get_action().takes_values();
        match value.map(|setting| setting.value.clone()) {
            // `serve --etcd` takes addresses.
            Some(value) if is_switch => arg.default_value((!value.is_empty()).to_string()),
            Some(value) => arg.env(None).required(false).default_value(value),
            // `serve` would refuse a directory that keeps another name from its backup.
            None if key == "cluster" && is_unnamed => arg.default_value("skiff"),
            None => arg.env(None),
        }
    };
    Ok(command.mut_subcommand(name, |command| command.mut_args(set_default)))
}
