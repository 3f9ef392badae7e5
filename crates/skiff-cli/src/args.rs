//! The top-level command line. Each command defines its options in [`crate::commands`].

use clap::{Parser, Subcommand};

use crate::{
    commands::{
        admin, backup, bench, demo, init, keys, log, member, recover, serve, sim, snapshot, status,
    },
    error::EXIT_CODES,
};

/// A replicated key-value store, and the library it is made with, to try out.
///
/// Start three nodes with `serve`, write and read with `put` and `get`, look at them with `status`.
/// Or let `demo` do all of that, and kill nodes meanwhile.
#[derive(Debug, Parser)]
#[command(name = "skiff", version, after_help = EXIT_CODES)]
pub(crate) struct Cli {
    /// What to log to stderr: error, warn, info, debug, trace, or a filter such as skiff_tcp=debug
    #[arg(long, global = true, env = "SKIFF_LOG", default_value = DEFAULT_LOG, value_name = "LEVEL")]
    pub(crate) log: String,

    #[command(subcommand)]
    pub(crate) command: Command,
}

pub(crate) const DEFAULT_LOG: &str = "warn";

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create a new cluster in an empty data directory; run it once, on one node
    #[command(after_help = "\
Starts nothing. The directory becomes the cluster's only member; further nodes need an invitation.
Keep this command out of service files. Exit code 2 if the directory is already initialised.

Example:
  skiff init --data-dir n1 --id n1
  skiff serve --data-dir n1 --listen 127.0.0.1:7001 --no-bootstrap
  skiff serve --data-dir n2 --listen 127.0.0.1:7002 --no-bootstrap --id n2
  skiff member add 127.0.0.1:7002")]
    Init(init::Init),

    /// Run one node of the key-value store, until Ctrl-C
    #[command(after_help = "\
Example, three nodes on one machine, each in a terminal of its own:
  skiff serve --data-dir n1 --listen 127.0.0.1:7001 --peers 127.0.0.1:7002,127.0.0.1:7003
  skiff serve --data-dir n2 --listen 127.0.0.1:7002 --peers 127.0.0.1:7001,127.0.0.1:7003
  skiff serve --data-dir n3 --listen 127.0.0.1:7003 --peers 127.0.0.1:7001,127.0.0.1:7002

One node by itself, durable:
  skiff init --data-dir n1
  skiff serve --data-dir n1
The same with more data than fits into memory:
  skiff serve --data-dir n1 --engine redb
One node by itself, in memory, to try things out:
  skiff serve --dev")]
    Serve(Box<serve::Serve>),

    /// Give a key a value
    #[command(after_help = "\
Prints what the key held before, if it was there.

Example:
  skiff put greeting hello --nodes 127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003
  skiff put picture - < picture.png")]
    Put(keys::Put),

    /// Print what a key holds
    #[command(after_help = "\
Exit code 3 if the key is not there.

Example:
  skiff get greeting
  skiff get greeting --local --nodes 127.0.0.1:7002")]
    Get(keys::Get),

    /// Take a key away
    #[command(after_help = "\
Prints what the key held. Exit code 3 if it was not there.

Example:
  skiff delete greeting")]
    Delete(keys::Delete),

    /// Print keys and what they hold, in order
    #[command(after_help = "\
Example:
  skiff list --prefix user/ --limit 20")]
    List(keys::List),

    /// Show how nodes stand
    #[command(after_help = "\
Exit code 1 if none of them answers, or if two instances of the cluster are running.

Example:
  skiff status --nodes 127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003")]
    Status(status::StatusArgs),

    /// Let another node lead
    #[command(after_help = "\
Without --to, whoever is best up to date leads. Commands wait meanwhile, and none is lost. Exit
code 1 if leadership was not handed over; then whoever led goes on.

Example:
  skiff transfer --nodes 127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003
  skiff transfer --to n2")]
    Transfer(admin::Transfer),

    /// Compare what all members hold
    #[command(after_help = "\
Nodes do so by themselves every million entries (`skiff serve --compare-after`). One that holds
something else than a majority stops, and says since when. Exit code 5 if any holds something
else.

Example:
  skiff compare --nodes 127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003")]
    Compare(admin::Compare),

    /// Say what became of a write that was not answered
    #[command(after_help = "\
