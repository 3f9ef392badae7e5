//! Admits local commands by the run, with one check of all that they have in common.
//!
//! A run is appended only if `routing` would append each of its commands at once. Otherwise each
//! goes through `routing`, which alone holds, forwards and refuses commands.

use skiff_core::{Entry, Instant, Position, Token};

use super::{Replica, phase::Phase};
use crate::{
    input::{CommandMode, LocalCommand},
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

    /// Moves the commands' bytes into the log. Appends nothing if any must be routed.
    fn append_run(&mut self, first: Token, commands: &mut [LocalCommand]) -> Option<()> {
        let (Phase::Member(member), None, cx) = (&mut self.phase, self.shutdown, &mut self.cx)
        else {
            return None;
        };
        let raft = &member.raft;
        let local = &cx.local;
        let is_ordered = |one: &LocalCommand| one.mode == CommandMode::Ordered;
        if !raft.is_leader()
            || self.environment.is_blocked()
            || (cx.requests.is_order_blocked(first, None) && commands.iter().any(is_ordered))
        {
            return None;
        }
        let size = validation::check_run(commands, raft, &cx.peers, local)?;
        let exceeds = |quota| {
            let pending = cx.log.bytes_after(member.applied()) + size as u64;
            validation::awaits_quota_usage(raft, local)
                || self.quota_usage.saturating_add(pending) >= quota
        };
        if !cx.space().holds_run(size)
            || validation::full_quorum(raft, cx.links(), local).is_some()
            || local.policy.quota_bytes.is_some_and(exceeds)
        {
            return None;
        }
        let position = Position { term: raft.term(), index: raft.last().index.next() };
        let time = member.log_time(local);
        member.raft.propose_run(local.now, first, commands, time).then(|| {
            cx.log.appended(size - Entry::OVERHEAD);
            cx.requests.open_appended(first, position, commands);
        })
    }
}
