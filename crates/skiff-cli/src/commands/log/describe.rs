//! Formats log contents for display.

use bytes::Bytes;
use serde_json::{Value, json};
use skiff::{
    Encoded, Index,
    core::Payload,
    internal::SessionEntry,
    storage::{Gap, Identity},
};
use skiff_kv::Command;

/// Summarises a payload. Commands are decoded as key-value commands where possible.
pub(super) fn content(payload: &Payload) -> String {
    match payload {
        Payload::Noop => "no-op".to_owned(),
        Payload::Membership(membership) => {
            let voters: Vec<String> = membership.voters.iter().map(ToString::to_string).collect();
            format!("members {}", voters.join(", "))
        }
        Payload::Secret(_) => "no-op with a secret".to_owned(),
        Payload::Digest => "state comparison".to_owned(),
        Payload::Command(bytes) => command(bytes),
        Payload::Session(bytes) => match SessionEntry::decode(bytes) {
            Ok(SessionEntry::Begin { .. }) => "begin session".to_owned(),
            Ok(SessionEntry::Command { session, number, command: bytes }) => {
                format!("{}, command {number} of session {}", command(&bytes), session.0)
            }
            Ok(SessionEntry::End { session }) => format!("end session {}", session.0),
            Ok(SessionEntry::Single { command: bytes, .. }) => {
                format!("{}, in a single-command session", command(&bytes))
            }
            Ok(SessionEntry::Keyed { command: bytes, .. }) => {
                format!("{}, with a key", command(&bytes))
            }
            Err(_) if skiff::internal::Environment::decode(bytes).is_some() => {
                "wall clock and members' version".to_owned()
            }
            Err(_) if bytes == skiff::internal::RESTART_REJECTIONS => {
                "start comparing rejections".to_owned()
            }
            Err(_) => match skiff::internal::HoldChange::decode(bytes) {
                Some(change) => format!("change feed hold {:?}", change.name()),
                None => format!("undecodable session entry, {} bytes", bytes.len()),
            },
        },
        Payload::Unknown { kind, body } => format!("unknown kind {kind}, {} bytes", body.len()),
    }
}

fn command(bytes: &Bytes) -> String {
    match Command::decode(bytes) {
        Ok(Command::Put { key, value }) => format!("put {key:?}, {} bytes", value.len()),
        Ok(Command::Delete { key }) => format!("delete {key:?}"),
        Ok(Command::CompareAndSet { key, .. }) => format!("compare and set {key:?}"),
        _ => format!("command, {} bytes", bytes.len()),
    }
}

/// "entry 3", or "entries 3 to 5".
pub(super) fn entries(first: Index, last: Index) -> String {
    if first == last { format!("entry {first}") } else { format!("entries {first} to {last}") }
}

/// Describes a gap: the lost entries, their location, and the evidence that they were durable.
pub(super) fn gap(gap: &Gap) -> String {
    let path = gap.path.display();
    let offset = gap.offset;
    let reason = &gap.reason;
    let are = if gap.first == gap.last.index { "is" } else { "are" };
    let entries = entries(gap.first, gap.last.index);
    format!("{entries} {are} corrupt: {path} at byte {offset}: {reason}")
}

pub(super) fn standing(identity: &Identity) -> String {
    format!("{:?}", identity.standing).to_lowercase()
}

pub(super) fn gap_json(gap: &Gap) -> Value {
    json!({
        "first": gap.first.0, "last": gap.last.index.0, "last_term": gap.last.term.0,
        "path": gap.path.display().to_string(), "offset": gap.offset, "reason": gap.reason,
    })
}
