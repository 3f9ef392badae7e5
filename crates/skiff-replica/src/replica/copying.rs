//! Snapshots on request, and copies of them for whoever backs the cluster up: asked for piece by piece, so
//! that whoever asks takes no more than it has room for.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use skiff_core::{
    self as core, Index, Instant, Position, Token,
    mutants::{Mutant, planted},
};
use skiff_storage::SnapshotInfo;
use skiff_transport::{Body, wire};

use super::{Phase, Replica, sending::offer};
use crate::{
    calls::{Copy, Stage},
    error::{NoSnapshot, NotKept, Refused},
    job::Job,
    taken_snapshot::Taken,
};

/// The file of a copy that nobody asked for in so many longest election timeouts may go.
const PATIENCE: u64 = 40;
/// A piece of a copy is never longer,
pub(super) const PIECE_MAX: usize = 1 << 20;
/// nor is it longer than what may be sent in such a part of a second: nobody waits long for the next.
const PARTS: u64 = 4;

/// Who waits for a snapshot, and which are being copied.
#[derive(Debug, Default)]
pub(crate) struct Copies {
    wishes: Vec<Wish>,
    /// Snapshots whose files stay, each until an instant.
    pins: BTreeMap<Index, Pin>,
    /// Pieces that are being read, by the number of the read.
    reads: BTreeMap<u64, (Token, Position)>,
    /// Those who asked for a piece before it may be sent.
    held: Vec<(Token, Copy)>,
    /// The snapshot being taken is streamed to a backup instead of stored.
    pub(super) streaming: bool,
}

/// Somebody waits for a snapshot.
#[derive(Clone, Copy, Debug)]
struct Wish {
    token: Token,
    /// It must cover everything up to here.
    upto: Index,
    /// It is to be copied.
    is_copied: bool,
}

#[derive(Debug)]
struct Pin {
    info: SnapshotInfo,
    until: Instant,
    /// When the next piece may be sent.
    piece_at: Instant,
    /// The content comes from the driver's stream, not from a file.
    is_stream: bool,
}

impl Copies {
    /// Those whose files must stay.
    pub(super) fn positions(&self) -> impl Iterator<Item = Position> {
        let pins = self.pins.values().filter(|_| !planted(Mutant::BackupLosesItsFile));
        pins.filter(|pin| !pin.is_stream).map(|pin| pin.info.meta.position)
    }

    pub(super) fn awaits_backup(&self) -> bool {
        self.wishes.iter().any(|wish| wish.is_copied)
    }

    /// The files of older snapshots need not stay.
    pub(super) fn give_up_before(&mut self, newest: Index) {
        self.pins.retain(|index, pin| *index >= newest || pin.is_stream);
    }

    /// When the next file may go, if somebody waits for that; or the next piece.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let file =
            self.pins.values().map(|pin| pin.until).min().filter(|_| !self.wishes.is_empty());
        let pieces = self
            .held
            .iter()
            .filter_map(|(_, copy)| Some(self.pins.get(&copy.position?.index)?.piece_at));
        pieces.chain(file).min()
    }
}

impl Replica {
    /// Somebody wants a snapshot that holds all that this node's machine was handed.
    pub(super) fn ask_for_snapshot(&mut self, token: Token) {
        if let Some(message) = self.vacancy.detached().map(str::to_owned) {
            return self.refuse(token, Refused::NoSnapshot { why: NoSnapshot::Failed, message });
        }
        match &self.phase {
            Phase::Member(member) => {
                // A caller may have had its answer before the machine's word of it came here.
                let handed = member.raft.snapshot_point();
                let newest = member.raft.snapshot().index;
                let upto = handed.map_or(newest, |point| point.position.index);
                // Nor may it lack what a machine that is durable by itself has kept over a restart.
                let upto = upto.max(member.marks.stored());
                let upto = if planted(Mutant::OldSnapshotAnswers) { newest } else { upto };
                self.await_snapshot(token, upto, false);
            }
            _ => self.refuse_snapshot(token),
        }
    }

    /// Somebody wants a copy of a snapshot, or a piece of one.
    pub(super) fn ask_for_copy(&mut self, token: Token, copy: Copy) {
        let Phase::Member(member) = &self.phase else { return self.refuse_snapshot(token) };
        if copy.position.is_some() {
            return self.copy_piece(token, copy);
        }
        if copy.is_local() {
            let upto = member.given.max(member.marks.stored());
            return self.await_snapshot(token, upto, true);
        }
        if self.vacancy.is_unwritable() && !member.raft.is_leader() {
            return self.refuse(token, Refused::NotLeader { leader: self.leader() });
        }
        if planted(Mutant::BackupWithoutRound) {
            let applied = member.applied;
            return self.await_snapshot(token, applied, true);
        }
        // What was acknowledged to anybody must be in it, so a leader is asked as for a read.
        self.calls.advance(token, Stage::Covering);
        self.step_core(core::Input::Read { token });
    }

