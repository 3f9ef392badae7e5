//! The encoding of serde values: MessagePack with field names, verified by decoding it.
//!
//! Serde does not guarantee a round trip. [`encode`] therefore tries each [`Form`] in turn and
//! returns the first that reads back unchanged. The first is what `rmp_serde::to_vec_named` writes.

mod depth;
mod dropped;
mod form;
mod hasher;
mod parts;
mod reader;
mod shape;
mod writer;

use std::fmt::Display;

use serde::{Serialize, de::DeserializeOwned};
use thiserror::Error;

pub(super) use self::dropped::Decoded;
pub(crate) use self::form::is_extended;
pub(super) use self::hasher::{Sample, sample};
use self::{
    depth::{Limits, Place, with_enough_stack},
    form::Form,
    shape::{Scope, Shape},
    writer::shape,
};
use super::StateDigest;

/// Bounds the search for ignored fields: each probe encodes and decodes the whole value.
const FAILED_PROBES_MAX: usize = 64;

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
        "cannot start a thread for a deeply nested value: {0}; raise the process's thread or memory limit"
    )]
    NoThread(std::io::Error),
    #[error(
        "the value cannot be decoded after encoding: {0}; make `Deserialize` accept what `Serialize` writes (for example, `skip_serializing_if` needs `default`)"
    )]
    Unreadable(String),
    #[error(
        "encoding would change the value: a `{0}` decodes with other variants, fields or elements; look for an untagged enum in which an earlier variant also matches, a flattened `Option`, a `default` that disagrees with `skip_serializing_if`, or a `skip_deserializing` field (use `skip` instead)"
    )]
    Changed(&'static str),
    #[error(
        "encoding would lose the field `{0}`: `Serialize` writes it only for some values, and `Deserialize` skips it; read the field, or call `skip_field` when it is omitted"
    )]
    Dropped(String),
    #[error("{0}")]
    Other(String),
}

/// Boxed to keep the stack frames of recursive serialization small.
type Result<T> = std::result::Result<T, Box<Problem>>;

#[cold]
fn other(reason: impl Display) -> Box<Problem> {
    Box::new(Problem::Other(reason.to_string()))
}

impl serde::ser::Error for Box<Problem> {
    fn custom<T: Display>(reason: T) -> Self {
        other(reason)
    }
}

impl Problem {
    /// Whether a resource ran out, so that another form cannot help.
    const fn is_limit(&self) -> bool {
        matches!(self, Self::TooDeep(_) | Self::OutOfStack(_) | Self::NoThread(_))
    }
}

/// Whether the reader of a value may refuse a field that it would drop.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reading {
    Strict,
    Lenient,
}

/// Encodes a command, response, query or answer. The result passes [`check`].
pub(super) fn encode<T: Serialize + DeserializeOwned>(value: &T) -> Result<Vec<u8>> {
    encode_within(value, Limits::MESSAGE, Reading::Strict)
}

/// Encodes a response or answer, so that callers of every feature level can [`decode`] it.
pub(super) fn encode_response<T: Serialize + DeserializeOwned>(
    value: &T,
    verify: bool,
) -> Result<Vec<u8>> {
    let plain = || {
        let written = writer::write(value, Form::PLAIN, Limits::MESSAGE)?;
        Ok(written.expect("the plain form is always attempted").bytes)
    };
    if !verify {
        return plain();
    }
    let bytes = encode_within(value, Limits::MESSAGE, Reading::Lenient)?;
    match is_extended(&bytes).then(plain) {
        Some(Ok(plain)) => Ok(form::with_fallback(&plain, &bytes)),
        _ => Ok(bytes),
    }
}

/// Decodes a command, response, query or answer, and ignores any bytes after it.
pub(super) fn decode<T: DeserializeOwned + Send>(bytes: &[u8]) -> Result<T> {
    decode_within(form::without_fallback(bytes), Limits::MESSAGE.stored(), false)
}

/// Checks that untrusted bytes are exactly one value within the depth limit.
pub(super) fn check<T: DeserializeOwned>(bytes: &[u8]) -> Result<()> {
    with_enough_stack(Limits::MESSAGE, |limits| reader::read::<T>(bytes, limits, true).map(drop))
}

/// Like [`check`], but also names a field that decoding would drop.
pub(super) fn check_fields<T: Serialize + DeserializeOwned + Send>(
    bytes: &[u8],
) -> Result<Option<String>> {
    Ok(dropped::decode::<T>(bytes, Limits::MESSAGE, true)?.dropped)
}

/// Like [`decode`] for a command, but also names a dropped field.
pub(super) fn decode_fields<T: Serialize + DeserializeOwned + Send>(
    bytes: &[u8],
) -> Result<Decoded<T>> {
    dropped::decode(bytes, Limits::MESSAGE.stored(), false)
}

/// Like [`decode_state`], but also names a dropped field.
pub(super) fn decode_state_fields<T: Serialize + DeserializeOwned + Send>(
    bytes: &[u8],
) -> Result<Decoded<T>> {
    dropped::decode(bytes, Limits::STATE.stored(), false)
}

