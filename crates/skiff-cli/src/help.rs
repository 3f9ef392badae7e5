//! Arranges the program's help, and improves clap's errors.
//!
//! The definition that parses the command line is not the best one to print: it lacks the variables
//! of `serve` (see [`crate::config`]), and clap lists all commands under one heading. So once that
//! definition has found a request for help, the command line is parsed again by a definition that
//! is made for reading. `-h` uses [`summary`], and `--help` and the manual pages use [`full`].

mod groups;
mod suggestions;

use std::env;

use clap::{
    Command,
    error::{ContextKind, ContextValue, ErrorKind},
};

use crate::config;

const LOG_DETAILS: &str = "\
Log level for stderr: off, error, warn, info, debug or trace, in any letter case.

Common synonyms such as `warning` work, and an unknown word is an error. A comma-separated filter \
such as `info,skiff_tcp=debug` sets the levels of single targets. Targets that a filter does not \
name stay at `warn`, unless the filter includes a general level.";

/// Returns what to print instead of `error`. Clap reports a request for help as an error too.
pub(crate) fn improve(mut error: clap::Error, program: Command) -> clap::Error {
    match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
            // The error does not say which flag asked for help. Clap acts on the first.
            let flag = env::args_os().find(|word| word == "-h" || word == "--help");
            let is_summary = flag.is_some_and(|flag| flag == "-h");
            let readable = if is_summary { summary(program) } else { full(program) };
            readable.try_get_matches().err().unwrap_or(error)
        }
        ErrorKind::InvalidSubcommand => {
            suggestions::add_tip(&mut error, &program);
            error
        }
        // Clap says that the subcommand cannot be used with an option, if that merely precedes it.
        ErrorKind::ArgumentConflict if error.get(ContextKind::InvalidSubcommand).is_some() => {
            let tips = vec!["put the options after the subcommand".into()];
            error.insert(ContextKind::Suggested, ContextValue::StyledStrs(tips));
            error
        }
        _ => error,
    }
}

/// The definition that documents everything.
pub(crate) fn full(program: Command) -> Command {
    config::with_variables(arranged(program))
}

/// The definition in which each option of `serve` fits on one line.
fn summary(program: Command) -> Command {
    config::with_serve_options(arranged(program), |arg| {
        // Clap allows this setting only on an option that takes a value.
        let takes_value = arg.get_action().takes_values();
        arg.hide_possible_values(takes_value).env(None)
    })
}

/// Groups the commands, and lists the global `--log` with the related options of `serve`.
fn arranged(program: Command) -> Command {
    let program = groups::apply(program);
    let Some(log) = program.get_arguments().find(|arg| arg.get_id() == "log").cloned() else {
        return program;
    };
    let log = log.help("Log level for stderr, such as `info`").long_help(LOG_DETAILS);
    // Clap does not copy a global option into a command that has its own.
    program.mut_subcommand("serve", |serve| serve.arg(log.help_heading(config::MONITORING)))
}

#[cfg(test)]
mod tests {
    // The page lists the flags of `skiff sim`.
    #[cfg(feature = "sim")]
    mod flags_page;

    use clap::CommandFactory;

    use super::*;
    use crate::args::Cli;

    #[test]
    fn help_definitions_pass_clap_assertions() {
        summary(Cli::command()).debug_assert();
        full(Cli::command()).debug_assert();
    }

    #[test]
    fn every_option_of_serve_has_a_subject() {
        let program = full(Cli::command());
        let options = program.find_subcommand("serve").unwrap().get_arguments();
        let general: Vec<&str> = options
            .filter(|arg| !arg.is_hide_set() && arg.get_help_heading().is_none())
            .filter_map(clap::Arg::get_long)
            .collect();
        assert_eq!(general, ["config", "check-config"]);
    }
}
