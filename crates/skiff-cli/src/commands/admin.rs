//! `skiff transfer`, `skiff compare` and `skiff outcome`: administrative requests.

use std::time::Duration;

use clap::Args;
use serde_json::json;
use skiff::{
    Client, CommandError, CommitStatus, EntryPosition, Index, InstanceId, Term, TransferError,
    core::Position,
};
use skiff_kv::Kv;

use super::status::preferred_over;
use crate::{
    connect::{Nodes, causes},
    diagnosis::{DISCOVERY_TIMEOUT, survey, unreachable_leader},
    error::{Exit, Failure},
    output,
};

/// How long to wait for the statuses, which are only needed for a note.
const STATUS_TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Args, Debug)]
pub(crate) struct Compare {
    #[command(flatten)]
    nodes: Nodes,
    /// Print a JSON object
    #[arg(long)]
    json: bool,
}

#[derive(Args, Debug)]
pub(crate) struct Transfer {
    /// Name of the new leader
    #[arg(long, value_name = "NAME")]
    to: Option<String>,
    #[command(flatten)]
    nodes: Nodes,
    /// Print a JSON object
    #[arg(long)]
    json: bool,
}

#[derive(Args, Debug)]
pub(crate) struct Outcome {
    /// Index and term of the entry, as in 1204/t7
    #[arg(value_parser = parse_position, value_name = "POSITION")]
    position: Position,
    /// Leading hex digits of the cluster instance that received the write. Default: the current one
    #[arg(long, value_name = "PREFIX")]
    instance: Option<String>,
    #[command(flatten)]
    nodes: Nodes,
    /// Print a JSON object
    #[arg(long)]
    json: bool,
}

pub(crate) async fn transfer(args: Transfer) -> Result<(), Failure> {
    let client = args.nodes.client()?;
    let result = client.transfer_leadership(args.to.as_deref()).await;
    if matches!(result, Err(TransferError::NotLeader { .. } | TransferError::Timeout)) {
        check_leader_address(&client, &args.nodes).await?;
    }
    result.map_err(|error| transfer_error(&args, &error))?;
    let leader = leader(&client, &args.nodes).await.or_else(|| args.to.clone());
    match &leader {
        _ if args.json => output::json(&json!({ "leader": leader }))?,
        Some(leader) => output::line(format_args!("`{}` leads", output::escaped(leader))),
        None => output::line("leadership was transferred"),
    }
    if let Some(leader) = args.to.as_ref().or(leader.as_ref()) {
        note_priority(client, &args.nodes, leader).await;
    }
    Ok(())
}

/// Fails if the leader's address is unreachable. That explains the failure of a request that no
/// follower forwards.
async fn check_leader_address(client: &Client<Kv>, nodes: &Nodes) -> Result<(), Failure> {
    let limit = nodes.timeout.min(DISCOVERY_TIMEOUT);
    let survey = survey(&client.clone().with_timeout(limit), &nodes.nodes).await;
    let Some(cause) = unreachable_leader(&survey) else { return Ok(()) };
    Err(Failure::failed(format!(
        "this command needs a connection to the leader: {}{}",
        output::escaped(&cause),
        causes(client)
    )))
}

/// Warns if the new leader will pass leadership on to a preferred voter.
async fn note_priority(client: Client<Kv>, nodes: &Nodes, leader: &str) {
    let survey = survey(&client.with_timeout(STATUS_TIMEOUT), &nodes.nodes).await;
    let Some(leader) = survey.statuses().find(|status| status.id == leader) else { return };
    if leader.last_resort {
        return output::note(
            "note: that node is a last resort, so it leads only while no other can",
        );
    }
    let Some(preferred) = preferred_over(&survey, leader) else { return };
    output::note(output::escaped(&format!(
        "note: leadership will move to `{}`, whose priority is higher ({} > {}); to prevent that, \
         stop or demote that node, or restart it with a lower --priority",
        preferred.id, preferred.priority, leader.priority
    )));
}

/// The current leader, according to the first node that knows one.
async fn leader(client: &Client<Kv>, nodes: &Nodes) -> Option<String> {
    for address in &nodes.nodes {
        if let Ok(status) = client.status(address).await
            && status.leader.is_some()
        {
            return status.leader;
        }
    }
    None
}

fn transfer_error(args: &Transfer, error: &TransferError) -> Failure {
    let flags = args.nodes.flags();
    let failure = match (error, &args.to) {
        (TransferError::NotLeader { .. } | TransferError::Timeout, _) => Failure::failed(format!(
            "no leader completed the transfer within {:?}; check `skiff status {flags}`",
            args.nodes.timeout
        )),
        (TransferError::NotTransferred { why }, Some(name)) => {
            Failure::failed(format!("cannot transfer leadership to `{name}`: {why}"))
        }
        _ => Failure::failed(error),
    };
    match error.outcome() {
        skiff::Outcome::NotApplied => failure,
        _ => Failure { exit: Exit::Unknown, ..failure },
    }
}

