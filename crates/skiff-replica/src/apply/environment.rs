//! Appends the [`Environment`] entries of a state machine that reads them.
//!
//! A deterministic state machine cannot ask for the date, or whether all members are upgraded. The
//! leader therefore writes both into the log: before the first command of its term, when the lowest
//! version of the members changes, and when its wall clock has drifted from the log time.
//!
//! For example, `skiff-sqlite` runs a schema migration at the first entry that names the
//! migration's version, and derives `CURRENT_TIMESTAMP` from the latest entry and the log time.

use skiff_core::{Entry, Instant, Payload, Raft, Term, Token};

use super::Member;
use crate::{
    context::Context, local::MILLISECOND, requests::validation::raise_feature_level,
    sessions::Environment, settings::ENVIRONMENT,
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
    /// The wall clock minus the log time, in nanoseconds.
    origin: i128,
}

impl EnvironmentWriter {
    pub(crate) fn set_wall_clock(&mut self, now: Instant, unix_time: u64) {
        self.wall_clock_offset = i128::from(unix_time) - i128::from(now.0);
    }

    /// Whether the last [`run`](Self::run) could not append the term's first entry, because too much
    /// is uncommitted. A smaller command might still fit, but must not overtake that entry.
    pub(crate) const fn is_blocked(&self) -> bool {
        self.is_blocked
    }

    /// Appends an entry if one is due. Call it after every step, and before appending a command.
    pub(crate) fn run(&mut self, member: &mut Member, cx: &Context) {
        self.is_blocked = false;
        if !member.raft.is_leader() || member.raft.holds_proposals() {
            return;
        }
        let unix_time = i128::from(cx.local.now.0) + self.wall_clock_offset;
        let current = Written {
            term: member.raft.term(),
            machine_version: lowest_machine_version(&member.raft, cx),
            origin: unix_time - i128::from(member.log_time(&cx.local).0),
        };
        if self.written.is_some_and(|written| written.describes(current)) {
            return;
        }
        // It may use the reserve, like the commands that free space, which may need the date too.
        if cx.space().is_full() && !cx.space().reserve_holds(Entry::OVERHEAD) {
            return;
        }
        // An older release would stop at the entry.
        if member.raft.membership().level < ENVIRONMENT {
            raise_feature_level(ENVIRONMENT, &mut member.raft, &cx.local);
        }
        if member.raft.membership().level < ENVIRONMENT {
            return;
        }
        let environment = Environment {
            unix_time: u64::try_from(unix_time).unwrap_or(0),
            machine_version: current.machine_version,
        };
        if member.append(Token::ZERO, Payload::Session(environment.encode()), &cx.local).is_some() {
            self.written = Some(current);
        } else {
            // The core refuses all proposals of a leader that is removing itself.
            let is_voter = member.raft.membership().voters.contains(&member.raft.id());
            let is_first = self.written.is_none_or(|written| written.term != current.term);
            self.is_blocked = is_voter && is_first;
        }
    }
}

impl Written {
    /// Whether this entry still gives the state machines the `current` facts.
    fn describes(self, current: Self) -> bool {
        self.term == current.term
            && self.machine_version == current.machine_version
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
