//! `skiff status`: a table of the nodes' statuses.

use std::fmt;

use clap::Args;
use comfy_table::{Table, presets};
use indicatif::HumanBytes;
use serde_json::json;
use skiff::{PeerStatus, ReadError, Status};

use crate::{
    connect::{Nodes, StatusReply, check_instances, query_statuses},
    error::Failure,
    output,
};

#[derive(Args, Debug)]
#[command(after_help = "\
Exit code 1 if no node responds, or if two instances of the cluster are running.

Example:
  skiff status --nodes 127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003")]
pub(crate) struct StatusArgs {
    #[command(flatten)]
    nodes: Nodes,
    /// Print each node's full status as a JSON object
    #[arg(long)]
    json: bool,
}

pub(crate) async fn run(args: StatusArgs) -> Result<(), Failure> {
    let client = args.nodes.client()?;
    let replies = query_statuses(&client, &args.nodes.nodes).await;
    if args.json {
        for (address, reply) in &replies {
            output::json(&match reply {
                Ok(status) => json!({ "address": address, "status": status }),
                Err(error) => json!({ "address": address, "error": error.to_string() }),
            })?;
        }
    } else {
        output::line(table(&replies).trim_fmt());
        remarks(&replies).iter().for_each(output::line);
    }
    if replies.iter().all(|(_, reply)| reply.is_err()) {
        return Err(Failure::failed(args.nodes.unreachable_message()));
    }
    check_instances(&replies)
}

fn table(replies: &[StatusReply]) -> Table {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_header([
        "ADDRESS",
        "ID",
        "STATE",
        "TERM",
        "LEADER",
        "LOG",
        "COMMITTED",
        "APPLIED",
        "SNAPSHOT",
        "LAG",
        "LAST CONTACT",
        "DISK FREE",
        "CONNECTED",
    ]);
    let leader = leader(replies);
    for (address, reply) in replies {
        match reply {
            Ok(status) => table.add_row(row(address, status, leader)),
            Err(_) => table.add_row([address.as_str(), "-", "no response"]),
        };
    }
    table
}

fn row(address: &str, status: &Status, leader: Option<&Status>) -> [String; 13] {
    let connected = status.peers.iter().filter(|peer| peer.connected).count();
    let state = match &*status.standing {
        "member" if status.voter => status.state.clone(),
        "member" if status.voters > 0 => format!("{} (learner)", status.state),
        "member" => status.state.clone(),
        standing => format!("{} ({standing})", status.state),
    };
    let peer = leader.and_then(|leader| peer_status(leader, status));
    let unknown = || "-".to_owned();
    let last_contact = peer.and_then(|peer| peer.last_contact_ms);
    [
        address.to_owned(),
        status.id.clone(),
        state,
        status.term.to_string(),
        status.leader.clone().unwrap_or_else(unknown),
        if status.last == 0 { unknown() } else { format!("{}..{}", status.first, status.last) },
        status.committed.to_string(),
        status.applied.to_string(),
        status.snapshot.to_string(),
        lag(status, leader).unwrap_or_else(unknown),
        last_contact.map_or_else(unknown, |ms| format!("{} ago", HumanDuration(ms))),
        status.disk_free_bytes.map_or_else(unknown, |bytes| HumanBytes(bytes).to_string()),
        format!("{connected}/{}", status.peers.len()),
    ]
}

/// The leader with the highest term. A deposed leader may still report itself as leader.
fn leader(replies: &[StatusReply]) -> Option<&Status> {
    let all = replies.iter().filter_map(|(_, reply)| reply.as_ref().ok());
    all.filter(|status| status.state == "leader").max_by_key(|status| status.term)
}

/// The leader's view of the node with this status.
fn peer_status<'a>(leader: &'a Status, status: &Status) -> Option<&'a PeerStatus> {
    leader.peers.iter().find(|peer| peer.id.as_deref() == Some(&*status.id))
}

/// Replication lag as the leader sees it: entries, an upper bound on bytes, and time.
fn lag(status: &Status, leader: Option<&Status>) -> Option<String> {
    let leader = leader?;
    if leader.id == status.id {
        return Some("0".to_owned());
    }
    let peer = peer_status(leader, status)?;
    let entries = peer.trails_by?;
    if entries == 0 {
        return Some("0".to_owned());
    }
    let bytes = peer.trails_by_bytes.map(|bytes| HumanBytes(bytes).to_string());
    let time = peer.trails_by_ms.map(|ms| HumanDuration(ms).to_string());
    let details: Vec<String> = bytes.into_iter().chain(time).collect();
    let details =
        if details.is_empty() { String::new() } else { format!(" ({})", details.join(", ")) };
    Some(format!("{entries}{details}"))
}

