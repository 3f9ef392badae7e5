//! Options of `skiff log`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

#[derive(Args, Debug)]
pub(crate) struct Log {
    #[command(subcommand)]
    pub(crate) action: LogAction,
}

#[derive(Debug, Subcommand)]
pub(crate) enum LogAction {
    /// Print the node's identity and every log record
    #[command(after_help = "\
Exit codes (readable data is printed in every case):
  0  intact
  1  the directory cannot be read
  5  data is corrupt or missing

Example:
  skiff log dump n1")]
    Dump(Target),
    /// Check the integrity of every record
    #[command(after_help = "\
Checks the log, the snapshots, the feed history and a redb database, for a node or for every group
of a host. It changes nothing.

Exit codes:
  0  intact, or only a torn tail: a write cut short by a crash, which the next start truncates.
     If the disk also lost the last 250 ms of writes before the crash, that looks the same
  1  the directory cannot be read, or a newer version of skiff wrote it
  5  data is corrupt or missing; run `skiff log repair-plan` for advice

Example:
  skiff log verify n1")]
    Verify(Target),
    /// Show what the node would do at startup, and recommend an action
    #[command(after_help = "\
Shows which entries would be fetched from which members, what would be truncated, and whether the
node would start normally, repair its log, rejoin or refuse to start.

Exit codes:
  0  intact, whether or not the node would start
  1  the directory cannot be read, or a newer version of skiff wrote it
  5  data is corrupt or missing

Example:
  skiff log repair-plan n1
  skiff log repair-plan n1 --json")]
    RepairPlan(Target),
    /// Print every readable entry once, in index order
    #[command(after_help = "\
Prints the readable entries despite any corruption, and reports missing ones on stderr. An entry
marked uncertain was once in the log, but a missing record may have overwritten it. The last
entries may be uncommitted; one node's log cannot show that. JSON payloads are in hexadecimal.

Exit codes (readable data is printed in every case):
  0  the export is complete
  1  the directory cannot be read, or a newer version of skiff wrote it
  5  data is corrupt or missing

Example:
  skiff log export n1
  skiff log export n1 --json > entries.jsonl")]
    Export(Target),
}

#[derive(Args, Debug)]
pub(crate) struct Target {
    /// The node's data directory
    #[arg(value_parser = crate::etcd_layout::data_dir_parser())]
    pub(crate) dir: PathBuf,
    /// In a host's directory, the group. The command reads a temporary copy of it
    #[arg(long, value_parser = crate::parse::group, value_name = "NUMBER")]
    pub(crate) group: Option<u64>,
    /// Print JSON, one object per line
    #[arg(long)]
    pub(crate) json: bool,
}
