//! The table with one row per node.

use comfy_table::{Table, presets};
use indicatif::HumanBytes;
use skiff::{NodeStanding, PeerStatus, Status};

use crate::{
    diagnosis::{Refusal, Survey},
    output::{escaped, text::HumanDuration},
};

pub(super) fn table(survey: &Survey) -> Table {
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
        "VERSION",
        "DATA",
    ]);
    for node in &survey.nodes {
        let cells = match &node.status {
            Some(status) => row(&node.address, status, survey.leader()).to_vec(),
            None => {
                let name = node.name.clone().unwrap_or_else(|| "-".to_owned());
                let state = match node.refusal {
                    Some(Refusal::Group) => "no replica",
                    Some(Refusal::OldRelease) => "old release",
                    _ => "no response",
                };
                vec![node.address.clone(), name, state.to_owned()]
            }
        };
        table.add_row(cells.iter().map(|cell| escaped(cell)));
    }
    table
}

fn row(address: &str, status: &Status, leader: Option<&Status>) -> [String; 15] {
    let connected = status.peers.iter().filter(|peer| peer.connected).count();
    let state = match status.standing() {
        NodeStanding::Member if status.voter => status.state.clone(),
        NodeStanding::Member if status.voters > 0 => format!("{} (learner)", status.state),
        NodeStanding::Member => status.state.clone(),
        _ => format!("{} ({})", status.state, status.standing),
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
        status.version.clone().unwrap_or_else(unknown),
        status.data_bytes.map_or_else(unknown, |bytes| HumanBytes(bytes).to_string()),
    ]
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

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn status(value: &serde_json::Value) -> Status {
        serde_json::from_value(value.clone()).unwrap()
    }

    #[test]
    fn status_table_omits_unknown_replication_lag() {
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
}
