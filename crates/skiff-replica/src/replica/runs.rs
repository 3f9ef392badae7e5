//! Appends a batch of local commands with one check of all that they have in common.
//!
//! # The problem
//!
//! `routing` takes one request at a time. For each command it checks the role, the members'
//! versions, the free space and the quota, and then steps the core. A busy leader receives many
//! commands at once, and those checks give nearly always the same result for all of them.
//!
//! # The design
//!
//! The driver passes all waiting commands together, as a *run* with consecutive tokens. A leader
//! checks the run as a whole, and the core appends it in one step.
//!
//! This is only a fast path, and it is all or nothing. A run is appended only if `routing` would
//! append each of its commands at once. Otherwise each command goes through `routing`, which alone
//! defers, forwards and refuses commands. The checks here may therefore be stricter than those in
//! `routing`, but never weaker: a new reason to refuse or delay a command must be added to both.
//!
//! # An example
//!
//! A leader whose log ends at index 20 receives three commands with the tokens 7 to 9. It appends
//! them as entries 21 to 23, and opens the three requests as already appended.
//!
//! Suppose instead that command 8 is too large. The fast path then appends nothing. `routing`
//! appends command 7 as entry 21, refuses command 8, and appends command 9 as entry 22.

use skiff_core::{Entry, Instant, Position, Token};

use super::{Replica, phase::Phase};
use crate::{
    apply::records,
    input::{CommandMode, LocalCommand},
    overload::Ahead,
    requests::validation,
};

impl Replica {
    /// Like one [`request`](Self::request) for each of `commands`, with the tokens from `first` on,
    /// but much faster on a leader. Leaves `commands` empty. Returns `true` if they were appended
    /// together, so that none [can be cancelled](Self::can_cancel).
    pub fn request_run(
        &mut self,
        now: Instant,
        first: Token,
        commands: &mut Vec<LocalCommand>,
    ) -> bool {
        self.set_now(now);
        // The entry with the leader's wall clock must precede the first command of a term.
        self.write_environment();
        if self.append_run(first, commands).is_some() {
            commands.clear();
            self.finish_step();
            return true;
        }
        for (token, LocalCommand { command, mode, deadline }) in (first.0..).zip(commands.drain(..))
        {
            self.request(now, Token(token), mode.request(command), deadline);
        }
        false
    }

    /// Moves the commands' bytes into the log, and opens their requests. Returns `None`, with
    /// `commands` unchanged, if any of them must be routed.
    fn append_run(&mut self, first: Token, commands: &mut [LocalCommand]) -> Option<()> {
        let (Phase::Member(member), None, cx) = (&mut self.phase, self.shutdown, &mut self.cx)
        else {
            return None;
        };
        let raft = &member.raft;
        let local = &cx.local;
        // An ordered command must not overtake an earlier one that is deferred or was forwarded.
        let is_ordered = |one: &LocalCommand| one.mode == CommandMode::Ordered;
        if !raft.is_leader()
            || self.environment.is_blocked()
            || records::is_leader_misrecorded(raft, local)
            || self.pause.is_recent()
            || cx.peers.rival(local.now).is_some()
            || (cx.requests.is_order_blocked(first, None) && commands.iter().any(is_ordered))
        {
            return None;
        }
        let size = validation::check_run(commands, raft, &cx.peers, local)?;
        // The reported usage covers only applied entries, so the others count with their size in
        // the log. A new leader does not know its usage until it has applied the earlier terms.
        let exceeds = |quota| {
            let pending = cx.log.bytes_after(member.applied()) + size as u64;
            validation::awaits_quota_usage(raft, local)
                || self.quota_usage.saturating_add(pending) >= quota
        };
        // Near a limit, commands that free space are admitted and others are not. Only `routing`
        // tells them apart.
        if !cx.space().fits_run(size)
            || validation::full_quorum(raft, cx.links(), local).is_some()
            || local.settings.quota_bytes.is_some_and(exceeds)
        {
            return None;
        }
        // The last command waits behind the others. Only `routing` records an urgent one.
        let ahead = Ahead { commands: commands.len(), bytes: size };
        let has_urgent =
            |is_urgent: fn(&[u8]) -> bool| commands.iter().any(|it| is_urgent(&it.command));
        let is_late = |one: &LocalCommand| {
            !self.overload.has_time(member, ahead, one.deadline.since(local.now), local.now)
        };
        if (self.overload.may_refuse(local.now) && commands.iter().any(is_late))
            || local.settings.is_urgent.is_some_and(has_urgent)
        {
            return None;
        }
        let position = Position { term: raft.term(), index: raft.last().index.next() };
        let time = member.log_time(local);
        member.raft.propose_run(local.now, first, commands, time).then(|| {
            // `size` includes the overhead of every entry, and `appended` adds that of one entry.
            cx.log.appended(size - Entry::OVERHEAD);
            cx.requests.open_appended(first, position, commands);
        })
    }
}
