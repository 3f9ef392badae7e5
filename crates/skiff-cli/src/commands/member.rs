//! `skiff member`: lists and changes the cluster's membership.

mod catch_up;
mod completion;
mod progress;

use clap::{Args, Subcommand};
use serde_json::json;
use skiff::{Address, Client, MemberChange, ReadError, Role, Status};
use skiff_kv::Kv;

use self::completion::{STATUS_TIMEOUT, complete};
use crate::{
    connect::{self, Nodes},
    error::Failure,
    output::{self, escaped, quoted},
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
Without --timeout, waits until the node has joined, or has stopped making progress.

Example:
  skiff member add 127.0.0.1:7004")]
    Add(MemberAdd),
    /// Promote a learner to a voter, once it has caught up
    #[command(after_help = "\
Succeeds if the member is a voter already. Without --timeout, waits while the learner makes
progress. After a timeout (exit code 4), the leader still completes the promotion;
`skiff member demote NAME` cancels it.

Fails if the learner is not connected. After exit code 1, nothing has changed.

Example:
  skiff member promote n4")]
    Promote(RoleChange),
    /// Demote a voter to a learner, which replicates the log but does not vote
    #[command(after_help = "\
Succeeds if the member is a learner already, and cancels its pending promotion. A leader that is
demoted transfers leadership. The last voter cannot be demoted.

Fails if too few other voters respond. After exit code 1, nothing has changed.

Example:
  skiff member demote n4")]
    Demote(RoleChange),
    /// Remove a member; it keeps its data and does not rejoin by itself
    #[command(after_help = "\
The last voter cannot be removed. Fails for a name that is not a member, even if an earlier command
removed that member.

Example:
  skiff member remove n3")]
    Remove(MemberRemove),
    /// Replace a member with a new, empty node in one step
    #[command(after_help = "\
Without --timeout, waits until the node has joined, or has stopped making progress.

A second replacement of a voter supersedes a pending one, and removes its node. Replacing a running
member with itself changes nothing. If an unrelated node answers at the old member's address, omit
that address from --nodes.

A learner is replaced by a learner, and is removed once the new node has applied the log. After a
timeout, repeat the command, because no leader takes that last step by itself. To turn to another
node instead, remove the first one.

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
    /// Address of the new node, as HOST:PORT
    address: Address,
    /// Add it as a learner, which replicates the log but does not vote
    #[arg(long)]
    learner: bool,
    #[command(flatten)]
    nodes: Nodes,
}

#[derive(Args, Debug)]
struct RoleChange {
    /// Name of the member
    name: String,
    #[command(flatten)]
    nodes: Nodes,
    /// Print a JSON object
    #[arg(long)]
    json: bool,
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
    /// Address of the new node, as HOST:PORT
    address: Address,
    #[command(flatten)]
    nodes: Nodes,
}

pub(crate) async fn run(member: Member) -> Result<(), Failure> {
    match member.command {
        MemberCommand::List(args) => list(&args.nodes, args.json).await,
        MemberCommand::Add(args) => add(args).await,
        MemberCommand::Promote(args) => promote(args).await,
        MemberCommand::Demote(args) => demote(args).await,
        MemberCommand::Remove(args) => remove(args).await,
        MemberCommand::Replace(args) => replace(args).await,
    }
}

async fn add(MemberAdd { address, learner, nodes }: MemberAdd) -> Result<(), Failure> {
    let (change, role) = match learner {
        true => (MemberChange::AddLearner { address: address.to_string() }, "learner"),
        false => (MemberChange::AddVoter { address: address.to_string() }, "voter"),
    };
    let client = nodes.client()?;
    let request = async |client: &Client<Kv>| client.change(change.clone()).await;
    catch_up::complete(&client, &nodes, request).await?;
    output::line(format_args!("the node at {address} is now a {role}"));
    note_unstored_host_name(client, &address).await;
    Ok(())
}

async fn promote(RoleChange { name, nodes, json }: RoleChange) -> Result<(), Failure> {
    let client = nodes.client()?;
    catch_up::complete(&client, &nodes, async |client| client.promote(&name).await).await?;
    print_role(&name, "voter", json)
}

async fn demote(RoleChange { name, nodes, json }: RoleChange) -> Result<(), Failure> {
    let client = nodes.client()?;
    complete(&client, &nodes, client.demote(&name)).await?;
    print_role(&name, "learner", json)
}

fn print_role(name: &str, role: &str, json: bool) -> Result<(), Failure> {
    if json {
        return output::json(&json!({ "name": name, "role": role }));
    }
    output::line(format_args!("`{}` is now a {role}", escaped(name)));
    Ok(())
}

async fn remove(MemberRemove { name, nodes }: MemberRemove) -> Result<(), Failure> {
    let change = MemberChange::Remove { name: name.clone() };
    let client = nodes.client()?;
    complete(&client, &nodes, client.change(change)).await?;
    output::line(format_args!("removed `{}` from the cluster", escaped(&name)));
    note_valid_certificate(&nodes, &name);
    Ok(())
}

