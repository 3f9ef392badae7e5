//! The options that the library takes as constants of the state machine's type.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use skiff::{Batch, Encoded, Index, Malformed, StateMachine};

pub(crate) trait Profile: Send + Sync + 'static {
    /// Whether `options.apply` is set. A member without it rejects no command, so it takes no part
    /// in the comparison of rejections.
    const HAS_APPLY: bool;
    const EMITS: bool;
    /// Whether the program [keeps its state](super::durable) across restarts.
    const IS_DURABLE: bool = false;

    /// A method, because a call to [`Batch::emit_for`] builds only with `EMITS`.
    fn emit(_: &mut Batch<'_, impl StateMachine>, _: Index, _: Item) {}
}

#[derive(Debug)]
pub(crate) struct Plain<const HAS_APPLY: bool>;

impl<const HAS_APPLY: bool> Profile for Plain<HAS_APPLY> {
    const HAS_APPLY: bool = HAS_APPLY;
    const EMITS: bool = false;
}

#[derive(Debug)]
pub(crate) struct Emitting<const HAS_APPLY: bool>;

impl<const HAS_APPLY: bool> Profile for Emitting<HAS_APPLY> {
    const HAS_APPLY: bool = HAS_APPLY;
    const EMITS: bool = true;

    fn emit(batch: &mut Batch<'_, impl StateMachine>, index: Index, item: Item) {
        batch.emit_for(index, &Stored(item));
    }
}

/// Such a program cannot emit items, because nothing would store them in its transactions.
#[derive(Debug)]
pub(crate) struct Durable;

impl Profile for Durable {
    const HAS_APPLY: bool = true;
    const EMITS: bool = false;
    const IS_DURABLE: bool = true;
}

/// An item that `apply` emitted.
#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Item {
    Json(String),
    /// Why the command's items are unavailable.
    Dropped(String),
}

/// Stores an item as its bare JSON, which the encoding of a serde type would not.
pub(crate) struct Stored(pub(crate) Item);

impl Encoded for Stored {
    fn encode(&self) -> Result<Bytes, Malformed> {
        match &self.0 {
            Item::Json(text) => Ok(text.clone().into()),
            Item::Dropped(reason) => Err(Malformed::new(reason)),
        }
    }

    fn decode(bytes: &Bytes) -> Result<Self, Malformed> {
        String::from_utf8(bytes.to_vec()).map(Item::Json).map(Self).map_err(Malformed::new)
    }
}
