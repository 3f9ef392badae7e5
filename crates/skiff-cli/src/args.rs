//! The top-level command line. Each command defines its options in [`crate::commands`].

use clap::{Parser, Subcommand};

use crate::{
    commands::{
        admin, backup, bench, cert, completions, demo, doctor, hosts, init, keys, log, manpages,
        member, recover, sim, snapshot, status,
    },
    config::Serve,
    error::EXIT_CODES,
    logging::Logging,
};

/// A replicated key-value store built on the Skiff Raft library.
///
/// Start three nodes with `serve`, write and read with `put` and `get`, and check them with
/// `status`. Or run `demo`, which does all of that while killing nodes.
#[derive(Debug, Parser)]
#[command(name = "skiff", version = crate::version::line(), after_help = EXIT_CODES)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) logging: Logging,

    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create a new cluster in an empty data directory; run it once, on one node
    #[command(after_help = "\
Starts nothing. The directory becomes the cluster's only member; further nodes need an invitation.
Keep this command out of service files. Exit code 2 if the directory is already initialised,
or if a name or an address is invalid; nothing is written then. A name must not be empty or contain
control characters.

Example:
  skiff init --data-dir n1 --id n1
  skiff serve --data-dir n1 --listen 127.0.0.1:7001 --no-bootstrap
  skiff serve --data-dir n2 --listen 127.0.0.1:7002 --no-bootstrap --id n2
  skiff member add 127.0.0.1:7002

With TLS, the node's certificate names the node and the cluster:
  skiff init --data-dir n1 --tls certs/a --listen a.example:7001")]
    Init(init::Init),

    /// Run a node of the key-value store until Ctrl-C
    Serve(Box<Serve>),

    /// Run a node with etcd's flags, ETCD_* variables or YAML file
    #[command(after_help = "\
The program does the same when it is started under the name `etcd`. `skiff etcd --help` lists
etcd's flags, and what becomes of each.

Example:
  skiff etcd --name a --listen-client-urls http://127.0.0.1:2379
  skiff etcd --config-file etcd.yml --check-config")]
    // Only for the help: `etcd_mode` parses the flags, because clap lacks Go's syntax.
    Etcd {
        /// etcd's flags
        #[arg(allow_hyphen_values = true)]
        flags: Vec<String>,
    },

    /// Set the value of a key
    #[command(after_help = "\
Prints the previous value, if there was one, unless --quiet is given. A key has 1 to 1024 bytes of
UTF-8, and a value at most 1 MiB. A value from stdin includes any final newline.

Example:
  skiff put greeting hello --nodes 127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003
  skiff put picture - --quiet < picture.png")]
    Put(keys::Put),

    /// Set or delete a key only if it has the expected value
    #[command(after_help = "\
The comparison and the write are one atomic step, executed exactly once. Prints nothing on success.
After a mismatch, prints the current value and a newline to stdout, if the key exists.

--json prints `key`, `applied`, and either `previous` or `current`. The value is null for an absent
key. If the value is not UTF-8, the field is `previous_hex` or `current_hex`.

Exit codes:
  0  the key was set or deleted
  1  failure; nothing was written
  2  invalid arguments; nothing was written
  4  the outcome is unknown; read the key before you retry
  7  the condition did not hold; nothing was written

Example:
  skiff cas lock worker-1 --absent
  skiff cas counter 8 --expect 7
  skiff cas lock --delete --expect worker-1
  skiff cas config - --expect-file old.json < new.json")]
    Cas(keys::Cas),

    /// Print the value of a key
    #[command(after_help = "\
Exit code 3 if the key does not exist. On a terminal, control characters and binary data are escaped.

Example:
  skiff get greeting
  skiff get picture --raw > picture.png
  skiff get greeting --lease
  skiff get greeting --max-stale 500ms --nodes 127.0.0.1:7002
  skiff get greeting --local --nodes 127.0.0.1:7002")]
    Get(keys::Get),

    /// Delete a key
    #[command(after_help = "\