    fn refuse_snapshot(&mut self, token: Token) {
        let (why, message) = match &self.phase {
            Phase::Mending(_) => (
                NoSnapshot::Mending,
                "the log of this node has holes, which the other members fill: ask another member",
            ),
            _ => (
                NoSnapshot::NotMember,
                "this node is no member of a cluster, so it has nothing to take a snapshot of",
            ),
        };
        self.refuse(token, Refused::NoSnapshot { why, message: message.to_owned() });
    }

    /// Somebody waits for a snapshot that covers everything up to `upto`. One that is being taken will do
    /// if it does.
    pub(super) fn await_snapshot(&mut self, token: Token, upto: Index, is_copied: bool) {
        self.calls.advance(token, Stage::Snapshot);
        let others = std::mem::take(&mut self.copies.wishes);
        self.copies.wishes.push(Wish { token, upto, is_copied });
        // Those who wait already wait for something else: there may be many.
        self.grant_wishes(true);
        self.copies.wishes.extend(others);
    }

    /// Answers those whose snapshot is there, and has one taken if others are left.
    pub(super) fn grant_wishes(&mut self, was_there: bool) {
        if self.copies.wishes.is_empty() {
            return;
        }
        let Phase::Member(member) = &self.phase else { return };
        let newest = member.shelf.newest.clone();
        let is_detached = self.policy.stream_backups && self.vacancy.detached().is_some();
        let (position, size) = (newest.meta.position, newest.size);
        for wish in std::mem::take(&mut self.copies.wishes) {
            if !matches!(self.calls.stage(wish.token), Some(Stage::Snapshot)) {
                continue; // Its caller is gone.
            }
            if wish.upto > position.index || (wish.is_copied && is_detached) {
                self.copies.wishes.push(wish);
            } else if wish.is_copied {
                let offer = wire_offer(self, &newest);
                self.pin(newest.clone(), false);
                self.respond(wish.token, offer);
            } else {
                self.respond(wish.token, Taken::new(position, size, was_there).encode());
            }
        }
        if !self.copies.wishes.is_empty() {
            self.take_snapshot(true);
        }
    }

    /// Whether this [`Job::ReadPiece`] reads a [stream](Self::is_streaming).
    #[must_use]
    pub fn reads_stream(&self, transfer: u64) -> bool {
        let pin =
            self.copies.reads.get(&transfer).and_then(|(_, at)| self.copies.pins.get(&at.index));
        pin.is_some_and(|pin| pin.is_stream)
    }

    /// Gives a stream to one waiting backup: it can be read only once.
    pub(super) fn stream_ready(&mut self, result: Result<Box<SnapshotInfo>, NotKept>) {
        self.copies.streaming = false;
        let info = match result {
            Ok(info) => *info,
            Err(error) => return self.refuse_wishes(&error.reason),
        };
        let is_served = |wish: &Wish| wish.is_copied && wish.upto <= info.meta.position.index;
        if let Some(at) = self.copies.wishes.iter().position(is_served) {
            let (token, offer) = (self.copies.wishes.remove(at).token, wire_offer(self, &info));
            self.pin(info, true);
            self.respond(token, offer);
        }
        self.grant_wishes(false);
    }

    /// A snapshot could not be stored. Backups fall back to a stream if the driver can serve one.
    pub(super) fn snapshot_failed(&mut self, reason: &str) {
        let can_stream = self.policy.stream_backups;
        let backups =
            self.copies.wishes.extract_if(.., |wish| wish.is_copied && can_stream).collect();
        self.refuse_wishes(reason);
        self.copies.wishes = backups;
        self.grant_wishes(false);
    }

    /// The snapshot that somebody waits for could not be taken.
    pub(super) fn refuse_wishes(&mut self, reason: &str) {
        for wish in std::mem::take(&mut self.copies.wishes) {
            if matches!(self.calls.stage(wish.token), Some(Stage::Snapshot)) {
                let why = NoSnapshot::Failed;
                let message = format!("the snapshot could not be taken: {reason}");
                self.refuse(wish.token, Refused::NoSnapshot { why, message });
            }
        }
    }