/// Encodes the state of a state machine. [`decode_state`] accepts the result.
pub(super) fn encode_state<T: Serialize + DeserializeOwned + Sync>(state: &T) -> Result<Vec<u8>> {
    with_enough_stack(Limits::STATE, |limits| encode_within(state, limits, Reading::Strict))
}

/// Hashes the state of a state machine.
pub(super) fn digest_state<T: Serialize + Sync>(state: &T) -> Result<StateDigest> {
    with_enough_stack(Limits::STATE, |limits| hasher::digest(state, limits))
}

/// Hashes a command, whatever the order of its maps and sets.
pub(super) fn fingerprint<T: Serialize>(command: &T) -> Result<u64> {
    hasher::fingerprint(command, Limits::INLINE)
}

/// Decodes the state of a state machine.
pub(super) fn decode_state<T: DeserializeOwned + Send>(bytes: &[u8]) -> Result<T> {
    decode_within(bytes, Limits::STATE.stored(), false)
}

/// Decodes only bytes that pass [`check`].
pub(super) fn decode_checked<T: DeserializeOwned + Send>(bytes: &[u8]) -> Result<T> {
    decode_within(bytes, Limits::MESSAGE, true)
}

fn decode_within<T: DeserializeOwned + Send>(
    bytes: &[u8],
    limits: Limits,
    exact: bool,
) -> Result<T> {
    with_enough_stack(limits, |limits| Ok(reader::read(bytes, limits, exact)?.0))
}

fn encode_within<T: Serialize + DeserializeOwned>(
    value: &T,
    limits: Limits,
    reading: Reading,
) -> Result<Vec<u8>> {
    first_form(&|form| encode_as(value, form, limits, reading))
}

/// Returns the first successful attempt. An attempt returns `None` if its form cannot help.
fn first_form(attempt: &dyn Fn(Form) -> Result<Option<Vec<u8>>>) -> Result<Vec<u8>> {
    let mut reported = None;
    for form in Form::ALL {
        match attempt(form) {
            Ok(Some(bytes)) => return Ok(bytes),
            Ok(None) => {}
            Err(problem) if problem.is_limit() => return Err(problem),
            // Every form would lose that field.
            Err(problem) if matches!(*problem, Problem::Dropped(_)) => return Err(problem),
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
    reading: Reading,
) -> Result<Option<Vec<u8>>> {
    let Some(written) = writer::write(value, form, limits)? else { return Ok(None) };
    let decoded = with_enough_stack(limits, |limits| {
        let (copy, observed) =
            reader::read::<T>(&written.bytes, limits, true).map_err(unreadable)?;
        // Otherwise the type asked for each part by its type and received what it had written.
        if observed.guessed_types || written.is_ambiguous {
            return Ok(Some(shape(&copy, Scope::default(), limits)?.hash));
        }
        if observed.skipped_values
            && reading == Reading::Strict
            && let Some(name) = dropped::find(&copy, &written.bytes, limits)?
        {
            // Once these bytes were stored, every node would stop on them.
            return Err(Problem::Dropped(name).into());
        }
        Ok(None)
    })?;
    if let Some(copy) = decoded
        && copy != shape(value, Scope::default(), limits)?.hash
        && !differs_only_in_ignored_fields(value, &written.bytes, form, limits)?
    {
        return Err(Problem::Changed(std::any::type_name::<T>()).into());
    }
    Ok(Some(written.bytes))
}

/// Whether `bytes` decode to `value` except for fields that the type does not read, as with
/// `skip_deserializing`. A deserializer cannot see what a tagged, untagged or flattened type skips,
/// so each changed field is [probed](writer::write_probe).
fn differs_only_in_ignored_fields<T: Serialize + DeserializeOwned>(
    value: &T,
    bytes: &[u8],
    form: Form,
    limits: Limits,
) -> Result<bool> {
    let mut ignored = Vec::new();
    let mut read = Vec::new();
    'compare: loop {
        let scope = Scope { ignored: &ignored, by_field: true };
        let original = shape(value, scope, limits)?;
        let copy = decoded_shape::<T>(bytes, scope, limits)?;
        if original.hash == copy.hash {
            return Ok(true);
        }
        let mut changed = original.changed_fields(&copy);
        changed.retain(|field| !read.contains(field));
        for field in changed.into_iter().take(FAILED_PROBES_MAX - read.len()) {
            let probe = writer::write_probe(value, field, form, limits)?;
            match decoded_shape::<T>(&probe, Scope { by_field: false, ..scope }, limits) {
                Ok(probed) if probed.hash == copy.hash => {
                    ignored.push(field);
                    continue 'compare;
                }
                Err(problem) if problem.is_limit() && limits.place == Place::Inline => {
                    return Err(problem);
                }
                _ => read.push(field),
            }
        }
        return Ok(false);
    }
}

fn decoded_shape<T: Serialize + DeserializeOwned>(
    bytes: &[u8],
    scope: Scope<'_>,
    limits: Limits,
) -> Result<Shape> {
    with_enough_stack(limits, |limits| {
        shape(&reader::read::<T>(bytes, limits, true)?.0, scope, limits)
    })
}

fn unreadable(problem: Box<Problem>) -> Box<Problem> {
    if problem.is_limit() { problem } else { Problem::Unreadable(problem.to_string()).into() }
}