async fn replace(MemberReplace { name, address, nodes }: MemberReplace) -> Result<(), Failure> {
    let change = MemberChange::Replace { name: name.clone(), address: address.to_string() };
    let client = nodes.client()?;
    let before = client.clone().with_timeout(STATUS_TIMEOUT).status(address.as_str()).await;
    let request = async |client: &Client<Kv>| client.change(change.clone()).await;
    catch_up::complete(&client, &nodes, request).await?;
    // This may be a repetition. But an operator who gave the old address by mistake must not
    // believe that the old node can be retired.
    let is_unchanged = |status: Status| {
        let namesakes = status.members.iter().filter(|member| member.name == name);
        namesakes.map(|member| &member.node).eq([&status.node])
    };
    let keeps_name = before.as_ref().is_ok_and(|status| status.id == name);
    if before.is_ok_and(is_unchanged) {
        let name = escaped(&name);
        output::line(format_args!("the node at {address} is already `{name}`; nothing changed"));
        return Ok(());
    }
    output::line(format_args!("the node at {address} replaced `{}`", escaped(&name)));
    if keeps_name && nodes.tls.is_some() {
        // A revocation of the name would lock out the new node too.
        output::note(
            "note: the old node's certificate is still valid, so destroy any copy of its key",
        );
    } else {
        note_valid_certificate(&nodes, &name);
    }
    note_unstored_host_name(client, &address).await;
    Ok(())
}

/// Removal does not invalidate a certificate, and a peer certificate grants everything.
fn note_valid_certificate(nodes: &Nodes, name: &str) {
    if nodes.tls.is_some() {
        let name = escaped(name);
        output::note(format_args!(
            "note: the removed node can come back while its certificate is valid; unless a new \
             node keeps the name `{name}`, revoke it with `skiff cert revoke CERTS_DIR {}`",
            quoted(&name)
        ));
    } else if nodes.peer_files.is_set() {
        output::note(
            "note: the removed node has full access while its certificate is valid; unless another \
             node uses that certificate, revoke it in each member's --peer-crl-file",
        );
    }
}

/// The membership holds the address that a node advertises. Says so if that is an IP address
/// although the operator gave a host name.
async fn note_unstored_host_name(client: Client<Kv>, given: &Address) {
    if given.ip().is_some() {
        return;
    }
    let Ok(status) = client.with_timeout(STATUS_TIMEOUT).status(given.as_str()).await else {
        return;
    };
    if let Some(stored) = status.address.parse::<Address>().ok().filter(|it| it.ip().is_some()) {
        output::note(format_args!(
            "note: the cluster stores {stored}, the address that the node advertises; to store the \
             host name, restart the node with --advertise {given}"
        ));
    }
}

/// Prints the membership known to the leader or, without one, to the most up-to-date node.
async fn list(nodes: &Nodes, json: bool) -> Result<(), Failure> {
    let status = freshest(&nodes.client()?, nodes).await?;
    if json {
        return output::json(&serde_json::to_value(&status.members).map_err(Failure::failed)?);
    }
    let rows = status.members.iter().map(|member| {
        let role =
            if status.leader.as_ref() == Some(&member.name) { "leader" } else { &member.role };
        [&member.name, &member.address, role].map(escaped)
    });
    output::line(output::table(["NAME", "ADDRESS", "ROLE"], 0..0, rows).trim_fmt());
    status.waiting_for.iter().map(|reason| escaped(reason)).for_each(output::line);
    Ok(())
}

/// The leader's status or, without a leader, the one with the highest term and commit index.
async fn freshest(client: &Client<Kv>, nodes: &Nodes) -> Result<Status, Failure> {
    let answers = connect::query_statuses(client, &nodes.nodes).await;
    connect::check_instances(&answers, |status| status.superseded_by.is_some())?;
    // Reversed, so that the first node wins a tie.
    let statuses = answers.iter().rev().filter_map(|(_, answer)| answer.as_ref().ok());
    let freshest = statuses.max_by_key(|one| (one.role() == Role::Leader, one.term, one.committed));
    freshest.cloned().ok_or_else(|| match answers.last() {
        Some((node, Err(error)))
            if !(matches!(error, ReadError::Disconnected)
                || (nodes.group.is_some() && error.code() == "EGROUP")) =>
        {
            Failure::failed(format!("no node responded; {node}: {error}"))
        }
        _ => Failure::failed(nodes.unreachable_message(client)),
    })
}

#[cfg(test)]
mod tests {
    use skiff::ChangeError;

    use super::{completion::change_error, *};
    use crate::error::Exit;

    #[test]
    fn a_change_that_may_still_complete_exits_as_unknown() {
        let matches = MemberList::augment_args(clap::Command::new("t")).get_matches_from(["t"]);
        let args = <MemberList as clap::FromArgMatches>::from_arg_matches(&matches).unwrap();
        for (error, exit) in [
            (ChangeError::NotLeader { leader: None }, Exit::Failed),
            (ChangeError::Busy { bytes: 1 }, Exit::Failed),
            (ChangeError::Timeout { begun: false }, Exit::Failed),
            (ChangeError::Timeout { begun: true }, Exit::Unknown),
            (ChangeError::Disconnected, Exit::Unknown),
            (ChangeError::Stopped, Exit::Unknown),
        ] {
            assert_eq!(change_error(&args.nodes, &error).exit, exit, "{error}");
        }
    }
}
