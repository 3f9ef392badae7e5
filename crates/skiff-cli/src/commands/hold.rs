//! `skiff hold`: moves and releases the feed holds of a service.

use clap::{Args, Subcommand};
use skiff::{
    Client, Index, Status,
    internal::{FeedHold, HoldChange, pending_hold_of},
};
use skiff_kv::Kv;

use crate::{connect::Nodes, diagnosis::survey, error::Failure, output};

#[derive(Debug, Subcommand)]
pub(crate) enum Hold {
    /// Move a hold forwards; its consumer skips the items up to there
    #[command(after_help = "Example:\n  skiff hold move outbox 1204")]
    Move {
        #[command(flatten)]
        hold: Target,
        /// Index of the last entry to skip, as the condition `relay-stuck` gives it
        #[arg(value_name = "INDEX")]
        index: u64,
    },
    /// Remove the hold of a retired consumer, so that the log can be compacted
    #[command(after_help = "Example:\n  skiff hold release outbox")]
    Release(Target),
}

#[derive(Args, Debug)]
pub(crate) struct Target {
    /// Name of the hold
    #[arg(value_name = "NAME")]
    name: String,
    #[command(flatten)]
    nodes: Nodes,
}

pub(crate) async fn run(command: Hold) -> Result<(), Failure> {
    let (Hold::Move { hold: target, .. } | Hold::Release(target)) = &command;
    let client = target.nodes.client()?;
    let leader = leader_status(&client, &target.nodes).await?;
    let name = output::escaped(&target.name);
    // A misspelt name would create a hold that keeps the log for good.
    let pending = pending_hold_of(&target.name);
    if !leader.feed_holds.iter().any(|hold| hold.name == target.name || hold.name == pending) {
        let names: Vec<_> = leader.feed_holds.iter().map(|hold| hold.name.as_str()).collect();
        let names = output::escaped(&names.join(", "));
        return Err(Failure::failed(format!("there is no hold `{name}`; the holds are [{names}]")));
    }
    let (change, done) = match command {
        Hold::Move { index, .. } => {
            check_index(&leader, &target.name, index)?;
            let instance = leader.instance().unwrap_or_default();
            let hold = FeedHold::new(target.name.clone(), instance, Index(index));
            (HoldChange::Hold(hold), format!("the hold `{name}` is at index {index}"))
        }
        Hold::Release(_) => {
            if leader.feed_holds.iter().any(|hold| hold.name == pending) {
                let change = HoldChange::Release(pending);
                client.change_hold(&change).await.map_err(Failure::failed)?;
            }
            (HoldChange::Release(target.name.clone()), format!("the hold `{name}` is released"))
        }
    };
    client.change_hold(&change).await.map_err(Failure::failed)?;
    output::line(done);
    Ok(())
}

async fn leader_status(client: &Client<Kv>, nodes: &Nodes) -> Result<Status, Failure> {
    let survey = survey(client, &nodes.nodes).await;
    let leaders = survey.statuses().filter(|status| status.leader.as_ref() == Some(&status.id));
    leaders.max_by_key(|status| status.term).cloned().ok_or_else(|| {
        Failure::failed(format!("no leader is reachable; check `skiff status {}`", nodes.flags()))
    })
}

fn check_index(leader: &Status, name: &str, index: u64) -> Result<(), Failure> {
    if index > leader.applied {
        return Err(Failure::failed(format!(
            "index {index} is beyond the log, which is applied up to {}",
            leader.applied
        )));
    }
    match leader.feed_holds.iter().find(|hold| hold.name == name) {
        Some(hold) if hold.index > index => Err(Failure::failed(format!(
            "the hold is at index {} already, and never moves back",
            hold.index
        ))),
        _ => Ok(()),
    }
}