Prints the deleted value, unless --quiet is given. Exit code 3 if the key does not exist.

Example:
  skiff delete greeting")]
    Delete(keys::Delete),

    /// List keys and values in key order
    #[command(after_help = "\
A long list is read in pages, and the read's consistency holds for each page.

Example:
  skiff list --prefix user/ --limit 20")]
    List(keys::List),

    /// Show the status of nodes
    Status(status::StatusArgs),

    /// Check the cluster's health, and name each problem and its remedy
    Doctor(doctor::Doctor),
    /// Summarise, drain or replace hosts that run many Raft groups
    Hosts(Box<hosts::Hosts>),

    /// Create, renew, revoke and inspect TLS certificates
    Cert(cert::Cert),

    /// Print a shell completion script
    Completions(completions::Completions),

    /// Write the manual pages to a directory
    Manpages(manpages::Manpages),

    /// Transfer leadership to another node
    #[command(after_help = "\
Without --to, the leader chooses the fittest voter. Writes wait during the transfer, and none is
lost. Exit code 1 if the transfer fails; the current leader then continues. Leadership moves on if
another voter has a higher `skiff serve --priority`.

Example:
  skiff transfer --nodes 127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003
  skiff transfer --to n2")]
    Transfer(admin::Transfer),

    /// Check that all members have the same state
    #[command(after_help = "\
Nodes also compare automatically, a few seconds after a write or a restart (see `skiff serve
--compare-after`). A node that diverges from the majority stops and reports where. Exit code 5 if
any node diverged.

Example:
  skiff compare --nodes 127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003")]
    Compare(admin::Compare),

    /// Look up whether a write with an unknown outcome was applied
    #[command(after_help = "\
When a write's outcome is unknown, the error gives the entry's index and term if they are known.
Prints `applied`, `never`, `undecided`, `other-instance` or `forgotten`. Exit code 4 unless the
result is `applied` or `never`.

Example:
  skiff outcome 1204/t7
  skiff outcome 1204/t7 --instance 9f86d081")]
    Outcome(admin::Outcome),

    /// Move or release a feed hold of a service
    ///
    /// `skiff status --json` lists the holds under `feed_holds`.
    #[command(subcommand)]
    #[command(after_help = "\
Example, to let a stuck relay skip the items up to index 1204:
  skiff hold move outbox 1204")]
    Hold(crate::commands::hold::Hold),

    /// Run three nodes, kill the leader repeatedly under load, and verify that no write is lost
    Demo(demo::Demo),

    /// Measure throughput and latency against this machine's lower bound
    #[command(after_help = "\
Example:
  skiff bench --memory
  skiff bench --consistency
  skiff bench --durable --clients 1,64 --seconds 5 --json")]
    Bench(bench::Bench),

    Sim(sim::Sim),

    /// List or change the members of a running cluster
    #[command(after_help = "\
A new node must already be running, with an empty directory, at the address that is added:
  skiff serve --listen 127.0.0.1:7004 --data-dir n4 --no-bootstrap
  skiff member add 127.0.0.1:7004

A node that a member has in its own --peers joins by itself, unless admission is by invitation only.

Example:
  skiff member list
  skiff member remove NAME
  skiff member replace NAME 127.0.0.1:7005")]
    Member(member::Member),

    /// Take snapshots, or inspect snapshots and backups
    #[command(after_help = "\
A snapshot stays in the node's data directory. To save a copy, use `skiff backup`; to start a
cluster from that copy, use `skiff restore`.

Example:
  skiff snapshot take --nodes 127.0.0.1:7001
  skiff snapshot inspect n1")]
    Snapshot(snapshot::Snapshot),

    /// Back up a running cluster to a file or a pipe
    #[command(after_help = "\
