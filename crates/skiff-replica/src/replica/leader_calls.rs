//! Takes a member's request to the application on the leader, without the log.
//!
//! Some state is too short-lived for the log, such as the last renewal of an etcd lease, and lives in
//! the leader's memory. A *call* reaches that state after a quorum has confirmed the leadership, as
//! for a linearizable read. It waits for no disk and no state machine, so neither a stall nor a
//! backlog delays it.
//!
//! A call is never deferred or repeated. Its caller does that.

use bytes::Bytes;
use skiff_core::Token;

use super::Replica;
use crate::{error::Refused, job::Job, requests::Stage, types::is_remote};

impl Replica {
    /// Starts to confirm this leader's leadership, or sends a local call to the leader.
    pub(super) fn call_leader(&mut self, token: Token, call: Bytes) {
        let now = self.cx.local.now;
        if let Some(member) = self.phase.member().filter(|member| member.raft.is_leader()) {
            self.cx.requests.advance(token, Stage::Confirming(call));
            return member.raft.confirm_leadership(now, token);
        }
        let leader = self.raft().and_then(|raft| raft.leader()).filter(|_| !is_remote(token));
        match leader.and_then(|leader| self.link_to_leader(leader)) {
            Some(link) => {
                let request = self.cx.requests.forward_call(token, link, call, now);
                self.cx.send(link, request);
            }
            None => self.cx.refuse(token, Refused::NotLeader { leader: None }),
        }
    }

    /// The job for a call whose leadership the core has just confirmed.
    pub(super) fn call_confirmed(&mut self, token: Token, call: Bytes) -> Option<Job> {
        // A node that has stepped down since may already be in the next term.
        let Some(raft) = self.raft().filter(|raft| raft.is_leader()) else {
            self.cx.refuse(token, Refused::NotLeader { leader: None });
            return None;
        };
        let term = raft.term();
        self.cx.requests.advance(token, Stage::Responding);
        Some(Job::LeaderCall { token, term, call })
    }
}
