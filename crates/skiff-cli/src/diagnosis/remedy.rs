//! What the doctor adds to a problem's remedy: a *step* for this cluster, which ends in a command.
//!
//! The server's flags and commands are useless to a node that runs in the user's program, so they
//! are printed only for a node that reports being the server. A node that is down, or whose release
//! is too old to report its program, is assumed to run what the other nodes report. In a rolling
//! upgrade, the first upgraded server thus speaks for the rest.
//!
//! For example, a server with a wrong address gets `skiff serve --advertise NEW_ADDRESS`. A library
//! node gets the same advice in words, and `skiff status` to check the result.

use super::Survey;

/// The program that runs a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Program {
    Server,
    /// The user's program, or an unknown one.
    Other,
}

/// An option of a node that a step names.
#[derive(Clone, Copy, Debug)]
pub(super) enum Setting {
    NoBootstrap,
    Rejoin,
    SnapshotRate,
}

/// A shell command. Upper-case words stand for values that only the operator knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Command<'a> {
    /// It works as it is, because it has the survey's flags or concerns no cluster.
    Complete(&'a str),
    /// It names its own data directory or cluster, and needs `--group` for a group.
    WithoutGroup(&'a str),
    /// It names its own nodes, and needs the rest of the survey's flags.
    OtherNodes(&'a str),
    /// It is for the surveyed nodes, and needs the survey's flags.
    SameNodes(&'a str),
    /// Like `SameNodes`, but for the server's key-value store.
    KeyValue(&'a str),
    /// Like `Complete`, but it starts or controls the server.
    ServerOnly(&'a str),
    /// It starts the server with these further options.
    Serve(&'a str),
}

/// What follows a remedy.
#[derive(Clone, Debug)]
pub(super) struct Step {
    /// Sentences that lead to the command, without a final full stop. Empty if the remedy does.
    pub(super) advice: String,
    pub(super) command: String,
}

impl<'a> From<&'a String> for Command<'a> {
    fn from(line: &'a String) -> Self {
        Self::Complete(line)
    }
}

impl Program {
    /// The server's flag for a setting, or words that suit any program.
    pub(super) const fn setting(self, setting: Setting) -> &'static str {
        match (setting, self) {
            (Setting::NoBootstrap, Self::Server) => "--no-bootstrap",
            (Setting::NoBootstrap, Self::Other) => {
                "bootstrapping forbidden (in Rust, `forbid_bootstrap()`)"
            }
            (Setting::Rejoin, Self::Server) => "--rejoin",
            (Setting::Rejoin, Self::Other) => "the option to rejoin (in Rust, `rejoin()`)",
            (Setting::SnapshotRate, Self::Server) => "--snapshot-rate",
            (Setting::SnapshotRate, Self::Other) => "snapshot rate (in Rust, `snapshot_rate`)",
        }
    }
}

impl Survey {
    /// The program of a node that reports none, and of a node that is yet to be started.
    pub(super) fn program(&self) -> Program {
        let reports: Vec<_> = self.statuses().filter_map(|status| status.server).collect();
        let is_server = if reports.is_empty() {
            // Only the server has a configuration file.
            self.config_file.is_some() && self.group.is_none()
        } else {
            !reports.contains(&false)
        };
        if is_server { Program::Server } else { Program::Other }
    }

    /// The program of the nodes with these names; `Server` only if each of them runs the server.
    pub(super) fn program_of(&self, names: &[&String]) -> Program {
        let is_server = |name: &&String| {
            let mut named = self.statuses().filter(|status| status.id == **name);
            let report = named.find_map(|status| status.server);
            report.unwrap_or_else(|| self.program() == Program::Server)
        };
        if names.iter().all(is_server) { Program::Server } else { Program::Other }
    }

    /// The words for the setting that a new member needs.
    pub(super) fn no_bootstrap(&self) -> &'static str {
        self.program().setting(Setting::NoBootstrap)
    }

    /// A step for the cluster as a whole.
    pub(super) fn step<'a>(
        &self,
        advice: impl Into<String>,
        command: impl Into<Command<'a>>,
    ) -> Step {
        self.step_for(self.program(), advice, command)
    }

    /// A step that has no command of its own, and so ends with one that shows the result.
    pub(super) fn step_with_check(&self, advice: &str) -> Step {
        let tool = if self.group.is_some() { "hosts" } else { "status" };
        let command = format!("skiff {tool} {}", self.flags);
        Step { advice: join(advice, "To check the result"), command }
    }

    /// A step for nodes that run `program`. The advice must be complete without a server's command.
    pub(super) fn step_for<'a>(
        &self,
        program: Program,
        advice: impl Into<String>,
        command: impl Into<Command<'a>>,
    ) -> Step {
        let advice = advice.into();
        let group = self.group.map(|group| format!(" --group {group}")).unwrap_or_default();
        let command = match command.into() {
            Command::KeyValue(_) | Command::ServerOnly(_) | Command::Serve(_)
                if program == Program::Other =>
            {
                return self.step_with_check(&advice);
            }
            Command::Complete(line) | Command::ServerOnly(line) => line.to_owned(),
            Command::WithoutGroup(line) => format!("{line}{group}"),
            Command::OtherNodes(line) => format!("{line}{}{group}", self.access_flags),
            Command::SameNodes(line) | Command::KeyValue(line) => format!("{line} {}", self.flags),
            Command::Serve(options) => {
                // The member may be on another host, so the path of its file is unknown.
                let has_file = self.config_file.is_some();
                let source = if has_file { "--config FILE" } else { "--data-dir DATA_DIR" };
                format!("skiff serve {source} {options}").trim_end().to_owned()
            }
        };
        Step { advice, command }
    }
}

/// Joins two sentences, either of which may be empty.
pub(super) fn join(first: &str, second: &str) -> String {
    let separator = if first.is_empty() || second.is_empty() { "" } else { ". " };
    format!("{first}{separator}{second}")
}
