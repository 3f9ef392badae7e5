//! Lists the program's commands by task.
//!
//! Clap has one heading for all commands. So each group is rendered as the help of a command of its
//! own, which keeps clap's styles and wrapping, and the results go into the program's template.

use clap::Command;

struct Group {
    heading: &'static str,
    commands: &'static [&'static str],
}

/// Everyday tasks come first.
const GROUPS: &[Group] = &[
    Group { heading: "Set up and run nodes", commands: &["init", "serve", "etcd", "cert"] },
    Group {
        heading: "Read and write keys",
        commands: &["put", "get", "delete", "list", "cas", "outcome"],
    },
    Group { heading: "Check a cluster", commands: &["status", "doctor", "compare", "hosts"] },
    Group { heading: "Change a cluster", commands: &["member", "transfer", "hold"] },
    Group {
        heading: "Back up and recover",
        commands: &["backup", "restore", "recover", "snapshot", "log"],
    },
    Group { heading: "Get help", commands: &["help", "completions", "manpages"] },
    Group { heading: "Try and test Skiff", commands: &["demo", "bench", "sim"] },
];

/// The grouped commands, in the order of the help.
fn names() -> impl Iterator<Item = &'static str> {
    GROUPS.iter().flat_map(|group| group.commands).copied()
}

/// Makes the help of `program` list its commands in groups.
pub(super) fn apply(program: Command) -> Command {
    // Clap adds the command `help` only when it builds the definition.
    let mut built = program.clone();
    built.build();
    let mut template = String::from("{about-with-newline}\n{usage-heading} {usage}\n\n");
    for group in GROUPS {
        template.push_str(&render(group, &built));
        template.push('\n');
    }
    let style = built.get_styles().get_header();
    let heading = format!("{style}Options:{style:#}");
    template.push_str(&heading);
    template.push_str("\n{options}{after-help}");
    // The manual page ignores the template, but follows the display order.
    program.help_template(template).mut_subcommands(|command| {
        let position = names().position(|name| name == command.get_name());
        command.display_order(position)
    })
}

/// The group's heading and its commands, with terminal styles. Clap removes those for a pipe.
fn render(group: &Group, program: &Command) -> String {
    // With names of equal length, the descriptions of all groups start in the same column.
    let width = names().map(str::len).max().unwrap_or(0);
    let mut list = Command::new("group")
        .help_template("{all-args}")
        .subcommand_help_heading(group.heading)
        .disable_help_flag(true)
        .disable_help_subcommand(true);
    for name in group.commands {
        let about = program.find_subcommand(name).and_then(Command::get_about);
        let about = about.cloned().unwrap_or_default();
        list = list.subcommand(Command::new(format!("{name:width$}")).about(about));
    }
    let text = list.render_help();
    text.ansi().to_string()
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::args::Cli;

    /// A command that is in no group would be missing from `skiff --help`.
    #[test]
    fn every_visible_command_is_in_exactly_one_group() {
        let mut program = Cli::command();
        program.build();
        let commands = program.get_subcommands().filter(|command| !command.is_hide_set());
        let mut visible: Vec<&str> = commands.map(Command::get_name).collect();
        visible.sort_unstable();
        let mut grouped: Vec<&str> = names().collect();
        grouped.sort_unstable();
        assert_eq!(grouped, visible);
    }
}
