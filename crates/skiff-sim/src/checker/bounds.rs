//! Queues stay within their limits: one write at a time at the disk, no more at the machine than it may
//! be handed, no more in the log of a leader that waits to be committed than it may take, no more on its way to
//! a member than the window, be it entries or a snapshot; and the log behind a snapshot is given up, but for what
//! is to be kept.

use std::collections::{BTreeMap, VecDeque};

use skiff_replica::{
    Apply, Index, Job, Term,
    core::{Append, AppendOutcome, AppendReply, Entry, NodeId, Payload, PeerState, Raft},
    transport::{Got, SnapshotPiece},
};

use crate::failure::{Verdict, must};

/// The machine is handed up to so many bytes at once, beyond what fills its window.
const BATCH_BYTES: usize = 1 << 20;
/// Jobs that wait for the disk: a write, and what forming writes.
const DISK_JOBS_MAX: usize = 3;

/// These jobs wait for a node's disk.
pub(crate) fn at_disk(jobs: usize) -> Verdict {
    must(jobs <= DISK_JOBS_MAX, || format!("too many jobs are queued for the disk: {jobs}"))
}

/// A leader writes these entries. It took each of its own when what waited to be committed, with it, was
/// within the limit; or nothing else was waiting.
pub(crate) fn uncommitted(raft: &Raft, entries: &[Entry], most: usize) -> Verdict {
    // Changes of the members are few, and the leader's own.
    let is_taken = |entry: &&Entry| !matches!(entry.payload, Payload::Membership(_));
    let is_own = |entry: &&Entry| {
        entry.term == raft.term() && entry.index > raft.committed() && is_taken(entry)
    };
    let sizes: Vec<usize> = entries.iter().filter(is_own).map(Entry::size).collect();
    let all: usize = sizes.iter().sum();
    must(!raft.is_leader() || sizes.len() < 2 || all <= most, || {
        format!("{all} bytes are uncommitted, the limit is {most}")
    })
}

/// These jobs wait for a node's machine.
pub(crate) fn at_machine<'j>(jobs: impl Iterator<Item = &'j Job>, apply_bytes: usize) -> Verdict {
    let bytes = |apply: &Apply| apply.entries.iter().map(Entry::size).sum::<usize>();
    let all: usize =
        jobs.map(|job| if let Job::Apply(apply) = job { bytes(apply) } else { 0 }).sum();
    let most = apply_bytes.saturating_add(BATCH_BYTES);
    must(all <= most, || {
        format!("{all} bytes are queued for the state machine, the limit is {most}")
    })
}

/// A node has a snapshot more. Of what that stands for and its machine has applied, its log keeps at most so many
/// entries; a leader may keep more, for members that are being brought up to date. How many bytes are kept is
/// not judged: the core weighs them in steps that the entries of a simulation do not fill.
pub(crate) fn kept(raft: &Raft, most: u64) -> Verdict {
    let status = raft.status();
    let done = status.applied.min(status.snapshot.index);
    let kept = done.0.saturating_sub(status.base.index.0);
    must(raft.is_leader() || kept <= most, || {
        format!("the log retains {kept} entries up to index {done}, the limit is {most}")
    })
}

/// What each leader has sent to each member, and does not know to have arrived.
#[derive(Debug, Default)]
pub(crate) struct OnTheWay(BTreeMap<(usize, NodeId), Sent>);

#[derive(Debug, Default)]
struct Sent {
    term: Term,
    /// The last entry of each Append, and how many bytes it has.
    appends: VecDeque<(Index, usize)>,
}

impl OnTheWay {
    /// A leader sends entries to a member: it may, while what is on its way there does not fill the window.
    pub(crate) fn sends(
        &mut self,
        (node, to): (usize, NodeId),
        raft: &Raft,
        append: &Append,
        most: usize,
    ) -> Verdict {
        let Some(last) = append.entries.last() else { return Ok(()) };
        let sent = self.0.entry((node, to)).or_default();
        let goes_on = sent.appends.back().is_some_and(|(last, _)| *last == append.prev.index);
        let state = raft.status().peers.get(&to).map(|peer| peer.state);
        if sent.term != raft.term() || !goes_on || state != Some(PeerState::Replicate) {
            // What was sent before counts as lost.
            *sent = Sent { term: raft.term(), ..Sent::default() };
        }
        // So does what its log has given up.
        sent.appends.retain(|(last, _)| *last > raft.base().index);
        let before: usize = sent.appends.iter().map(|(_, bytes)| bytes).sum();
        sent.appends.push_back((last.index, append.entries.iter().map(Entry::size).sum()));
        must(before < most || sent.appends.len() == 1, || {
            format!(
                "more entries were sent to {to} with {before} bytes in flight, the limit is {most}"
            )
        })
    }

    /// A member has a snapshot: its leader counts anew.
    pub(crate) fn begins_again(&mut self, way: (usize, NodeId)) {
        self.0.remove(&way);
    }

    /// A leader hears how far a member's log equals its own.
    pub(crate) fn hears(&mut self, (node, from): (usize, NodeId), term: Term, reply: &AppendReply) {
        let Some(sent) = self.0.get_mut(&(node, from)).filter(|sent| sent.term == term) else {
            return;
        };
        if matches!(reply.outcome, AppendOutcome::Matched(_)) {
            sent.appends.retain(|(last, _)| *last > reply.last);
        }
    }
}

/// How far the receivers of snapshots are, as their senders have heard: by sender, its run, and transfer.
#[derive(Debug, Default)]
pub(crate) struct Kept(BTreeMap<(usize, u32, u64), u64>);

impl Kept {
    /// A piece of a snapshot leaves: it may, while what is on its way there does not fill the window.
    pub(crate) fn sends(
        &self,
        (node, run): (usize, u32),
        piece: &SnapshotPiece,
        most: u64,
    ) -> Verdict {
        let kept = self.0.get(&(node, run, piece.transfer)).copied().unwrap_or(0);
        must(piece.offset < kept + most, || {
            format!(
                "a snapshot chunk at offset {} was sent with {kept} bytes acknowledged, the window \
                 is {most}",
                piece.offset
            )
        })
    }

    /// A sender hears how far a receiver is.
    pub(crate) fn hears(&mut self, (node, run): (usize, u32), got: &Got) {
        let kept = self.0.entry((node, run, got.transfer)).or_default();
        *kept = got.kept.max(*kept);
    }
}
