//! Queues stay within their limits: one disk write at a time, a bounded apply queue, bounded
//! uncommitted entries on a leader, and at most one window of entries in flight
//! to each peer. After a snapshot, the log is compacted down to its retention limit.

use std::collections::{BTreeMap, VecDeque};

use skiff_replica::{
    Apply, Index, Job, Term,
    core::{Append, AppendOutcome, AppendReply, Entry, NodeId, Payload, PeerState, Raft},
};

use crate::failure::{Verdict, must};

/// The maximum size of an apply batch, by which the queue may exceed the apply window.
const BATCH_BYTES: usize = 1 << 20;
/// The maximum number of queued disk jobs: one log write, plus the bootstrap writes.
const DISK_JOBS_MAX: usize = 3;

/// Checks the length of a node's disk queue.
pub(crate) fn check_disk_queue(jobs: usize) -> Verdict {
    must(jobs <= DISK_JOBS_MAX, || format!("too many jobs are queued for the disk: {jobs}"))
}

/// Checks a leader's write. The leader may accept an entry only if the uncommitted bytes, including
/// that entry, stay within the limit, or if no other entry is uncommitted.
pub(crate) fn uncommitted(raft: &Raft, entries: &[Entry], limit: usize) -> Verdict {
    // Membership changes are exempt: they are rare, and the leader creates them itself.
    let is_proposed = |entry: &&Entry| !matches!(entry.payload, Payload::Membership(_));
    let is_own = |entry: &&Entry| {
        entry.term == raft.term() && entry.index > raft.committed() && is_proposed(entry)
    };
    let sizes: Vec<usize> = entries.iter().filter(is_own).map(Entry::size).collect();
    let all: usize = sizes.iter().sum();
    must(!raft.is_leader() || sizes.len() < 2 || all <= limit, || {
        format!("{all} bytes are uncommitted, the limit is {limit}")
    })
}

/// Checks the size of a node's apply queue.
pub(crate) fn check_apply_queue<'j>(
    jobs: impl Iterator<Item = &'j Job>,
    apply_bytes: usize,
) -> Verdict {
    let bytes = |apply: &Apply| apply.entries.iter().map(Entry::size).sum::<usize>();
    let all: usize =
        jobs.map(|job| if let Job::Apply(apply) = job { bytes(apply) } else { 0 }).sum();
    let limit = apply_bytes.saturating_add(BATCH_BYTES);
    must(all <= limit, || {
        format!("{all} bytes are queued for the state machine, the limit is {limit}")
    })
}

/// Checks log retention after a new snapshot. At most `limit` entries that are both applied and in
/// the snapshot may remain; a leader may retain more for peers that are catching up. The byte limit
/// is not checked: the core tracks sizes in steps larger than simulated entries can fill. A
/// feed hold also keeps more, which `holds` checks.
pub(crate) fn check_retention(raft: &Raft, limit: u64) -> Verdict {
    let status = raft.status();
    let done = status.applied.min(status.snapshot.index);
    let retained = done.0.saturating_sub(status.base.index.0);
    // A feed hold, or a rescue after a data fault, keeps entries on purpose. The `holds` and
    // `rescue` checkers verify that both release the log in the end.
    let is_held = raft.blocking_hold().is_some() || raft.is_compaction_paused();
    must(raft.is_leader() || is_held || retained <= limit, || {
        format!("the log retains {retained} entries up to index {done}, the limit is {limit}")
    })
}

/// The unacknowledged Appends from each leader to each peer.
#[derive(Debug, Default)]
pub(crate) struct AppendsInFlight(BTreeMap<(usize, NodeId), Sent>);

#[derive(Debug, Default)]
struct Sent {
    term: Term,
    /// Oldest first.
    appends: VecDeque<SentAppend>,
}

/// An unacknowledged Append.
#[derive(Debug)]
struct SentAppend {
    /// The index of its last entry.
    last: Index,
    /// The total size of its entries.
    bytes: usize,
}

impl AppendsInFlight {
    /// Checks that a leader sends entries only while the peer's in-flight window is not full. The
    /// Append that fills the window may exceed `limit`, so only the earlier ones are counted.
    pub(crate) fn sends(
        &mut self,
        node: usize,
        to: NodeId,
        raft: &Raft,
        append: &Append,
        limit: usize,
    ) -> Verdict {
        let Some(last) = append.entries.last() else { return Ok(()) };
        let sent = self.0.entry((node, to)).or_default();
        let continues = sent.appends.back().is_some_and(|it| it.last == append.prev.index);
        let state = raft.status().peers.get(&to).map(|peer| peer.state);
        if sent.term != raft.term() || !continues || state != Some(PeerState::Replicate) {
            // A new term, a resend or a probe restarts the window: earlier Appends count as lost.
            *sent = Sent { term: raft.term(), ..Sent::default() };
        }
        // So do Appends whose entries the leader has compacted.
        sent.appends.retain(|it| it.last > raft.base().index);
        let before: usize = sent.appends.iter().map(|it| it.bytes).sum();
        let bytes = append.entries.iter().map(Entry::size).sum();
        sent.appends.push_back(SentAppend { last: last.index, bytes });
        must(before < limit || sent.appends.len() == 1, || {
            format!(
                "more entries were sent to {to} with {before} bytes in flight, the limit is {limit}"
            )
        })
    }

    /// Resets the in-flight count for a peer that has received a snapshot.
    pub(crate) fn reset_in_flight(&mut self, node: usize, peer: NodeId) {
        self.0.remove(&(node, peer));
    }

    /// A leader receives an Append reply. A match frees the acknowledged part of the window.
    pub(crate) fn receives(&mut self, node: usize, from: NodeId, term: Term, reply: &AppendReply) {
        let Some(sent) = self.0.get_mut(&(node, from)).filter(|sent| sent.term == term) else {
            return;
        };
        if matches!(reply.outcome, AppendOutcome::Matched(_)) {
            sent.appends.retain(|it| it.last > reply.last);
        }
    }
}
