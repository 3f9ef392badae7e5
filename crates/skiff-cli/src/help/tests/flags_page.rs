//! Generates `docs/flags.md` from the definition that `--help` prints. `UPDATE_GOLDENFILES=1`
//! rewrites the page.
//!
//! The page is an index, not a copy of the help: each flag has the first sentence of its help, and
//! its default. A set of flags that many commands take is described once, and those commands link
//! to the set.

use clap::{Arg, Command, CommandFactory, builder::StyledStr};
use skiff_test_support::assert_generated;

use crate::{args::Cli, help, peer_files::PeerFileArgs};

/// A set of flags that several commands take.
struct Shared {
    name: &'static str,
    /// A command that takes the set, and so supplies the descriptions.
    model: &'static str,
    flags: &'static [&'static str],
}

const SHARED: &[Shared] = &[
    Shared {
        name: "Client",
        model: "put",
        flags: &["nodes", "cluster", "tls", "config", "timeout"],
    },
    Shared { name: "Group", model: "put", flags: &["group"] },
    Shared { name: "Setup", model: "init", flags: &["tls", "config"] },
    Shared { name: "Peer", model: "put", flags: &PeerFileArgs::KEYS },
];

/// The page's introduction describes this flag, whose help differs slightly between commands.
const JSON: &str = "json";
/// These commands operate no cluster, so the page only names their flags.
const TOOLS: [&str; 3] = ["demo", "bench", "sim"];

impl Shared {
    fn entries(&self, program: &Command) -> Vec<String> {
        let model = program.find_subcommand(self.model).unwrap();
        self.flags.iter().map(|name| entry(find_flag(model, name).unwrap())).collect()
    }

    /// Whether `command` takes the set. Equal names are not enough, because `--tls`, for example,
    /// has several meanings. The command may still change a later flag, such as a default timeout.
    fn applies_to(&self, command: &Command, program: &Command) -> bool {
        let has_all = self.flags.iter().all(|name| find_flag(command, name).is_some());
        let first = find_flag(command, self.flags[0]).map(entry);
        has_all && first.as_ref() == self.entries(program).first()
    }

    fn link(&self) -> String {
        let name = self.name.to_lowercase();
        format!("[{name}](#{name}-flags)")
    }
}

/// The visible flags of a command, without the global `--log`, which `serve` repeats.
fn flags(command: &Command) -> impl Iterator<Item = &Arg> {
    command
        .get_arguments()
        .filter(|arg| !arg.is_positional() && !arg.is_hide_set() && !arg.is_global_set())
}

fn find_flag<'a>(command: &'a Command, name: &str) -> Option<&'a Arg> {
    flags(command).find(|flag| flag.get_long() == Some(name))
}

fn value_name(arg: &Arg) -> &str {
    arg.get_value_names().unwrap()[0].as_str()
}

/// Marks the flags in a help text as code, so that no renderer turns their hyphens into a dash.
fn markdown(text: &str) -> String {
    let mut words = Vec::new();
    let mut is_in_code = false;
    for word in text.split_whitespace() {
        if word.starts_with("--") && !is_in_code {
            let flag = word.trim_end_matches([',', ';', ':', '.', ']']);
            let punctuation = &word[flag.len()..];
            words.push(format!("`{flag}`{punctuation}"));
        } else {
            words.push(word.to_owned());
        }
        if word.matches('`').count() % 2 == 1 {
            is_in_code = !is_in_code;
        }
    }
    words.join(" ")
}

fn first_sentence(help: &StyledStr) -> String {
    let help = help.to_string();
    let sentence = help.split(". ").next().unwrap();
    markdown(sentence.trim_end_matches('.'))
}

/// The default value, or else the help's description of a default that is not a fixed value.
fn default(flag: &Arg) -> Option<String> {
    if let [value] = flag.get_default_values() {
        return (!value.is_empty()).then(|| format!("`{}`", value.to_str().unwrap()));
    }
    let help = flag.get_long_help().or_else(|| flag.get_help())?.to_string();
    let (_, rest) = help.split_once("Default: ")?;
    let paragraph = rest.lines().next()?;
    Some(markdown(paragraph.trim_end_matches('.')))
}

