//! The items that a state machine emits for the change feed.

use std::{fmt, marker::PhantomData};

use bytes::{Buf, BufMut, Bytes};

use super::{Encoded, StateMachine};
use crate::types::{Malformed, catch};

/// Replaces the first length if the items were dropped. The reason follows it.
const DROPPED: [u8; 4] = [0xff; 4];

/// Collects the items of one command, in [`StateMachine::apply_and_emit`].
pub struct Emitter<M: ?Sized> {
    pub(super) items: ItemWriter,
    machine: PhantomData<fn(&M)>,
}

impl<M: StateMachine + ?Sized> Emitter<M> {
    /// Adds an item, which the feed delivers with the command. Needs [`StateMachine::EMITS`].
    ///
    /// If an item cannot be encoded, or the command's items exceed [`Emitted::BYTES_MAX`], the
    /// command still takes effect, and consumers get an error in place of its items.
    pub fn emit(&mut self, item: &impl Encoded) {
        self.items.push::<M>(item);
    }

    /// Returns the items, for a unit test that calls the state machine with a default emitter.
    #[must_use]
    pub fn finish(self) -> Emitted {
        self.items.finish()
    }
}

impl<M: ?Sized> Default for Emitter<M> {
    fn default() -> Self {
        Self { items: ItemWriter::default(), machine: PhantomData }
    }
}

impl<M: ?Sized> fmt::Debug for Emitter<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Emitter").finish_non_exhaustive()
    }
}

/// The encoded items of one command.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Emitted(#[doc(hidden)] pub Bytes);

impl Emitted {
    /// The limit on the items of one command. Each counts with its encoded size plus four bytes.
    pub const BYTES_MAX: usize = 16 << 20;

    /// Decodes the items, in the order in which they were emitted.
    ///
    /// # Errors
    ///
    /// If an item is not a `T`, or the items were [dropped](Emitter::emit).
    pub fn decode<T: Encoded>(&self) -> Result<Vec<T>, Malformed> {
        if let Some(reason) = self.0.strip_prefix(&DROPPED) {
            return Err(Malformed::new(String::from_utf8_lossy(reason)));
        }
        let mut from = self.0.clone();
        let mut items = Vec::new();
        while !from.is_empty() {
            let length = from.try_get_u32_le().ok().map(|length| length as usize);
            let length = length.filter(|length| *length <= from.len());
            let item = from.split_to(length.ok_or_else(|| Malformed::new("truncated item"))?);
            items.push(catch(|| Ok(T::decode(&item)?)).map_err(Malformed::new)?);
        }
        Ok(items)
    }
}

/// Builds an [`Emitted`]: each item after its length.
#[derive(Debug, Default)]
pub(crate) struct ItemWriter(Vec<u8>);

impl ItemWriter {
    pub(super) fn push<M: StateMachine + ?Sized>(&mut self, item: &impl Encoded) {
        const { assert!(M::EMITS, "to emit items, set `const EMITS: bool = true` in `StateMachine`") };
        if !self.0.starts_with(&DROPPED)
            && let Err(Malformed { reason }) = item.encode().and_then(|item| self.append(&item))
        {
            self.0 =
                [&DROPPED, &b"they were dropped when emitted: "[..], reason.as_bytes()].concat();
        }
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn to_emitted(&self) -> Emitted {
        Emitted(Bytes::copy_from_slice(&self.0))
    }

    pub(super) fn finish(self) -> Emitted {
        Emitted(self.0.into_boxed_slice().into())
    }

    fn append(&mut self, item: &[u8]) -> Result<(), Malformed> {
        let size = self.0.len() + size_of::<u32>() + item.len();
        let limit = Emitted::BYTES_MAX;
        let Some(length) = u32::try_from(item.len()).ok().filter(|_| size <= limit) else {
            return Err(Malformed::new(format!(
                "{size} bytes exceed the limit of {limit} for one command; split the command"
            )));
        };
        self.0.put_u32_le(length);
        self.0.put_slice(item);
        Ok(())
    }
}
