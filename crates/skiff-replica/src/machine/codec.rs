//! The encoding of serde values: MessagePack with field names, verified by decoding it.
//!
//! Serde does not guarantee a round trip. [`encode`] therefore tries each [`Form`] in turn and
//! returns the first that reads back unchanged. The first is what `rmp_serde::to_vec_named` writes.

mod depth;
mod form;
mod reader;
mod writer;

use std::fmt::Display;

use serde::{Serialize, de::DeserializeOwned};
use thiserror::Error;

pub(super) use self::form::is_extended;
use self::{
    depth::{Limits, on_large_stack},
    form::Form,
    reader::Observed,
    writer::shape,
};

/// Why a value was not encoded or decoded.
#[derive(Debug, Error)]
pub(super) enum Problem {
    #[error("the value is nested too deeply: the depth limit is {0} levels; use a flatter type")]
    TooDeep(usize),
    #[error(
        "the value is nested too deeply: its `Serialize` implementation exhausts the stack at depth {0}; use a flatter type"
    )]
    OutOfStack(usize),
    #[error(
        "the value cannot be decoded after encoding: {0}; make `Deserialize` accept what `Serialize` writes (for example, `skip_serializing_if` needs `default`)"
    )]
    Unreadable(String),
    #[error(
        "encoding would change the value: a `{0}` decodes with other variants, fields or elements; look for an untagged enum in which an earlier variant also matches, a flattened `Option`, or a `default` that disagrees with `skip_serializing_if`"
    )]
    Changed(&'static str),
    #[error("{0}")]
    Other(String),
}

/// Boxed to keep the stack frames of recursive serialization small.
type Result<T> = std::result::Result<T, Box<Problem>>;

fn other(reason: impl Display) -> Box<Problem> {
    Box::new(Problem::Other(reason.to_string()))
}

impl serde::ser::Error for Box<Problem> {
    fn custom<T: Display>(reason: T) -> Self {
        other(reason)
    }
}

impl Problem {
    const fn is_depth(&self) -> bool {
        matches!(self, Self::TooDeep(_) | Self::OutOfStack(_))
    }
}

/// Encodes a command, response, query or answer. The result passes [`check`].
pub(super) fn encode<T: Serialize + DeserializeOwned>(value: &T) -> Result<Vec<u8>> {
    encode_within(value, Limits::MESSAGE)
}

/// Decodes a command, response, query or answer, and ignores any bytes after it.
pub(super) fn decode<T: DeserializeOwned + Send>(bytes: &[u8]) -> Result<T> {
    decode_within(bytes, Limits::MESSAGE.stored())
}

/// Checks that untrusted bytes are exactly one value within the depth limit.
pub(super) fn check<T: DeserializeOwned>(bytes: &[u8]) -> Result<()> {
    with_enough_stack(Limits::MESSAGE, &mut |limits| {
        reader::read::<T>(bytes, limits, true).map(drop)
    })
}

/// Encodes the state of a state machine. [`decode_state`] accepts the result.
pub(super) fn encode_state<T: Serialize + DeserializeOwned + Sync>(state: &T) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    with_enough_stack(Limits::STATE, &mut |limits| {
        bytes = encode_within(state, limits)?;
        Ok(())
    })?;
    Ok(bytes)
}

/// Decodes the state of a state machine.
pub(super) fn decode_state<T: DeserializeOwned + Send>(bytes: &[u8]) -> Result<T> {
    decode_within(bytes, Limits::STATE.stored())
}

fn decode_within<T: DeserializeOwned + Send>(bytes: &[u8], limits: Limits) -> Result<T> {
    let mut value = None;
    with_enough_stack(limits, &mut |limits| {
        value = Some(reader::read(bytes, limits, false)?.0);
        Ok(())
    })?;
    Ok(value.expect("set by the successful attempt"))
}

/// Runs `work` on this thread, and again on a large stack if the value turns out to be deep.
fn with_enough_stack(
    limits: Limits,
    work: &mut (dyn FnMut(Limits) -> Result<()> + Send),
) -> Result<()> {
    match work(Limits::SHALLOW) {
        Err(problem) if problem.is_depth() && limits != Limits::SHALLOW => {
            on_large_stack(&mut || work(limits))
        }
        result => result,
    }
}

fn encode_within<T: Serialize + DeserializeOwned>(value: &T, limits: Limits) -> Result<Vec<u8>> {
    first_form(&|form| encode_as(value, form, limits))
}

/// Returns the first successful attempt. An attempt returns `None` if its form cannot help.
fn first_form(attempt: &dyn Fn(Form) -> Result<Option<Vec<u8>>>) -> Result<Vec<u8>> {
    let mut reported = None;
    for form in Form::ALL {
        match attempt(form) {
            Ok(Some(bytes)) => return Ok(bytes),
            Ok(None) => {}
            Err(problem) if problem.is_depth() => return Err(problem),
            // The plain form may fail first on a part of the value that is not at fault.
            Err(problem) if reported.is_none() || form == Form::READABLE => {
                reported = Some(problem);
            }
            Err(_) => {}
        }
    }
    Err(reported.expect("the plain form is always attempted"))
}

fn encode_as<T: Serialize + DeserializeOwned>(
    value: &T,
    form: Form,
    limits: Limits,
) -> Result<Option<Vec<u8>>> {
    let Some(written) = writer::write(value, form, limits)? else { return Ok(None) };
    let mut decoded = None;
    with_enough_stack(limits, &mut |limits| {
        let (copy, Observed { guessed_types, ignored_fields }) =
            reader::read::<T>(&written.bytes, limits, true).map_err(unreadable)?;
        // Otherwise the type asked for each part by its type and received what it had written.
        if guessed_types || written.is_ambiguous {
            decoded = Some((shape(&copy, &ignored_fields, limits)?, ignored_fields));
        }
        Ok(())
    })?;
    if let Some((copy, ignored_fields)) = decoded
        && copy != shape(value, &ignored_fields, limits)?
    {
        return Err(Problem::Changed(std::any::type_name::<T>()).into());
    }
    Ok(Some(written.bytes))
}

fn unreadable(problem: Box<Problem>) -> Box<Problem> {
    if problem.is_depth() { problem } else { Problem::Unreadable(problem.to_string()).into() }
}