Whoever writes and gets no answer is told where the entry stands, if that is known: its index
and its term. Prints `applied`, `never`, `undecided`, `other-instance` or `forgotten`. Exit code
4 if it is none of the first two.

Example:
  skiff outcome 1204/t7
  skiff outcome 1204/t7 --instance 9f86d081")]
    Outcome(admin::Outcome),

    /// Start three nodes, write while the leader is killed again and again, and check that nothing
    /// is lost
    #[command(after_help = "\
Three child processes with a durable log each; all of it is taken away at the end. Exit code 5 if
anything acknowledged is missing or nodes differ.

Example:
  skiff demo
  skiff demo --commands 50000 --kill 10 --seed 7")]
    Demo(demo::Demo),

    /// Measure commands a second, beside what this machine could do at most
    #[command(after_help = "\
Example:
  skiff bench --memory
  skiff bench --durable --clients 1,64 --seconds 5 --json")]
    Bench(bench::Bench),

    /// Run whole clusters in simulated time, with every fault there is a name for, and judge every
    /// step
    #[command(after_help = "\
Everything comes from a seed: the cluster, its settings, the faults, the calls. What fails
prints the command that runs it again. Exit code 5 if anything fails.

Example:
  skiff sim --seeds 2000 --nodes 5 --span 30s
  skiff sim --minutes 30 --mode crash --save failures --shrink
  skiff sim --seed 17 --trace
  skiff sim --plan failures/seed-17.json --trace")]
    Sim(sim::Sim),

    /// See who belongs to the cluster, and change it while it serves
    #[command(after_help = "\
Whoever is added must run already, on an empty directory, and listen where it is added:
  skiff serve --listen 127.0.0.1:7004 --data-dir n4 --wait
  skiff member add 127.0.0.1:7004
A node that is started with --peers, some of them members, is added at its own request, unless the
cluster admits by invitation only.

Example:
  skiff member list
  skiff member remove NAME
  skiff member replace NAME 127.0.0.1:7005")]
    Member(member::Member),

    /// Have nodes take snapshots, and look into snapshots and backups
    #[command(after_help = "\
Example:
  skiff snapshot take --nodes 127.0.0.1:7001
  skiff snapshot inspect n1")]
    Snapshot(snapshot::Snapshot),

    /// Write all that the cluster holds to a file, while it serves
    #[command(after_help = "\
A node takes a snapshot of everything that was acknowledged until now, and gives a copy of it.
The file appears under its name once it is complete, durable, and was read back; until then it
is called FILE.….unfinished, and an interrupted backup takes that away. --timeout is how long a
node may be silent; the backup as a whole may take as long as it needs. Without a quorum, use
--local or --data-dir.

Example:
  skiff backup orders.backup --nodes 127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003
  skiff snapshot inspect orders.backup")]
    Backup(backup::Backup),

    /// Begin a new instance of the cluster, of one node, from a backup
    #[command(after_help = "\
The node holds every key, and the sessions of clients with all they had done. Nodes of the old
instance and positions of its entries are told apart from the new ones. Nothing is started: what
is printed says how to start the node and how to add others.

Exit codes:
  0  done
  1  failed; also if another machine wrote the backup
  2  the directory is not empty
  5  the backup is damaged

Example:
  skiff restore orders.backup --data-dir r1 --id r1 --listen 127.0.0.1:7011
  skiff serve --data-dir r1 --id r1 --listen 127.0.0.1:7011")]
    Restore(backup::Restore),

    /// Make a new cluster from one stopped node's data, after the quorum is lost for good
    #[command(after_help = "\
Prints which data is kept and which may be lost, and asks for confirmation. The node becomes the
only member of a new instance, which rejects the old members. The original files stay in the
directory as aside-N-*. Works for any state machine, and needs free space for a copy of the data.

With several survivors, run --dry-run on each and recover the one whose last entry (INDEX/tTERM)
has the highest term, then the highest index.

Exit codes:
  0  recovered, or a dry run
  1  failed or not confirmed; also if the node runs or the cluster has a leader
  2  the directory holds no cluster data, or an option does not fit it
  5  no intact snapshot is left

Example:
  skiff recover n1 --dry-run
  skiff recover n1
  skiff recover n1 --skip 1204 --yes")]
    Recover(recover::Recover),

    /// Look into the log of a node that is not running, and change nothing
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
    fn the_arguments_fit_together() {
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
