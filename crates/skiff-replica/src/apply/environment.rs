//! Appends the [`Environment`] entries of a state machine that reads them.
//!
//! A deterministic state machine cannot ask for the date, or whether all members are upgraded. The
//! leader therefore writes both into the log: before the first command of its term, when the lowest
//! version of the members changes, and when its wall clock has drifted from the log time. It
//! also writes an entry when the cluster reaches feature level 7, and uses the second form from then
//! on.
//!
//! For example, `skiff-sqlite` runs a schema migration at the first entry that names the
//! migration's version, and derives `CURRENT_TIMESTAMP` from the latest entry and the log time.

use skiff_core::{Instant, Payload, Raft, Term, Token};

use super::{Member, records::awaits_own_record};
use crate::{
    context::Context,
    level::{ENVIRONMENT, REJECTIONS},
    local::MILLISECOND,
    requests::validation::raise_feature_level,
    sessions::Environment,
};

/// The wall clock may move this far against the log time before an entry corrects it.
const DRIFT_MAX: u128 = 1_000 * MILLISECOND as u128;

#[derive(Debug, Default)]
pub(crate) struct EnvironmentWriter {
    /// The wall clock minus the node's monotonic clock, in nanoseconds.
    wall_clock_offset: i128,
    /// The last entry that this node appended.
    written: Option<Written>,
    is_blocked: bool,
}

#[derive(Clone, Copy, Debug)]
struct Written {
    term: Term,
    machine_version: u32,
    is_second_form: bool,
    /// The wall clock minus the log time, in nanoseconds.
    origin: i128,
}

impl EnvironmentWriter {
    pub(crate) fn set_wall_clock(&mut self, now: Instant, unix_time: u64) {
        self.wall_clock_offset = i128::from(unix_time) - i128::from(now.0);
    }

    /// Whether the last [`append_if_due`](Self::append_if_due) could not append the term's first
    /// entry, because too much is uncommitted. A smaller command might still fit, but must not
    /// overtake that entry.
    pub(crate) const fn is_blocked(&self) -> bool {
        self.is_blocked
    }

    /// Appends an entry if one is due. Call it after every step, and before appending a command.
    pub(crate) fn append_if_due(&mut self, member: &mut Member, cx: &Context) {
        self.is_blocked = false;
        if !member.raft.is_leader() || member.raft.holds_proposals() {
            return;
        }
        // The entry may use the reserve, like the commands that free space, which may need the date
        // too. It fits whenever the smallest of those does, so that none overtakes it.
        if cx.space().is_full() && !cx.space().fits_in_reserve(0) {
            return;
        }
        // The entry may start a migration, which must not precede the secret. Commands wait too.
        if awaits_own_record(&mut member.raft, cx) {
            return;
        }
        // A member that is absent since an upgrade keeps the level down, and with it the form.
        for level in [REJECTIONS, ENVIRONMENT] {
            if member.raft.membership().level < level {
                raise_feature_level(level, &mut member.raft, &cx.local);
            }
        }
        let level = member.raft.membership().level;
        if level < ENVIRONMENT {
            return;
        }
        let unix_time = i128::from(cx.local.now.0) + self.wall_clock_offset;
        let current = Written {
            term: member.raft.term(),
            machine_version: lowest_machine_version(&member.raft, cx),
            is_second_form: level >= REJECTIONS,
            origin: unix_time - i128::from(member.log_time(&cx.local).0),
        };
        if self.written.is_some_and(|written| written.describes(current)) {
            return;
        }
        let environment = Environment {
            unix_time: u64::try_from(unix_time).unwrap_or(0),
            machine_version: current.machine_version,
        };
        let encoded = if current.is_second_form {
            environment.encode_second_form()
        } else {
            environment.encode()
        };
        if member.append(Token::ZERO, Payload::Session(encoded), &cx.local).is_some() {
            self.written = Some(current);
        } else {
            let is_first = self.written.is_none_or(|written| written.term != current.term);
            // If the leader is leaving, the core rejects commands too, and with the right reason.
            self.is_blocked = is_first && !member.raft.is_leaving();
        }
    }
}

impl Written {
    /// Whether this entry still gives the state machines the `current` facts.
    fn describes(self, current: Self) -> bool {
        self.term == current.term
            && self.machine_version == current.machine_version
            && self.is_second_form == current.is_second_form
            && self.origin.abs_diff(current.origin) <= DRIFT_MAX
    }
}

/// The same version that admits a command with a [required version](crate::StateMachine::required_version).
fn lowest_machine_version(raft: &Raft, cx: &Context) -> u32 {
    let members = raft.membership().nodes.iter();
    let versions = members.map(|(id, node)| cx.peers.machine_version(*id, node, &cx.local));
    // A leader that has removed itself is no member, but still applies entries.
    versions.fold(cx.local.settings.machine.version, u32::min)
}

#[cfg(test)]
mod tests {
    use skiff_core::{Config, Entry, Index, Input, Membership, Message, NodeId, Recovered};

    use super::*;
    use crate::{apply::MachineStart, testing};

    #[test]
    fn a_leader_that_is_being_replaced_lets_no_command_overtake_the_first_entry() {
        let mut membership = Membership::of([NodeId(1), NodeId(2)]);
        membership.outgoing = membership.voters.clone();
        membership.voters.remove(&NodeId(1));
        membership.level = ENVIRONMENT;
        let mut config = Config::new(NodeId(1));
        config.options.pre_vote = false;
        // The backlog has space for the term's no-op and a command of one byte.
        config.uncommitted_bytes = 2 * Entry::OVERHEAD + 1;
        let recovered = Recovered { membership, ..Recovered::default() };
        let mut raft = Raft::new(Instant(0), config, recovered).unwrap();
        let now = raft.deadline().unwrap();
        raft.step(now, Input::Timeout);
        testing::persist(&mut raft);
        let message = Message::VoteReply { granted: true };
        raft.step(now, Input::Message { from: NodeId(2), term: raft.term(), message });
        assert!(raft.is_leader());

        let cx = testing::context();
        let start = MachineStart { checkpoint: Index(0), stored: Index(0), time: None };
        let mut member = Member::new(raft, start, &cx.local);
        let mut writer = EnvironmentWriter::default();
        writer.append_if_due(&mut member, &cx);
        assert!(writer.written.is_none());
        assert!(writer.is_blocked());
    }
}
