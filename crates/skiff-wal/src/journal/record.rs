//! The journal's records. Each is the command of one log entry; `docs/disk-format.md` has the layout.

use bytes::{Buf, BufMut, Bytes};
use skiff_core::{Entry, HardState, Index, LogTime, NodeId, Payload, Position, Term};
use skiff_storage::{Identity, InstanceId, Span, Standing};

const SUMMARY: u8 = 1;
const WRITE: u8 = 2;
const COPY: u8 = 3;

/// The values of the two state bytes, in order.
const STANDINGS: [Standing; 5] =
    [Standing::Fresh, Standing::Member, Standing::Removed, Standing::Differs, Standing::Lost];
const PHASES: [Phase; 3] = [Phase::Active, Phase::Quarantining, Phase::Deleted];

/// What remains to be done with a group's directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Phase {
    #[default]
    Active,
    /// Its files belong to the previous replica.
    Quarantining,
    Deleted,
}

/// All that a replica stores besides entries and snapshots.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct State {
    pub(super) group: u64,
    pub(super) phase: Phase,
    pub(super) standing: Standing,
    /// Entries that were written under another ID belong to an earlier replica.
    pub(super) node: NodeId,
    pub(super) instance: Option<InstanceId>,
    pub(super) boot: u64,
    pub(super) hard_state: HardState,
    pub(super) base: Position,
    pub(super) last: Position,
}

impl State {
    pub(super) const BYTES: usize = 108;

    /// A replica with an empty log.
    pub(super) fn new(group: u64, identity: &Identity) -> Self {
        Self { group, ..Self::default() }.owned_by(identity)
    }

    /// The state of a deleted group.
    pub(super) fn tombstone(group: u64) -> Self {
        Self { group, phase: Phase::Deleted, ..Self::default() }
    }

    /// Takes over an identity. The boot counter never decreases.
    pub(super) fn owned_by(self, identity: &Identity) -> Self {
        let Identity { standing, node, instance, boot, .. } = *identity;
        Self { standing, node, instance, boot: boot.max(self.boot), ..self }
    }

    /// The replica's identity, with the names of its host.
    pub(super) fn identity(&self, host: &Identity) -> Identity {
        let Self { standing, node, instance, boot, .. } = *self;
        Identity { standing, node, instance, boot, ..host.clone() }
    }

    pub(super) const fn span(&self) -> Span {
        Span { base: self.base.index, last: self.last.index }
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.put_u64_le(self.group);
        out.put_slice(&[self.phase as u8, self.standing as u8]);
        out.put_u128_le(self.node.0);
        put_optional_id(out, self.instance.map(|instance| instance.0));
        put_optional_id(out, self.hard_state.vote.map(|vote| vote.0));
        out.put_u64_le(self.boot);
        out.put_u64_le(self.hard_state.term.0);
        put_position(out, self.base);
        put_position(out, self.last);
    }

    pub(super) fn decode(from: &mut Bytes) -> Option<Self> {
        // The length is checked once, so the reads below cannot panic.
        let bytes = take(from, Self::BYTES)?;
        let from = &mut &bytes[..];
        let group = from.get_u64_le();
        let phase = *PHASES.get(usize::from(from.get_u8()))?;
        let standing = *STANDINGS.get(usize::from(from.get_u8()))?;
        let node = NodeId(from.get_u128_le());
        let instance = optional_id(from).map(InstanceId);
        let vote = optional_id(from).map(NodeId);
        let boot = from.get_u64_le();
        let hard_state = HardState { term: Term(from.get_u64_le()), vote };
        let base = position(from)?;
        let last = position(from)?;
        let state = Self { group, phase, standing, node, instance, boot, hard_state, base, last };
        (base.index <= last.index).then_some(state)
    }
}

#[derive(Debug, PartialEq)]
pub(super) enum Record {
    /// The state of every group that has a record at or after the journal index `since`.
    Summary { since: Index, states: Vec<State> },
    /// A group's new state, and the entries that follow `prev`. A write replaces the rest of the
    /// log; a copy, which repairs or relocates entries, replaces only their own range.
    Group { state: State, prev: Position, entries: Vec<Entry>, is_copy: bool },
}

impl Record {
    /// A record that changes only the state.
    pub(super) const fn of(state: State) -> Self {
        Self::Group { state, prev: state.last, entries: Vec::new(), is_copy: false }
    }

    pub(super) fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        match self {
            Self::Summary { since, states } => {
                out.reserve((states.len() + 1) * State::BYTES);
                out.put_u8(SUMMARY);
                out.put_u64_le(since.0);
                for state in states {
                    state.encode(&mut out);
                }
            }
            Self::Group { state, prev, entries, is_copy } => {
                out.reserve(2 * State::BYTES + entries.iter().map(Entry::size).sum::<usize>());
                out.put_u8(if *is_copy { COPY } else { WRITE });
                state.encode(&mut out);
                put_position(&mut out, *prev);
                for entry in entries {
                    let body = entry.payload.body();
                    out.put_u64_le(entry.term.0);
                    out.put_u64_le(entry.time.0);
                    out.put_u32_le(entry.payload.kind());
                    // Larger entries are refused earlier.
                    out.put_u32_le(body.len().try_into().unwrap_or(u32::MAX));
                    out.put_slice(&body);
                }
            }
        }
        out.into()
    }

    pub(super) fn decode(mut from: Bytes) -> Option<Self> {
        let kind = from.try_get_u8().ok().filter(|kind| (SUMMARY..=COPY).contains(kind))?;
        if kind == SUMMARY {
            let since = Index(from.try_get_u64_le().ok()?);
            let mut states = Vec::new();
            while !from.is_empty() {
                states.push(State::decode(&mut from)?);
            }
            return Some(Self::Summary { since, states });
        }
        let state = State::decode(&mut from)?;
        let prev = position(&mut from)?;
        let mut entries = Vec::new();
        let mut index = prev.index;
        while !from.is_empty() {
            let term = from.try_get_u64_le().ok()?;
            let time = from.try_get_u64_le().ok()?;
            let kind = from.try_get_u32_le().ok()?;
            let length = from.try_get_u32_le().ok()?;
            let payload = Payload::from_parts(kind, take(&mut from, length as usize)?).ok()?;
            index = Index(index.0.checked_add(1)?);
            entries.push(Entry { term: Term(term), index, time: LogTime(time), payload });
        }
        Some(Self::Group { state, prev, entries, is_copy: kind == COPY })
    }
}

fn take(from: &mut Bytes, length: usize) -> Option<Bytes> {
    (length <= from.len()).then(|| from.split_to(length))
}

fn put_optional_id(out: &mut Vec<u8>, id: Option<u128>) {
    out.put_u8(id.is_some().into());
    out.put_u128_le(id.unwrap_or(0));
}

fn optional_id(from: &mut impl Buf) -> Option<u128> {
    let is_present = from.get_u8() != 0;
    let id = from.get_u128_le();
    is_present.then_some(id)
}

fn put_position(out: &mut Vec<u8>, position: Position) {
    out.put_u64_le(position.term.0);
    out.put_u64_le(position.index.0);
}

fn position(from: &mut impl Buf) -> Option<Position> {
    Some(Position::new(from.try_get_u64_le().ok()?, from.try_get_u64_le().ok()?))
}

/// Whether an encoded record is a summary. A summary only repeats earlier records, so recovery may
/// drop a corrupt last batch that holds nothing else.
pub(super) fn is_summary(record: &[u8]) -> bool {
    record.first() == Some(&SUMMARY)
}
