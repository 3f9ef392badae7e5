//! The commands of one instance by log index, as state machines, feeds and callers have seen them.

use std::{collections::BTreeMap, ops::Range};

use crate::engine::Value;

/// What is known of an entry that executed a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Applied {
    /// The unique value in the command. Deletions and timers have none.
    pub(crate) value: Option<Value>,
    /// The entry's term, unless only its caller has seen the entry.
    pub(crate) term: Option<u64>,
    /// The digest of the state after the command, if a state machine has reported it.
    pub(crate) digest: Option<u64>,
}

#[derive(Debug, Default)]
pub(crate) struct Log {
    entries: BTreeMap<u64, Applied>,
    indexes: BTreeMap<Value, u64>,
    /// The indexes that a feed has passed without delivering a command.
    passed: Vec<Range<u64>>,
    /// The values of one node's successful submissions, in their order.
    submissions: Vec<Vec<Value>>,
    /// The server of the leader task that had each token.
    tokens: BTreeMap<u64, usize>,
    /// The highest token of the instances that this one was restored or recovered from.
    earlier_token: u64,
}

/// Merges two observations of one property. Returns `false` if they differ.
fn merge(known: &mut Option<u64>, seen: Option<u64>) -> bool {
    seen.is_none_or(|seen| *known.get_or_insert(seen) == seen)
}

impl Log {
    pub(crate) fn record(&mut self, index: u64, seen: Applied) {
        let known = self.entries.entry(index).or_insert(seen);
        let agrees = known.value == seen.value
            && merge(&mut known.term, seen.term)
            && merge(&mut known.digest, seen.digest);
        require!(agrees, EqualStates, "entry {index} was {known:?}, and is now {seen:?}");
        if let Some(value) = seen.value {
            let first = *self.indexes.entry(value).or_insert(index);
            require!(first == index, ExactlyOnce, "{value:?} is entry {first} and entry {index}");
        }
    }

    pub(crate) fn index_of(&self, value: Value) -> Option<u64> {
        self.indexes.get(&value).copied()
    }

    /// The digest of the state at an index, if every command of the instance is recorded.
    pub(crate) fn digest_at(&self, index: u64) -> Option<u64> {
        self.entries.range(..=index).next_back()?.1.digest
    }

    /// The last entry that is known to have executed a command.
    pub(crate) fn last_index(&self) -> u64 {
        self.entries.last_key_value().map_or(0, |(index, _)| *index)
    }

    pub(crate) fn record_passed(&mut self, indexes: Range<u64>) {
        if !indexes.is_empty() {
            self.passed.push(indexes);
        }
    }

    pub(crate) fn record_submissions(&mut self, values: Vec<Value>) {
        self.submissions.push(values);
    }

    /// The empty log of an instance that is restored or recovered from this one.
    pub(crate) fn successor(&self) -> Self {
        let highest = self.tokens.last_key_value().map_or(self.earlier_token, |(token, _)| *token);
        Self { earlier_token: highest, ..Self::default() }
    }

    /// Checks the start of a leader task on a node that has applied the log up to `applied`.
    pub(crate) fn record_leader_task(&mut self, server: usize, token: u64, applied: u64) {
        let earlier = self.earlier_token;
        require!(
            token > earlier,
            LeaderTasks,
            "token {token} follows {earlier} of an old instance"
        );
        let owner = *self.tokens.entry(token).or_insert(server);
        require!(owner == server, LeaderTasks, "servers {owner} and {server} got token {token}");
        for (index, entry) in self.entries.range(applied + 1..) {
            let is_earlier = entry.term.is_some_and(|term| term < token);
            require!(!is_earlier, LeaderTasks, "the task {token} began before entry {index}");
        }
    }

    /// Checks what only later observations could refute.
    pub(crate) fn check(&self) {
        for passed in &self.passed {
            if let Some((index, entry)) = self.entries.range(passed.clone()).next() {
                fail!(Feed, "a feed passed entry {index} without delivering it: {entry:?}");
            }
        }
        for values in &self.submissions {
            let indexes: Vec<u64> = values.iter().filter_map(|it| self.index_of(*it)).collect();
            require!(indexes.is_sorted(), Outcomes, "submissions were applied as {indexes:?}");
        }
    }
}
