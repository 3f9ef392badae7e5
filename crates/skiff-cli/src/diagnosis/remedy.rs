//! The parts of a remedy that differ between a server and a group.
//!
//! A group's replicas run in the user's program, not in `skiff serve`. Their options are methods of
//! the builder, and some commands do not apply to them.

use super::Survey;

/// An option of a node that a remedy names.
#[derive(Clone, Copy, Debug)]
pub(super) enum Setting {
    Wait,
    Rejoin,
    SnapshotRate,
}

/// A shell command. Upper-case words stand for values that only the operator knows.
#[derive(Clone, Debug)]
pub(super) enum Command {
    /// It works as it is, because it has the survey's flags or concerns no cluster.
    Complete(String),
    /// It names its own data directory or cluster, and needs `--group` for a group.
    WithoutGroup(&'static str),
    /// It names its own nodes, and needs the rest of the survey's flags.
    OtherNodes(&'static str),
    /// It is for the surveyed nodes, and needs the survey's flags.
    SameNodes(&'static str),
    /// Like `SameNodes`, but for the key-value store, so a group has no equivalent.
    KeyValue(&'static str),
    /// It starts `skiff serve`, so a group has no equivalent.
    ServerOnly(String),
    /// It starts some member with these further options. A group has no equivalent.
    Serve(&'static str),
}

/// What to do, and the command that ends it.
#[derive(Clone, Debug)]
pub(super) struct Remedy {
    pub(super) advice: String,
    pub(super) command: String,
}

impl From<String> for Command {
    fn from(line: String) -> Self {
        Self::Complete(line)
    }
}

impl From<&str> for Command {
    fn from(line: &str) -> Self {
        Self::Complete(line.to_owned())
    }
}

impl Survey {
    /// The flag or the builder's method for a setting.
    pub(super) const fn setting(&self, setting: Setting) -> &'static str {
        match (setting, self.group) {
            (Setting::Wait, None) => "--no-bootstrap",
            (Setting::Wait, Some(_)) => "`forbid_bootstrap()`",
            (Setting::Rejoin, None) => "--rejoin",
            (Setting::Rejoin, Some(_)) => "`rejoin()`",
            (Setting::SnapshotRate, None) => "--snapshot-rate",
            (Setting::SnapshotRate, Some(_)) => "`snapshot_rate`",
        }
    }

    /// The remedy for the surveyed nodes.
    pub(super) fn remedy(&self, advice: impl Into<String>, command: impl Into<Command>) -> Remedy {
        let mut advice = advice.into();
        let command = match (command.into(), self.group) {
            (Command::Complete(line), _) | (Command::ServerOnly(line), None) => line,
            (Command::WithoutGroup(line), None) => line.to_owned(),
            (Command::WithoutGroup(line), Some(group)) => format!("{line} --group {group}"),
            (Command::OtherNodes(line), None) => format!("{line}{}", self.access_flags),
            (Command::OtherNodes(line), Some(group)) => {
                format!("{line}{} --group {group}", self.access_flags)
            }
            (Command::SameNodes(line), _) | (Command::KeyValue(line), None) => {
                format!("{line} {}", self.flags)
            }
            (Command::Serve(options), None) => {
                // The member may be on another host, so the path of its file is unknown.
                let has_file = self.config_file.is_some();
                let source = if has_file { "--config FILE" } else { "--data-dir DATA_DIR" };
                format!("skiff serve {source} {options}").trim_end().to_owned()
            }
            (Command::Serve(_) | Command::ServerOnly(_) | Command::KeyValue(_), Some(_)) => {
                advice += ". Then check the hosts";
                format!("skiff hosts {}", self.flags)
            }
        };
        Remedy { advice, command }
    }
}
