//! What callers and state machines have observed of one group, and the properties of that record.
//!
//! The record outlives all crashes. It uses only public APIs, so it knows nothing that an
//! application could not know.

mod history;
mod log;
mod model;

pub(crate) use self::{
    history::{History, Ticket},
    log::{Applied, Log},
    model::{Op, State},
};