/// The item of a list that describes `flag`.
fn entry(flag: &Arg) -> String {
    let mut usage = format!("--{}", flag.get_long().unwrap());
    if flag.get_action().takes_values() {
        usage = format!("{usage}={}", value_name(flag));
    }
    let mut entry = format!("- `{usage}`: {}.", first_sentence(flag.get_help().unwrap()));
    if flag.is_required_set() {
        entry.push_str(" Required.");
    } else if let Some(default) = default(flag) {
        entry.push_str(&format!(" Default: {default}."));
    }
    entry
}

/// The command's name and its arguments, as in `cas KEY [VALUE]`.
fn synopsis(command: &Command, name: &str) -> String {
    let mut words = vec![name.to_owned()];
    for argument in command.get_positionals().filter(|argument| !argument.is_hide_set()) {
        let value = value_name(argument);
        words.push(if argument.is_required_set() {
            value.to_owned()
        } else {
            format!("[{value}]")
        });
    }
    words.join(" ")
}

/// One list of flags for each heading of the help, in the order of the help.
fn lists(flags: &[&Arg]) -> Vec<String> {
    let mut headings = Vec::new();
    for flag in flags {
        if !headings.contains(&flag.get_help_heading()) {
            headings.push(flag.get_help_heading());
        }
    }
    let mut blocks = Vec::new();
    for heading in headings {
        if let Some(heading) = heading {
            blocks.push(format!("### {heading}"));
        }
        let below = flags.iter().filter(|flag| flag.get_help_heading() == heading);
        let entries: Vec<String> = below.copied().map(entry).collect();
        blocks.push(entries.join("\n"));
    }
    blocks
}

/// The summary and the flags of a command, as blocks of Markdown.
fn description(command: &Command, program: &Command) -> Vec<String> {
    let summary = format!("{}.", first_sentence(command.get_about().unwrap()));
    if TOOLS.contains(&command.get_name()) {
        let names: Vec<String> =
            flags(command).map(|flag| format!("`--{}`", flag.get_long().unwrap())).collect();
        return vec![summary, format!("Flags: {}.", names.join(", "))];
    }

    let mut shared_names = Vec::new();
    let mut shared_entries = Vec::new();
    for set in SHARED.iter().filter(|set| set.applies_to(command, program)) {
        shared_names.push(set.link());
        shared_entries.extend(set.entries(program));
    }
    let mut own = Vec::new();
    for flag in flags(command) {
        if flag.get_long() == Some(JSON) {
            shared_names.push(format!("`--{JSON}`"));
        } else if !shared_entries.contains(&entry(flag)) {
            own.push(flag);
        }
    }

    let mut blocks = vec![summary];
    if !shared_names.is_empty() {
        blocks.push(format!("Shared: {}.", shared_names.join(", ")));
    }
    blocks.extend(lists(&own));
    blocks
}

/// The visible subcommands, in the order of the help.
fn subcommands(command: &Command) -> Vec<&Command> {
    let mut visible: Vec<&Command> =
        command.get_subcommands().filter(|command| !command.is_hide_set()).collect();
    visible.sort_by_key(|command| command.get_display_order());
    visible
}

fn page(program: &Command) -> String {
    let mut blocks = vec!["## Shared flags".to_owned(), "Every command takes:".to_owned()];
    blocks.extend(program.get_arguments().map(entry));
    for set in SHARED {
        blocks.push(format!("### {} flags", set.name));
        blocks.push(set.entries(program).join("\n"));
    }
    for command in subcommands(program) {
        blocks.push(format!("## {}", synopsis(command, command.get_name())));
        blocks.extend(description(command, program));
        for subcommand in subcommands(command) {
            assert!(!subcommand.has_subcommands(), "the page has only two levels of commands");
            let name = format!("{} {}", command.get_name(), subcommand.get_name());
            blocks.push(format!("### {}", synopsis(subcommand, &name)));
            blocks.extend(description(subcommand, program));
        }
    }
    blocks.join("\n\n")
}

#[test]
fn the_page_is_current() {
    let program = help::full(Cli::command());
    assert_generated("docs/flags.md", "the help texts in crates/skiff-cli/src", &page(&program));
}