pub(crate) async fn compare(args: Compare) -> Result<(), Failure> {
    let client = args.nodes.client()?;
    let result = client.compare().await;
    if matches!(result, Err(CommandError::NotLeader { .. } | CommandError::Timeout { .. })) {
        check_leader_address(&client, &args.nodes).await?;
    }
    let comparison = result.map_err(Failure::failed)?;
    let names = |all: &[String]| output::escaped(&all.join(", "));
    if args.json {
        output::json(&comparison)?;
    } else if !comparison.equal.is_empty() {
        output::line(format_args!(
            "state is equal at index {}: {}",
            comparison.index,
            names(&comparison.equal)
        ));
    }
    if !comparison.silent.is_empty() && !args.json {
        output::line(format_args!("no response from: {}", names(&comparison.silent)));
    }
    // No divergence was found, but nothing was compared either, so this is not a success.
    if comparison.equal.is_empty() && comparison.different.is_empty() {
        return Err(Failure::failed(
            "too few members responded to compare their state; members with another state \
             machine version do not count",
        ));
    }
    if comparison.different.is_empty() {
        return Ok(());
    }
    let index = comparison.index;
    let diverged = names(&comparison.different);
    Err(Failure::new(
        Exit::Corrupt,
        match comparison.equal.is_empty() {
            true => format!("no majority agrees on the state at index {index}: {diverged} differ"),
            false => {
                format!(
                    "state diverged from the majority at index {index} on {diverged}; these nodes \
                     will stop"
                )
            }
        },
    ))
}

pub(crate) async fn outcome(args: Outcome) -> Result<(), Failure> {
    let client = args.nodes.client()?;
    let Position { term, index } = args.position;
    let instance = instance(&client, &args.nodes).await?;
    // Positions repeat across instances: after a restore, the same index and term may belong to
    // another write.
    let other = args.instance.as_ref().is_some_and(|digits| {
        !format!("{:032x}", instance.0).starts_with(&digits.to_ascii_lowercase())
    });
    let status = match other {
        true => CommitStatus::OtherInstance,
        false => client
            .outcome(EntryPosition { instance, term, index })
            .await
            .map_err(|error| Failure::failed(format!("cannot look up the outcome: {error}")))?,
    };
    match args.json {
        true => {
            output::json(&json!({ "index": index.0, "term": term.0, "outcome": status.as_str() }))?
        }
        false => output::line(status),
    }
    match status {
        CommitStatus::Applied | CommitStatus::Never => Ok(()),
        CommitStatus::Undecided => Err(Failure::new(
            Exit::Unknown,
            format_args!(
                "the outcome is undecided until a leader commits an entry; check that a majority \
                 is running with `skiff status {}`",
                args.nodes.flags()
            ),
        )),
        CommitStatus::OtherInstance => Err(Failure::new(
            Exit::Unknown,
            format_args!("these nodes belong to instance {instance} of the cluster"),
        )),
        _ => Err(Failure::new(
            Exit::Unknown,
            "the entry is too old: its outcome is no longer recorded",
        )),
    }
}

/// The cluster's instance ID, according to the first member that responds.
async fn instance(client: &Client<Kv>, nodes: &Nodes) -> Result<InstanceId, Failure> {
    for address in &nodes.nodes {
        let status = client.status(address).await.ok();
        let digits = status.and_then(|status| status.instance);
        if let Some(number) = digits.and_then(|digits| u128::from_str_radix(&digits, 16).ok()) {
            return Ok(InstanceId(number));
        }
    }
    Err(Failure::failed(format_args!("no cluster member responded at {}", nodes.addresses())))
}

/// Parses `INDEX/tTERM`, as in `1204/t7`.
fn parse_position(text: &str) -> Result<Position, String> {
    let parts = text.split_once("/t");
    let numbers = parts.and_then(|(index, term)| Some((index.parse().ok()?, term.parse().ok()?)));
    let (index, term) = numbers.ok_or("expected an index and a term, as in 1204/t7")?;
    Ok(Position { term: Term(term), index: Index(index) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transfer_that_may_still_succeed_exits_as_unknown() {
        let matches = Transfer::augment_args(clap::Command::new("t")).get_matches_from(["t"]);
        let args = <Transfer as clap::FromArgMatches>::from_arg_matches(&matches).unwrap();
        for (error, exit) in [
            (TransferError::NotLeader { leader: None }, Exit::Failed),
            (TransferError::Busy { bytes: 1 }, Exit::Failed),
            (TransferError::Timeout, Exit::Unknown),
            (TransferError::Disconnected, Exit::Unknown),
            (TransferError::Stopped, Exit::Unknown),
        ] {
            assert_eq!(transfer_error(&args, &error).exit, exit, "{error}");
        }
    }

    #[test]
    fn position_round_trips_through_its_text_form() {
        let position = Position::new(7, 1204);
        assert_eq!(parse_position(&position.to_string()), Ok(position));
        for wrong in ["", "7", "1204/7", "1204/t", "/t7", "1204/t7 "] {
            assert!(parse_position(wrong).is_err(), "{wrong}");
        }
    }
}
