//! Lets `init`, `restore` and `recover` take the node's options from the file of `skiff serve`.

use clap::{Arg, Command};

use super::{node_file::NodeFile, options};
use crate::error::Failure;

/// Refuses a file that does not name the directory on which those commands work.
pub(super) fn check(file: &NodeFile) -> Result<(), Failure> {
    if file.value("data-dir").is_none() {
        let file = file.path.display();
        return Err(Failure::usage(format!("{file} has no `data-dir`; add it, or omit --config")));
    }
    Ok(())
}

/// Makes the file's values the defaults of one of those commands.
pub(super) fn with_defaults(command: Command, file: &NodeFile) -> Command {
    let is_unnamed = command.get_name() == "restore" && file.value("tls").is_none();
    let set_default = |arg: Arg| {
        let key = match arg.get_id().as_str() {
            "dir" => "data-dir",
            _ => options::key(&arg),
        };
        let is_switch = !arg.get_action().takes_values();
        match file.value(key) {
            // `serve --etcd` takes addresses.
            Some(value) if is_switch => arg.default_value((!value.is_empty()).to_string()),
            Some(value) => arg.env(None).required(false).default_value(value),
            // `serve` would refuse a directory that keeps another name from its backup.
            None if key == "cluster" && is_unnamed => arg.default_value("skiff"),
            None => arg.env(None),
        }
    };
    command.mut_args(set_default)
}