/// Displays milliseconds in a suitable unit.
struct HumanDuration(u64);

impl fmt::Display for HumanDuration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            ms @ ..1_000 => write!(f, "{ms} ms"),
            ms @ 1_000..60_000 => write!(f, "{}.{} s", ms / 1_000, ms % 1_000 / 100),
            ms @ 60_000..3_600_000 => write!(f, "{} min", ms / 60_000),
            ms => write!(f, "{} h", ms / 3_600_000),
        }
    }
}

/// The lines that are printed below the table.
fn remarks(replies: &[StatusReply]) -> Vec<String> {
    let mut remarks = Vec::new();
    if let Some(leader) = leader(replies) {
        let tolerates = leader.tolerates.unwrap_or(0);
        remarks.push(format!(
            "`{}` leads {} voter{}; the cluster tolerates {tolerates} more failure{}",
            leader.id,
            leader.voters,
            if leader.voters == 1 { "" } else { "s" },
            if tolerates == 1 { "" } else { "s" }
        ));
    } else if replies.iter().any(|(_, reply)| reply.is_ok()) {
        remarks.push("no leader among these nodes: writes are unavailable".to_owned());
    }
    let mut all = replies.iter().filter_map(|(_, reply)| reply.as_ref().ok());
    if let Some((index, ms)) = all.find_map(|status| Some((status.equal?, status.equal_ms?))) {
        let ago = HumanDuration(ms);
        remarks.push(format!("a majority had equal state at index {index}, checked {ago} ago"));
    }
    for (address, reply) in replies {
        match reply {
            Ok(status) => {
                let waits = status.waiting_for.iter();
                remarks.extend(waits.map(|reason| format!("`{}` is waiting: {reason}", status.id)));
                let refused = status.writes_refused.iter();
                remarks.extend(refused.map(|why| format!("`{}` refuses writes: {why}", status.id)));
                remarks.extend(status.stalled_ms.map(|ms| {
                    let (id, time) = (&status.id, HumanDuration(ms));
                    format!("the state machine of `{id}` has made no progress for {time}")
                }));
                if status.replaying && status.standing == "member" {
                    remarks
                        .push(format!("`{}` has not replayed its log since it started", status.id));
                }
            }
            // The client has retried until the timeout.
            Err(ReadError::Disconnected) => remarks.push(format!("{address}: no response")),
            Err(error) => remarks.push(format!("{address}: {error}")),
        }
    }
    remarks
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(value: &serde_json::Value) -> Status {
        serde_json::from_value(value.clone()).unwrap()
    }

    #[test]
    fn what_is_not_known_is_left_out_of_the_table() {
        let leader = |peer: serde_json::Value| {
            status(&json!({ "id": "a", "state": "leader", "peers": [peer] }))
        };
        let b = status(&json!({ "id": "b" }));
        let lag_of = |peer| lag(&b, Some(&leader(peer)));
        let all =
            json!({ "id": "b", "trails_by": 7, "trails_by_bytes": 4096, "trails_by_ms": 1500 });
        assert_eq!(lag_of(all).as_deref(), Some("7 (4.00 KiB, 1.5 s)"));
        assert_eq!(lag_of(json!({ "id": "b", "trails_by": 7 })).as_deref(), Some("7"));
        assert_eq!(lag_of(json!({ "id": "b", "trails_by": 0 })).as_deref(), Some("0"));
        assert_eq!(lag_of(json!({ "id": "b" })), None);
        assert_eq!(lag_of(json!({ "id": "c", "trails_by": 7 })), None);
        assert_eq!(lag(&b, None), None);
        assert_eq!(lag(&b, Some(&b)).as_deref(), Some("0"), "a leader has no lag");
    }

    #[test]
    fn spans_are_told_as_people_say_them() {
        let formatted = [0, 999, 1_000, 59_999, 60_000, 3_599_999, 7_200_000]
            .map(|ms| HumanDuration(ms).to_string());
        assert_eq!(formatted, ["0 ms", "999 ms", "1.0 s", "59.9 s", "1 min", "59 min", "2 h"]);
    }
}
