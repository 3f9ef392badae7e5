//! `skiff status`: the statuses of all members, found from any one.
//!
//! The table has the nodes in `--nodes` first, then the other members by name. A given address has
//! `--timeout` to respond, but a discovered or disconnected member only 1 s, or 3 s if no
//! connection to it has failed. The command fails if no given address responds, if its addresses
//! lead to two instances, or if a node with a conflict is not ready.
//!
//! Below the table are the fault tolerance, conditions, connection errors, read lease and
//! priorities. Control characters are escaped. With TLS, the output adds the trusted CAs, rejected
//! reloads, plaintext connections, and each node's mode, certificate and number of revocations.
//! `--links` lists the members first, and a plaintext client that has just left with a count of 0
//! connections.

mod priorities;
mod remarks;
mod table;
mod tls;

use clap::Args;
use serde_json::json;
use skiff::ReadError;

pub(crate) use self::priorities::preferred_over;
use crate::{
    connect::{Nodes, StatusReply, check_instances, is_contested, query_statuses},
    diagnosis::{Refusal, Survey, SurveyedNode, probe_failures, survey},
    error::Failure,
    output::{self, escaped},
};

#[derive(Args, Debug)]
#[command(after_help = "\
Finds all members from any one. Exit code 1 if no node responds, or if clients may reach two instances
of the cluster. To check the cluster's health, use `skiff doctor`.

Example:
  skiff status --nodes 127.0.0.1:7001")]
pub(crate) struct StatusArgs {
    #[command(flatten)]
    nodes: Nodes,
    /// Print the full status at each address in --nodes as a JSON object
    #[arg(long)]
    json: bool,
    /// With --json, also print the other members
    #[arg(long, requires = "json")]
    all: bool,
    /// Also list each node's connections, with the issuer and expiry of their certificates
    #[arg(long, conflicts_with = "json")]
    links: bool,
}

pub(crate) async fn run(mut args: StatusArgs) -> Result<(), Failure> {
    let client = args.nodes.client()?;
    let replies = if args.json && !args.all {
        let replies = query_statuses(&client, &args.nodes.nodes).await;
        let causes = client.connection_errors();
        for (address, reply) in &replies {
            output::json(&match reply {
                Ok(status) => json!({ "address": address, "status": status }),
                Err(error) => {
                    // These two errors show only that the node did not respond, but not why.
                    let is_vague = matches!(error, ReadError::Timeout | ReadError::Disconnected);
                    let text = match causes.iter().find(|cause| cause.address == *address) {
                        Some(cause) if is_vague => format!("cannot connect: {}", cause.reason),
                        _ => error.to_string(),
                    };
                    json!({ "address": address, "error": text })
                }
            })?;
        }
        replies
    } else {
        let mut survey = survey(&client, &args.nodes.nodes).await;
        probe_failures(&mut args.nodes, &mut survey).await?;
        if args.json {
            let discovered = survey.nodes.iter().filter(|node| node.discovered);
            survey.given.iter().chain(discovered).try_for_each(print_json)?;
        } else {
            print(&survey, args.links);
        }
        if survey.given.iter().all(|node| node.refusal == Some(Refusal::Group)) {
            if !survey.failed_replicas.is_empty() {
                return Err(Failure::failed(
                    "the group has failed; see `skiff hosts` for the remedy",
                ));
            }
            return Err(Failure::failed(
                "give --group a group that these hosts run, or omit it for standalone nodes; \
                 `skiff hosts --json` lists the groups",
            ));
        }
        if survey.given.iter().all(|node| node.refusal == Some(Refusal::OldRelease)) {
            return Err(Failure::failed(
                "the nodes run a release before 0.1.3; query them with that release's program",
            ));
        }
        let reply =
            |node: SurveyedNode| -> Option<StatusReply> { Some((node.address, Ok(node.status?))) };
        survey.given.into_iter().filter_map(reply).collect()
    };
    if replies.iter().all(|(_, reply)| reply.is_err()) {
        return Err(Failure::failed(args.nodes.unreachable_message(&client)));
    }
    check_instances(&replies, is_contested)
}

fn print_json(node: &SurveyedNode) -> Result<(), Failure> {
    let SurveyedNode { address, discovered, name, error, .. } = node;
    output::json(&match &node.status {
        Some(status) => json!({ "address": address, "discovered": discovered, "status": status }),
        None => json!({ "address": address, "discovered": discovered, "id": name, "error": error }),
    })
}

fn print(survey: &Survey, links: bool) {
    output::line(table::table(survey).trim_fmt());
    let lines = remarks::remarks(survey).into_iter().chain(tls::remarks(survey));
    lines.for_each(|line| output::line(escaped(&line)));
    let has_tls = survey.statuses().any(|status| status.tls.is_some());
    if has_tls {
        output::line(format_args!("\n{}", tls::nodes(survey).trim_fmt()));
    }
    match (links, has_tls) {
        (true, true) => output::line(format_args!("\n{}", tls::links(survey).trim_fmt())),
        (true, false) => output::line("no node uses TLS: all connections are plaintext"),
        (false, _) => {}
    }
}
