//! `skiff hosts drain` and `skiff hosts replace`: move all replicas of a host.

use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use serde_json::json;
use skiff::{Address, MoveError, MoveProgress, internal::DrainedTargets};

use crate::{
    connect::Nodes,
    error::Failure,
    output::{self, escaped},
};

/// The shortest time between two lines of progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// The most failed groups that the error message explains.
const EXPLAINED_MAX: usize = 10;

#[derive(Debug, Subcommand)]
pub(super) enum Move {
    /// Move all replicas of a host to the other hosts
    #[command(mut_args = adapt, after_help = "\
Each replica goes to the host with the fewest replicas that is not in its group. It avoids full
hosts, and leaves a host on which it fails. A drained host takes no replica unless --to names it.
The groups keep serving. Exit code 1 if a group could not move, or any host did not respond. After
a failure or an interruption, repeat the command to resume.

Example:
  skiff hosts drain a --nodes 127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003,127.0.0.1:7004")]
    Drain {
        #[command(flatten)]
        common: Common,
        /// Comma-separated addresses of the hosts that may take replicas [default: --nodes]
        #[arg(long, value_delimiter = ',', value_name = "ADDRESSES")]
        to: Vec<Address>,
    },
    /// Replace a running, dead or wiped host with another in all its groups
    #[command(mut_args = adapt, after_help = "\
A host that has lost its disk is replaced under its own name and address. The groups keep serving.
Exit code 1 if a group could not move, or another host did not respond. After a failure or an
interruption, repeat the command to resume.

Example:
  skiff hosts replace c 127.0.0.1:7004 --nodes 127.0.0.1:7001,127.0.0.1:7002")]
    Replace {
        #[command(flatten)]
        common: Common,
        /// Address of the new host, as HOST:PORT
        address: Address,
    },
}

#[derive(Args, Debug)]
pub(super) struct Common {
    /// Name of the host whose replicas move
    name: String,
    #[command(flatten)]
    nodes: Nodes,
    /// Print the result as a JSON object, with the fields name, total, moved, failed, unreachable
    /// and avoided
    #[arg(long)]
    json: bool,
}

/// Adapts the options that all client commands share.
fn adapt(arg: clap::Arg) -> clap::Arg {
    match arg.get_id().as_str() {
        "timeout" => {
            arg.default_value("1m").help("Time that each group may take, as in 30s or 10m")
        }
        "group" => arg.hide(true),
        _ => arg,
    }
}

pub(super) async fn run(command: Move) -> Result<(), Failure> {
    let (Move::Drain { common, .. } | Move::Replace { common, .. }) = &command;
    let Common { name, nodes, json } = common;
    if nodes.group.is_some() {
        return Err(Failure::usage("this command moves all groups of a host; omit --group"));
    }
    let client = nodes.client()?;
    let result = match &command {
        Move::Drain { to, .. } => {
            let drained = if to.is_empty() { DrainedTargets::Avoid } else { DrainedTargets::Use };
            let mut targets: Vec<String> = to.iter().map(|it| it.as_str().to_owned()).collect();
            if targets.is_empty() {
                targets.clone_from(&nodes.nodes);
            }
            client.drain_host_to(name, targets, drained, &mut progress_printer()).await
        }
        Move::Replace { address, .. } => {
            client.replace_host(name, address.as_str(), progress_printer()).await
        }
    };
    if let Ok(progress) | Err(MoveError::Incomplete(progress)) = &result {
        if *json {
            print_json(name, progress)?;
        }
        for (target, reason) in &progress.avoided {
            output::note(escaped(&format!("avoided `{target}`, which {reason}")));
        }
    }
    let name = escaped(name);
    match result {
        Ok(_) if *json => {}
        Ok(MoveProgress { total: 0, .. }) => {
            output::line(format_args!("no replica of `{name}` had to move"));
        }
        Ok(MoveProgress { moved, total, .. }) => {
            output::line(format_args!("moved {moved} of {total} replicas of `{name}`"));
        }
        Err(MoveError::Incomplete(progress)) => return Err(incomplete(&name, &progress)),
        Err(error) => return Err(Failure::failed(escaped(&error.to_string()))),
    }
    Ok(())
}

fn progress_printer() -> impl FnMut(&MoveProgress) {
    let mut due_at = Instant::now();
    move |MoveProgress { total, moved, failed, .. }| {
        let failed = failed.len();
        if moved + failed < *total && Instant::now() >= due_at {
            due_at = Instant::now() + PROGRESS_INTERVAL;
            output::note(format_args!("{moved} of {total} moved, {failed} failed"));
        }
    }
}

fn print_json(name: &str, progress: &MoveProgress) -> Result<(), Failure> {
    let failed = progress.failed.iter().map(|(group, error)| {
        let waiting = progress.waiting.get(group);
        json!({ "group": group, "code": error.code(), "error": error.to_string(), "waiting": waiting })
    });
    let avoided = progress.avoided.iter();
    let avoided = avoided.map(|(name, reason)| json!({ "name": name, "reason": reason }));
    let unreachable = progress.unreachable.iter();
    let unreachable = unreachable.map(|(at, error)| json!({ "address": at, "error": error }));
    output::json(&json!({
        "name": name,
        "total": progress.total,
        "moved": progress.moved,
        "failed": failed.collect::<Vec<_>>(),
        "unreachable": unreachable.collect::<Vec<_>>(),
        "avoided": avoided.collect::<Vec<_>>(),
    }))
}

fn incomplete(name: &str, progress: &MoveProgress) -> Failure {
    let MoveProgress { total, moved, failed, unreachable, .. } = progress;
    let mut lines = vec![format!("groups may still depend on `{name}`; {moved} of {total} moved")];
    for (group, error) in failed.iter().take(EXPLAINED_MAX) {
        lines.push(escaped(&format!("  group {group}: {error}")));
        if let Some(wait) = progress.waiting.get(group) {
            lines.push(escaped(&format!("    {wait}")));
        }
    }
    if failed.len() > EXPLAINED_MAX {
        lines.push(format!("  and {} more, which --json lists", failed.len() - EXPLAINED_MAX));
    }
    for (address, reason) in unreachable {
        lines.push(escaped(&format!(
            "  the groups at {address} are unknown: {reason}; start that host, or omit its \
             address if it is retired"
        )));
    }
    lines.push("Fix the cause, and repeat the command.".to_owned());
    Failure::failed(lines.join("\n"))
}