    /// The file stays for a while. When the next piece of it may be sent.
    fn pin(&mut self, info: SnapshotInfo, is_stream: bool) -> Instant {
        let until = self.now.after(PATIENCE * self.settings.core.max_election_timeout);
        let index = info.meta.position.index;
        let before = self.copies.pins.get(&index).map_or(self.now, |pin| pin.piece_at);
        let piece_at = before.max(self.now);
        self.copies.pins.insert(index, Pin { info, until, piece_at, is_stream });
        piece_at
    }

    /// Files that nobody has asked for in a long time may go, and pieces whose time has come.
    pub(super) fn tend_copies(&mut self) {
        for (token, copy) in std::mem::take(&mut self.copies.held) {
            if matches!(self.calls.stage(token), Some(Stage::Snapshot)) {
                self.copy_piece(token, copy);
            }
        }
        let (now, before) = (self.now, self.copies.pins.len());
        self.copies.pins.retain(|_, pin| now < pin.until);
        if self.copies.pins.len() < before {
            self.grant_wishes(false);
        }
    }

    fn copy_piece(&mut self, token: Token, copy: Copy) {
        let Phase::Member(member) = &self.phase else { return };
        let position = copy.position.unwrap_or_default();
        let newest = Some(&member.shelf.newest).filter(|one| one.meta.position == position);
        let pinned = self.copies.pins.get(&position.index).map(|pin| &pin.info);
        let pinned = pinned.filter(|info| info.meta.position == position);
        // Whoever was away for long may go on, and so may whoever asked before a restart.
        let Some(info) = pinned.or(newest).cloned() else {
            let message = format!("the snapshot of {position} is not there any more: begin again");
            let why = NoSnapshot::Gone;
            return self.refuse(token, Refused::NoSnapshot { why, message });
        };
        let left = info.size.saturating_sub(copy.offset);
        let is_stream = self.copies.pins.get(&position.index).is_some_and(|pin| pin.is_stream);
        let piece_at = self.pin(info, is_stream);
        if left == 0 {
            return self.respond(token, Bytes::new());
        }
        if self.now < piece_at {
            self.calls.advance(token, Stage::Snapshot);
            return self.copies.held.push((token, copy));
        }
        let asked = usize::try_from(copy.bytes_max).unwrap_or(usize::MAX);
        let mut bytes_max = asked.clamp(1, PIECE_MAX);
        if let Some(rate) = self.settings.snapshots.rate.map(|rate| rate.max(1)) {
            let part = usize::try_from(rate / PARTS).unwrap_or(usize::MAX);
            bytes_max = bytes_max.min(part.max(1));
            let sent = left.min(bytes_max as u64);
            if let Some(pin) = self.copies.pins.get_mut(&position.index) {
                pin.piece_at = piece_at.after(sent.saturating_mul(1_000_000_000) / rate);
            }
        }
        let transfer = self.transfers.next_number();
        self.copies.reads.insert(transfer, (token, position));
        self.calls.advance(token, Stage::Responding);
        let offset = copy.offset;
        self.jobs.push_back(Job::ReadPiece { transfer, position, offset, bytes_max });
    }

    /// A piece was read. Whether it was one of a copy.
    pub(super) fn copy_read(&mut self, number: u64, result: &Result<Bytes, String>) -> bool {
        let Some((token, position)) = self.copies.reads.remove(&number) else { return false };
        match result {
            Ok(bytes) if !bytes.is_empty() => self.respond(token, bytes.clone()),
            Ok(_) => self.refuse_piece(token, position, "it is too short"),
            Err(reason) => self.refuse_piece(token, position, reason),
        }
        if result.is_err() {
            self.replace_snapshot(position);
        }
        self.calls.responded(token);
        true
    }

    fn refuse_piece(&mut self, token: Token, position: Position, reason: &str) {
        // One that came from the leader meanwhile takes the room of older ones, whoever copies them.
        let is_newest = matches!(&self.phase, Phase::Member(member)
            if member.shelf.newest.meta.position == position);
        let (why, message) = if is_newest {
            (NoSnapshot::Failed, format!("the snapshot cannot be read: {reason}"))
        } else {
            let message = format!("the snapshot of {position} is gone ({reason}): begin again");
            (NoSnapshot::Gone, message)
        };
        self.refuse(token, Refused::NoSnapshot { why, message });
    }
}

/// What a snapshot is, as it is told to whoever copies it: an envelope with an offer.
fn wire_offer(replica: &Replica, info: &SnapshotInfo) -> Bytes {
    let body = Body::Offer(Box::new(offer(0, info, None)));
    let mut out = BytesMut::new();
    wire::encode(&replica.envelope(skiff_core::NodeId::default(), body), &mut out);
    out.freeze()
}
