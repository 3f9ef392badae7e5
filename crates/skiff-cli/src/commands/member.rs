//! `skiff member`: lists and changes the cluster's membership.

use clap::{Args, Subcommand};
use comfy_table::{Table, presets};
use skiff::{ChangeError, Client, MemberChange, ReadError, Status};
use skiff_kv::Kv;

use crate::{
    connect::{self, Nodes},
    error::{Exit, Failure},
    output,
};

#[derive(Args, Debug)]
pub(crate) struct Member {
    #[command(subcommand)]
    command: MemberCommand,
}

#[derive(Subcommand, Debug)]
enum MemberCommand {
    /// List the members
    #[command(after_help = "\
Example:
  skiff member list")]
    List(MemberList),
    /// Add a new, empty node by its address
    #[command(after_help = "\
Example:
  skiff member add 127.0.0.1:7004")]
    Add(MemberAdd),
    /// Remove a member; it keeps its data and does not rejoin by itself
    #[command(after_help = "\
Example:
  skiff member remove n3")]
    Remove(MemberRemove),
    /// Replace a member with a new, empty node in one step
    #[command(after_help = "\
Example:
  skiff member replace n3 127.0.0.1:7005")]
    Replace(MemberReplace),
}

#[derive(Args, Debug)]
struct MemberList {
    #[command(flatten)]
    nodes: Nodes,
    /// Print a JSON array
    #[arg(long)]
    json: bool,
}

#[derive(Args, Debug)]
struct MemberAdd {
    /// Address of the new node
    address: String,
    /// Add it as a learner, which replicates the log but does not vote
    #[arg(long)]
    learner: bool,
    #[command(flatten)]
    nodes: Nodes,
}

#[derive(Args, Debug)]
struct MemberRemove {
    /// Name of the member to remove
    name: String,
    #[command(flatten)]
    nodes: Nodes,
}

#[derive(Args, Debug)]
struct MemberReplace {
    /// Name of the member to replace
    name: String,
    /// Address of the new node
    address: String,
    #[command(flatten)]
    nodes: Nodes,
}

pub(crate) async fn run(member: Member) -> Result<(), Failure> {
    let (nodes, change, message) = match member.command {
        MemberCommand::List(args) => return list(&args.nodes, args.json).await,
        MemberCommand::Add(args) => {
            let address = args.address;
            let (change, role) = match args.learner {
                true => (MemberChange::AddLearner { address: address.clone() }, "learner"),
                false => (MemberChange::AddVoter { address: address.clone() }, "voter"),
            };
            (args.nodes, change, format!("the node at {address} is now a {role}"))
        }
        MemberCommand::Remove(args) => {
            let message = format!("removed `{}` from the cluster", args.name);
            (args.nodes, MemberChange::Remove { name: args.name }, message)
        }
        MemberCommand::Replace(args) => {
            let message = format!("the node at {} replaced `{}`", args.address, args.name);
            let change = MemberChange::Replace { name: args.name, address: args.address };
            (args.nodes, change, message)
        }
    };
    let changed = nodes.client()?.change(change).await;
    changed.map_err(|error| change_error(&nodes, &error))?;
    output::line(message);
    Ok(())
}

fn change_error(nodes: &Nodes, error: &ChangeError) -> Failure {
    let names = nodes.addresses();
    match error {
        ChangeError::Timeout { begun: true } | ChangeError::Disconnected => Failure::new(
            Exit::Unknown,
            format!("{error}. Check its progress with `skiff member list --nodes {names}`"),
        ),
        ChangeError::NotLeader { .. } | ChangeError::Timeout { .. } => Failure::failed(format!(
            "no leader was found within {:?}; nothing was changed. Check `skiff status --nodes \
             {names}`",
            nodes.timeout
        )),
        _ => Failure::failed(error),
    }
}

/// Prints the membership known to the leader or, without one, to the most up-to-date node.
async fn list(nodes: &Nodes, json: bool) -> Result<(), Failure> {
    let status = freshest(&nodes.client()?, nodes).await?;
    if json {
        return output::json(&serde_json::to_value(&status.members).map_err(Failure::failed)?);
    }
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_header(["NAME", "ADDRESS", "ROLE"]);
    for member in &status.members {
        let leads = status.leader.as_deref() == Some(member.name.as_str());
        let role = if leads { "leader" } else { member.role.as_str() };
        table.add_row([member.name.as_str(), member.address.as_str(), role]);
    }
    output::line(table.trim_fmt());
    status.waiting_for.iter().for_each(output::line);
    Ok(())
}

async fn freshest(client: &Client<Kv>, nodes: &Nodes) -> Result<Status, Failure> {
    let mut freshest: Option<Status> = None;
    let mut failed = None;
    let answers = connect::query_statuses(client, &nodes.nodes).await;
    connect::check_instances(&answers)?;
    for (node, answer) in answers {
        match answer {
            Ok(status) => {
                let rank =
                    |status: &Status| (status.state == "leader", status.term, status.committed);
                if freshest.as_ref().is_none_or(|best| rank(&status) > rank(best)) {
                    freshest = Some(status);
                }
            }
            Err(error) => failed = Some((node, error)),
        }
    }
    match (freshest, failed) {
        (Some(status), _) => Ok(status),
        (None, Some((_, ReadError::Disconnected))) => {
            Err(Failure::failed(nodes.unreachable_message()))
        }
        (None, Some((node, error))) => {
            Err(Failure::failed(format!("no node responded; {node}: {error}")))
        }
        (None, None) => Err(Failure::usage("--nodes is empty")),
    }
}
