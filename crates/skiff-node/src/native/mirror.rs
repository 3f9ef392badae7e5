//! Keeps JavaScript's copy of the term, the membership, the replay and the conditions current. They
//! can change without an event.

use serde_json::json;
use skiff::{MemberRole, MemberStatus, NodeStanding, Status, core::NodeId};

use super::{job::Job, link::Link, values::hex};

/// What was last sent to JavaScript.
#[derive(Default)]
pub(crate) struct Mirror {
    term: u64,
    members: Vec<MemberStatus>,
    removed: bool,
    is_superseded: bool,
    replay_end: Option<u64>,
    /// Only the codes count, because the text of a condition has values that keep changing.
    conditions: Vec<String>,
}

impl Mirror {
    pub(crate) fn update(&mut self, link: &Link, status: &Status) {
        self.update_members(link, status);
        if status.replay_end != self.replay_end {
            self.replay_end = status.replay_end;
            link.put(Job::Replay { end: status.replay_end });
        }
    }

    pub(crate) fn update_conditions(&mut self, link: &Link, status: &Status) {
        let has_ended = |code: &mut String| status.conditions.iter().all(|it| it.code != *code);
        for code in self.conditions.extract_if(.., has_ended) {
            link.put(Job::Notify { event: "condition cleared", details: json!({ "code": code }) });
        }
        for condition in &status.conditions {
            if !self.conditions.contains(&condition.code) {
                self.conditions.push(condition.code.clone());
                link.put(Job::Condition { condition: condition.clone() });
            }
        }
    }

    fn update_members(&mut self, link: &Link, status: &Status) {
        if status.members != self.members {
            self.members.clone_from(&status.members);
            let own = status.members.iter().find(|member| member.node == status.node);
            let is_learner = own
                .is_none_or(|own| matches!(own.role(), MemberRole::Learner | MemberRole::Joining));
            link.put(Job::Members { members: status.members.clone(), is_learner });
        }
        if status.standing() == NodeStanding::Removed && !self.removed {
            self.removed = true;
            link.put(Job::Removed);
        }
        if let Some(instance) = &status.superseded_by
            && !self.is_superseded
        {
            self.is_superseded = true;
            link.put(Job::Superseded { instance: instance.clone() });
        }
    }

    /// The member's name, or its node ID if it is not in the known membership.
    pub(crate) fn name_of(&self, node: NodeId) -> String {
        let id = hex(node.0);
        let member = self.members.iter().find(|member| member.node == id);
        member.map_or(id, |member| member.name.clone())
    }

    /// Call only when no event is queued: a candidate's new term must follow its `state` event.
    pub(crate) fn update_term(&mut self, link: &Link, term: u64) {
        if term > self.term {
            self.term = term;
            link.put(Job::Advance { term });
        }
    }
}
