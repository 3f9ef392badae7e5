//! The history of consecutive entries, and its encoding.

use bytes::{Buf, BufMut, Bytes};
use skiff_replica::{Emitted, Index, InstanceId, core::NodeId};

const FORMAT: u8 = 1;
/// The two indexes and the length of a record.
const RECORD_BYTES: u64 = 24;

/// The node that wrote a frame. Frames of any other are ignored.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Owner {
    /// The instance of the cluster to which the node belonged.
    pub(super) instance: InstanceId,
    /// The node's ID.
    pub(super) node: NodeId,
}

/// What the entries `first..=last` did. One without a record executed a command that emitted
/// nothing.
#[derive(Debug)]
pub(crate) struct Segment {
    pub(super) first: Index,
    pub(super) last: Index,
    /// In ascending order of `through`.
    records: Vec<Record>,
    /// The encoded size of the records that were pushed.
    pub(super) bytes: u64,
}

/// The items of one command or, without items, a run of entries that executed no command. A run can
/// start before its segment, so that its start is still known after compaction.
#[derive(Clone, Debug)]
struct Record {
    from: Index,
    through: Index,
    items: Option<Emitted>,
}

impl Segment {
    pub(super) const fn new(first: Index) -> Self {
        Self { first, last: first.prev(), records: Vec::new(), bytes: 0 }
    }

    pub(super) fn contains(&self, index: Index) -> bool {
        (self.first..=self.last).contains(&index)
    }

    /// If the entry at `index` executed no command, the start of the run of such entries.
    pub(crate) fn empty_since(&self, index: Index) -> Option<Index> {
        self.record(index).filter(|record| record.items.is_none()).map(|record| record.from)
    }

    pub(crate) fn emitted(&self, index: Index) -> Emitted {
        self.record(index).and_then(|record| record.items.clone()).unwrap_or_default()
    }

    /// Adds an entry that emitted `items`, or with `None` one that executed no command.
    pub(super) fn push(&mut self, index: Index, items: Option<Emitted>) {
        match (self.records.last_mut(), items) {
            (Some(Record { through, items: None, .. }), None) if through.next() == index => {
                *through = index;
            }
            (_, items) => {
                self.bytes += RECORD_BYTES + items.as_ref().map_or(0, |items| items.0.len() as u64);
                self.records.push(Record { from: index, through: index, items });
            }
        }
    }

    /// Moves the start of the run that the segment begins with back to `from`.
    pub(super) fn extend_first_run(&mut self, from: Index) {
        if let Some(run) = self.records.first_mut() {
            run.from = from;
        }
    }

    /// Copies the part from `first` to at most `last`.
    pub(super) fn slice(&self, first: Index, last: Index) -> Self {
        let records = self.records_from(first).iter().take_while(|record| record.from <= last);
        Self { first, last: last.min(self.last), records: records.cloned().collect(), bytes: 0 }
    }

    pub(super) fn encode(&self, owner: Owner) -> Vec<u8> {
        let mut out = vec![FORMAT];
        out.put_u128_le(owner.instance.0);
        out.put_u128_le(owner.node.0);
        out.put_u64_le(self.first.0);
        out.put_u64_le(self.last.0);
        for Record { from, through, items } in &self.records {
            let items = items.as_ref().map_or(&[][..], |items| &items.0);
            out.put_u64_le(from.0);
            out.put_u64_le(through.0);
            out.put_u64_le(items.len() as u64);
            out.put_slice(items);
        }
        out
    }

    /// Joins frames, up to the first that is malformed, foreign or not the next in order.
    pub(super) fn decode(first: Index, frames: Vec<Bytes>, owner: Owner) -> Self {
        let mut segment = Self::new(first);
        let _is_whole = frames.into_iter().try_for_each(|frame| segment.join(frame, owner));
        segment
    }

    /// Appends one frame. Returns `None`, and changes nothing, if the frame is unusable.
    fn join(&mut self, mut frame: Bytes, owner: Owner) -> Option<()> {
        let index = |frame: &mut Bytes| frame.try_get_u64_le().ok().map(Index);
        let format = frame.try_get_u8().ok()?;
        let instance = InstanceId(frame.try_get_u128_le().ok()?);
        let node = NodeId(frame.try_get_u128_le().ok()?);
        let first = index(&mut frame)?;
        let last = index(&mut frame)?;
        let writer = Owner { instance, node };
        if format != FORMAT || writer != owner || first.prev() != self.last {
            return None;
        }
        let mut records = Vec::new();
        while !frame.is_empty() {
            let from = index(&mut frame)?;
            let through = index(&mut frame)?;
            let length = usize::try_from(frame.try_get_u64_le().ok()?).ok()?;
            let items = (length <= frame.len()).then(|| Emitted(frame.split_to(length)))?;
            records.push(Record { from, through, items: (length > 0).then_some(items) });
        }
        self.records.append(&mut records);
        self.last = last;
        Some(())
    }

    fn record(&self, index: Index) -> Option<&Record> {
        self.records_from(index).first().filter(|record| record.from <= index)
    }

    /// The records that end at or after `index`.
    fn records_from(&self, index: Index) -> &[Record] {
        &self.records[self.records.partition_point(|record| record.through < index)..]
    }
}
