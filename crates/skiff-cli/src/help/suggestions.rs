//! Tips for commands that Skiff has under another name, such as etcdctl's `snapshot save`.
//!
//! Clap suggests only a similar name on the same level, so it cannot lead from there to `backup`.

use std::env;

use clap::{
    Command,
    error::{ContextKind, ContextValue},
};

/// Words that are not commands, and what the user probably wants.
struct Guess {
    /// The command that precedes the word, if any.
    parent: Option<&'static str>,
    words: &'static [&'static str],
    tip: &'static str,
}

const BACKUP: &str = "to save a backup of a running cluster, use 'skiff backup FILE'";

const GUESSES: &[Guess] = &[
    Guess { parent: Some("snapshot"), words: &["save", "backup"], tip: BACKUP },
    Guess {
        parent: Some("snapshot"),
        words: &["restore", "load"],
        tip: "to restore a backup or a snapshot of etcd, use 'skiff restore FILE --data-dir DIR'",
    },
    Guess {
        parent: Some("snapshot"),
        words: &["status"],
        tip: "to describe and verify a backup, use 'skiff snapshot inspect FILE'",
    },
    Guess { parent: None, words: &["save"], tip: BACKUP },
    Guess {
        parent: None,
        words: &["endpoint"],
        tip: "to check the nodes, use 'skiff status' or 'skiff doctor'",
    },
    Guess {
        parent: None,
        words: &["move-leader"],
        tip: "to move leadership, use 'skiff transfer --to NAME'",
    },
];

/// Adds a tip to an error about an unknown command, if that is a known guess or one typo from it.
pub(super) fn add_tip(error: &mut clap::Error, program: &Command) {
    let Some(unknown) = error.get(ContextKind::InvalidSubcommand).map(ToString::to_string) else {
        return;
    };
    // The error does not name the parent. Options may stand between the two words.
    let mut earlier = env::args_os().skip(1).take_while(|word| word != unknown.as_str());
    let parent = earlier.find_map(|word| program.find_subcommand(word)).map(Command::get_name);
    let is_close = |word: &&str| strsim::osa_distance(word, &unknown) <= 1;
    let is_meant = |guess: &&Guess| guess.parent == parent && guess.words.iter().any(is_close);
    let Some(guess) = GUESSES.iter().find(is_meant) else { return };
    // A known guess is no typo, so a similar name would mislead: clap offers `serve` for `save`.
    if guess.words.contains(&unknown.as_str()) {
        error.remove(ContextKind::SuggestedSubcommand);
    }
    error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![guess.tip.into()]));
}
