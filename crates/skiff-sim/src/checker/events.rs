//! The last event of each kind agrees with the node's status, so a program that follows only the
//! events has the right picture. [`stalls`](super::stalls) checks the events of a stall.
//!
//! The kinds are the role, the leader, each peer, a wait and a full disk.

use std::collections::BTreeSet;

use skiff_replica::{Event, Replica, Standing, State, core::NodeId};

use crate::failure::{Verdict, must};

/// A status is costly, so only one turn in this many is checked. A missing event has a lasting effect.
const TURN_INTERVAL: u64 = 16;

/// What the events of one process have reported.
#[derive(Debug, Default)]
pub(crate) struct Events {
    turns: u64,
    state: Option<State>,
    leader: Option<String>,
    connected: BTreeSet<NodeId>,
    is_waiting: bool,
    is_disk_full: bool,
}

impl Events {
    pub(crate) fn record(&mut self, event: &Event) {
        match event {
            Event::State(state) => self.state = Some(*state),
            Event::LeaderChanged { leader, .. } => {
                self.leader = leader.as_ref().map(|leader| leader.name.clone());
            }
            Event::PeerConnected(peer) => self.connected.extend(peer.node),
            Event::PeerDisconnected { peer, .. } => {
                self.connected.retain(|node| Some(*node) != peer.node);
            }
            Event::Waiting(waits) => self.is_waiting = !waits.is_empty(),
            Event::Full { .. } | Event::WriteRefused { .. } => self.is_disk_full = true,
            Event::RoomAgain => self.is_disk_full = false,
            _ => {}
        }
    }

    /// Checks a replica after a turn, when it has no job left.
    pub(crate) fn observe(&mut self, replica: &Replica) -> Verdict {
        self.turns += 1;
        // An exit has few turns, so all of them are checked.
        let has_lost_core = replica.raft().is_none() && self.leader.is_some();
        if !self.turns.is_multiple_of(TURN_INTERVAL) && !has_lost_core {
            return Ok(());
        }
        let status = replica.status();
        let leader = status.leader.map(|leader| leader.name);
        must(self.leader == leader, || {
            format!("the leader is {leader:?}, but the last event named {:?}", self.leader)
        })?;
        // A removed node reports its role only once it has stored the removal.
        let state = self.state.unwrap_or(State::Idle);
        must(state == status.state || status.standing == Standing::Removed, || {
            format!("the role is {:?}, but the last event named {state:?}", status.state)
        })?;
        for peer in &status.peers {
            let Some(node) = peer.node.filter(|_| peer.connected) else { continue };
            must(self.connected.contains(&node), || format!("{node} connected without an event"))?;
        }
        for node in &self.connected {
            let is_connected = status.peers.iter().any(|it| it.node == Some(*node) && it.connected);
            must(is_connected, || format!("{node} disconnected without an event"))?;
        }
        // The status shows these two at once, whereas an event reports only a lasting cause.
        must(!self.is_waiting || !status.waiting_for.is_empty(), || {
            "the node's wait ended without an event".to_owned()
        })?;
        must(!self.is_disk_full || replica.status().writes_refused.is_some(), || {
            "the disk has free space again without an event".to_owned()
        })
    }
}
