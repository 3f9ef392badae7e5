//! The options that the library takes as constants of the state machine's type.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use skiff::{Batch, Encoded, Index, Malformed, StateMachine};

/// The state machine version of a node with the JSON encoding.
pub(crate) const JSON: u32 = 0;
/// The version with the `v8` encoding. It keeps such values from members that read only JSON.
pub(crate) const V8: u32 = 1;

pub(crate) trait Profile: Send + Sync + 'static {
    const VERSION: u32;
    const EMITS: bool;

    /// A method, because a call to [`Batch::emit_for`] builds only with `EMITS`.
    fn emit(_: &mut Batch<'_, impl StateMachine>, _: Index, _: Item) {}
}

#[derive(Debug)]
pub(crate) struct Plain<const V: u32>;

impl<const V: u32> Profile for Plain<V> {
    const VERSION: u32 = V;
    const EMITS: bool = false;
}

#[derive(Debug)]
pub(crate) struct Emitting<const V: u32>;

impl<const V: u32> Profile for Emitting<V> {
    const VERSION: u32 = V;
    const EMITS: bool = true;

    fn emit(batch: &mut Batch<'_, impl StateMachine>, index: Index, item: Item) {
        batch.emit_for(index, &Stored(item));
    }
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