A node takes a snapshot that includes every acknowledged write, and sends a copy. The file gets its
final name once it is complete, synced and verified. Until then it is FILE.….unfinished, which an
interrupted backup removes. --timeout limits how long a node may be silent, not the whole backup.
Without a quorum, use --local or --data-dir.

The node must use TCP. The download resumes after a broken connection. A node that has restarted
without a quorum, and so cannot replay its log, refuses --local and snapshots with ENOTREPLAYED. In
a data directory, --force replaces only a backup. On Windows, --keep leaves an empty file
.skiff-lock in the directory.

With `-`, the backup goes to stdout and the result to stderr, also with --json. After a failure, the
exit code is not 0 and `skiff restore` rejects the partial output. The shell empties the target of
`>` even then, so write to a new name. Only with --data-dir does `-` need a temporary file, in
TMPDIR. Progress appears on stderr, if that is a terminal.

Example:
  skiff backup orders.backup --nodes 127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003
  skiff snapshot inspect orders.backup
  skiff backup /var/backups/skiff --keep 14
  set -o pipefail; umask 077
  skiff backup - | gzip > new.gz && mv new.gz orders.backup.gz")]
    Backup(backup::Backup),

    /// Create a new single-node instance of the cluster from a backup
    #[command(after_help = "\
Restores all keys and client sessions. The new instance does not confuse the old one's nodes or
entry positions with its own. Starts nothing, but prints how to start the node and add others.
Run it on one node only: each restore creates a separate cluster.
A restore reads the backup once, in bounded memory. If it fails or is interrupted, it removes the
files that it created. A new name must not be empty or contain control characters.

If the certificate names another cluster than the backup does, the restore renames the cluster.

A snapshot of etcd is imported with its revisions, history, leases, users and roles. Its data must
fit in memory.

Exit codes:
  0  success
  1  failure, including a backup of another kind of store than the file of --config is for
  2  the directory is not empty, or a name or address is invalid
  5  the backup is corrupt, truncated or compressed

Example:
  skiff restore orders.backup --data-dir r1 --id r1 --listen 127.0.0.1:7011
  skiff serve --data-dir r1 --id r1 --listen 127.0.0.1:7011
  gzip -dc orders.backup.gz | skiff restore - --data-dir r2 --tls certs/a --listen a.example:7001")]
    Restore(backup::Restore),

    /// Create a new cluster from a stopped node's data after permanent loss of quorum
    #[command(after_help = "\
Prints which data is kept and which may be lost, and asks for confirmation. The node becomes the
only member of a new instance, which rejects the old members. The original files stay in the
directory as aside-N-*. Works for any state machine, and needs free space for a copy of the data.

The aside-N-* files include a report. The state machine's own files, such as redb's, are quarantined
unread and rebuilt, except with snapshots on demand. The command refuses if a member runs but needs
a certificate, so give --tls in a cluster with TLS.

With several survivors, run --dry-run on each and recover the one whose last entry (INDEX/tTERM)
has the highest term, then the highest index.

Exit codes:
  0  recovered, or a dry run
  1  failed or not confirmed; also if the node is running or the cluster has a leader
  2  the directory holds no cluster data, or an option does not apply to it
  5  no intact snapshot is left

Example:
  skiff recover n1 --dry-run
  skiff recover n1
  skiff recover n1 --skip 1204 --yes")]
    Recover(recover::Recover),

    /// Inspect the log of a stopped node without modifying it
    #[command(after_help = "\
Example:
  skiff log verify n1
  skiff log repair-plan n1
  skiff log export n1 --json
  skiff log dump n1 --json")]
    Log(log::Log),
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn cli_definition_passes_clap_assertions() {
        Cli::command().debug_assert();
    }

    #[test]
    fn every_command_shows_an_example() {
        let mut commands = vec![Cli::command()];
        while let Some(command) = commands.pop() {
            commands.extend(command.get_subcommands().cloned());
            if command.get_name() != "skiff" {
                let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
                assert!(help.contains("Example"), "{}", command.get_name());
            }
        }
    }
}
