//! Translates the library's events into jobs for JavaScript.

use serde_json::{Value, json};
use skiff::{Event, Node, Waiting, core::NodeId, storage::Gap};

use super::{job::Job, machine::Machine, mirror::Mirror, profile::Profile, values::hex};

/// The jobs for an event. The membership in `mirror` must be current.
pub(crate) fn jobs<P: Profile>(
    event: Event,
    node: &Node<Machine<P>>,
    mirror: &Mirror,
) -> impl Iterator<Item = Job> {
    let notice = notice(&event, mirror).map(|(event, details)| Job::Notify { event, details });
    reaction(event, node.term()).into_iter().chain(notice)
}

/// The job for an event that changes the JavaScript node, or has positional arguments.
fn reaction(event: Event, term: u64) -> Option<Job> {
    let tell = |event, values| Some(Job::Tell { event, values });
    match event {
        Event::State(state) => Some(Job::Enter { state: state.as_str(), term }),
        Event::Detached { reason, .. } => Some(Job::Alert { code: "ESTORE", message: reason }),
        Event::InstanceConflict { description, .. } => {
            Some(Job::Alert { code: "ECONFLICT", message: description })
        }
        Event::MachineStalled { applied, .. } => Some(Job::Warn {
            code: "ESTALLED",
            message: format!(
                "the state machine made no progress after index {applied} for options.stallTimeout: \
                 the event loop was blocked, or a promise from options.apply has not settled"
            ),
        }),
        Event::TimerFailed { reason, .. } => Some(Job::Alert {
            code: "ETIMER",
            message: format!("the timer cannot fire as requested: {reason}"),
        }),
        Event::Error(_) => Some(Job::Halted),
        Event::ReplicasDiffer(comparison) => Some(Job::Diverged { comparison }),
        Event::ElectionTimeout => Some(Job::ElectionTimeout),
        Event::LeaderChanged { leader, term } => {
            Some(Job::Follow { leader: leader.map(|leader| leader.name), term: term.0 })
        }
        Event::Waiting(waiting) => Some(Job::Waiting {
            reasons: waiting.iter().map(ToString::to_string).collect(),
            routine: waiting.iter().all(is_routine),
        }),
        Event::PeerConnected(peer) => tell("connected", vec![peer.name?]),
        Event::PeerDisconnected { peer, reason } => tell("disconnected", vec![peer.name?, reason]),
        Event::PeerRefused { address, reason } => {
            tell("refused", vec![address, reason.to_string()])
        }
        Event::MemberJoined { name, address, .. } => tell("joined", vec![name, address]),
        Event::MemberLeft { name, .. } => tell("left", vec![name]),
        _ => None,
    }
}

/// Whether a healthy start passes through this condition.
fn is_routine(waiting: &Waiting) -> bool {
    match waiting {
        Waiting::OwnList
        | Waiting::Address { .. }
        | Waiting::PeerList { .. }
        | Waiting::PeerWaits { .. }
        | Waiting::Founder { .. }
        | Waiting::Founding => true,
        Waiting::Admission { reason, .. } => reason.is_empty(),
        _ => false,
    }
}

/// The name and the only argument of an informational event; see `Node.Events` in `index.d.ts`.
fn notice(event: &Event, mirror: &Mirror) -> Option<(&'static str, Value)> {
    let member = |node: &NodeId| mirror.name_of(*node);
    let gap = |Gap { first, last, path, reason, .. }: &Gap| {
        let file = path.to_string_lossy();
        json!({ "from": first.0, "through": last.index.0, "file": file, "reason": reason })
    };
    Some(match event {
        Event::Formed { instance, members, .. } => {
            ("bootstrapped", json!({ "instance": hex(instance.0), "members": members }))
        }
        Event::MachineReplaced { instance } => {
            ("state replaced", json!({ "instance": hex(instance.0) }))
        }
        Event::AdmissionWaits { name, address, reason, .. } => {
            ("admission pending", json!({ "member": name, "address": address, "reason": reason }))
        }
        Event::MemberPromoted { name, .. } => ("promoted", json!({ "member": name })),
        Event::MemberDemoted { name, .. } => ("demoted", json!({ "member": name })),
        Event::MemberMoved { name, address, .. } => {
            ("moved", json!({ "member": name, "address": address }))
        }
        Event::TransferStarted { to } => ("transfer started", json!({ "member": to.name })),
        Event::TransferDone { to } => ("transfer done", json!({ "member": to.name })),
        Event::TransferAborted { to, why } => {
            ("transfer aborted", json!({ "member": to.name, "reason": why.to_string() }))
        }
        Event::Reverted { node, matched, last } => (
            "entries lost",
            json!({ "member": member(node), "matched": matched.0, "last": last.0 }),
        ),
        Event::NeedsSnapshot { node, next } => {
            ("snapshot needed", json!({ "member": member(node), "next": next.0 }))
        }
        Event::SnapshotStarted { position } => {
            ("snapshot started", json!({ "index": position.index.0 }))
        }
        Event::SnapshotTaken { position, size } => {
            ("snapshot taken", json!({ "index": position.index.0, "size": size }))
        }
        Event::SnapshotSending { node, position } => {
            ("snapshot sending", json!({ "member": member(node), "index": position.index.0 }))
        }
        Event::SnapshotSent { node, position } => {
            ("snapshot sent", json!({ "member": member(node), "index": position.index.0 }))
        }
        Event::SnapshotReceiving { from, position, size } => (
            "snapshot receiving",
            json!({ "member": member(from), "index": position.index.0, "size": size }),
        ),
        Event::SnapshotInstalled { position } => {
            ("snapshot installed", json!({ "index": position.index.0 }))
        }
        Event::SnapshotAborted { position, reason } => {
            ("snapshot aborted", json!({ "index": position.index.0, "reason": reason }))
        }
        Event::LogCompacted { base } => ("log compacted", json!({ "index": base.index.0 })),
        Event::SlowDisk { .. } => ("slow disk", json!({})),
        Event::SlowMachine { applied, given } => {
            ("slow machine", json!({ "applied": applied.0, "pending": given.0 }))
        }
        Event::MachineStalled { applied, .. } => {
            ("machine stalled", json!({ "applied": applied.0 }))
        }
        Event::MachineResumed => ("machine resumed", json!({})),
        Event::Full { reason } => ("disk full", json!({ "reason": reason })),
        Event::WriteRefused { reason, .. } => ("write refused", json!({ "reason": reason })),
        Event::RoomAgain => ("disk available", json!({})),
        Event::LoadFailed { from } => ("load failed", json!({ "index": from.0 })),
        Event::Hole(hole) => ("log corrupt", gap(hole)),
        Event::HoleStays(hole) => ("log unrepairable", gap(hole)),
        Event::Mended => ("log repaired", json!({})),
        Event::MendRefused { reason } => ("repair refused", json!({ "reason": reason })),
        Event::BeganAnew { node, .. } => ("rejoined", json!({ "node": hex(node.0) })),
        Event::Remark(message) => ("notice", json!({ "message": message })),
        Event::Lagged(missed) => ("lagged", json!({ "missed": missed })),
        _ => return None,
    })
}
