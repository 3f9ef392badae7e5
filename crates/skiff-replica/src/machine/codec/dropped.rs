//! Finds a field that has a value, but that a type drops while it decodes.
//!
//! # The problem
//!
//! Serde skips unknown fields. A deserializer cannot even see that happen in a tagged, untagged or
//! flattened type, which reads from serde's own buffer.
//!
//! # The design
//!
//! The search runs only if the type has skipped or buffered something.
//!
//! 1. The decoded value is encoded again. Usually that gives the input, and nothing is lost.
//! 2. A field with a value that occurs less often in that output than in the input is a *suspect*.
//!    A field that the type writes is never a suspect, even if the type does not read it.
//! 3. A suspect may have been read under an alias. A *probe* wraps its value in an array, and
//!    decodes the input again. Only a field that is dropped leaves the result unchanged.
//!
//! For example, `{mail: "a"}` is encoded again as `{email: "a"}` with an alias, and as
//! `{email: nil}` without. Both make `mail` a suspect, but only the second type accepts the probe
//! `{mail: ["a"]}`.
//!
//! The verdict depends only on the input and the type, so all nodes with one program agree.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Serialize, de::DeserializeOwned};

use super::{
    Form, Limits, Place, Result,
    parts::{Part, Parts, Token, fingerprint, is_blank},
    reader,
    shape::mix,
    with_enough_stack, writer,
};
use crate::types::catch;

/// Each probe decodes and encodes the whole value. Suspects beyond this limit count as read.
const PROBES_MAX: usize = 64;
/// The number of suspects that stand for all others of their [kind](Field::kind).
const SAMPLES_MAX: usize = 8;
/// The header of an array with one element. It adds no nil, so the `Some` counts stay valid.
const WRAPPER: u8 = 0x91;
/// A name comes from outside, and goes into error messages.
const NAME_CHARS_MAX: usize = 100;

/// A decoded value.
pub(in crate::machine) struct Decoded<T> {
    pub(in crate::machine) value: T,
    /// The name of a field whose value is not in `value`.
    pub(in crate::machine) dropped: Option<String>,
}

#[inline]
pub(super) fn decode<T: Serialize + DeserializeOwned + Send>(
    bytes: &[u8],
    limits: Limits,
    exact: bool,
) -> Result<Decoded<T>> {
    with_enough_stack(limits, |limits| {
        let (value, observed) = reader::read(bytes, limits, exact)?;
        let may_drop = observed.skipped_values || observed.guessed_types;
        let dropped = if may_drop { find(&value, bytes, limits)? } else { None };
        Ok(Decoded { value, dropped })
    })
}

/// Names a field that was dropped when `bytes` were decoded to `value`.
#[inline(never)]
pub(super) fn find<T: Serialize + DeserializeOwned>(
    value: &T,
    bytes: &[u8],
    limits: Limits,
) -> Result<Option<String>> {
    let (form, _, input) = Form::split(bytes)?;
    let rewrite = |value: &T| writer::write_every_field(value, form, limits);
    let Some(output) = attempt(limits, &|| rewrite(value))? else { return Ok(None) };
    if output == input {
        return Ok(None);
    }
    search(bytes, input, &output, &|probe| {
        attempt(limits, &|| rewrite(&reader::read(probe, limits, false)?.0))
    })
}

/// Runs the type's code on input that it may not expect. Returns `None` if that fails or panics,
/// and an error only if a larger stack may help.
fn attempt(limits: Limits, work: &dyn Fn() -> Result<Vec<u8>>) -> Result<Option<Vec<u8>>> {
    match catch(|| Ok(work())) {
        Ok(Ok(output)) => Ok(Some(output)),
        Ok(Err(problem)) if problem.is_limit() && limits.place == Place::Inline => Err(problem),
        _ => Ok(None),
    }
}

/// Decodes bytes and encodes the result, as [`attempt`] reports it.
type RoundTrip<'a> = &'a dyn Fn(&[u8]) -> Result<Option<Vec<u8>>>;

/// `input` is `bytes` without the header of its form, and `output` is its round trip.
fn search(
    bytes: &[u8],
    input: &[u8],
    output: &[u8],
    round_trip: RoundTrip<'_>,
) -> Result<Option<String>> {
    let expected = fingerprint(output);
    if fingerprint(input) == expected {
        return Ok(None);
    }
    let is_ignored = |field: Field<'_>| -> Result<bool> {
        let before = &bytes[..bytes.len() - field.value.len()];
        let result = round_trip(&[before, &[WRAPPER], field.value].concat())?;
        Ok(result.is_some_and(|output| fingerprint(&output) == expected))
    };
    let census = Census::take(input, output);
    // The kinds of field that the type writes but does not read, as with `skip_deserializing`.
    let mut unread = BTreeSet::new();
    let mut suspects = census.suspects(input, &unread).into_iter();
    for _ in 0..PROBES_MAX {
        let Some(Suspect { field, within }) = suspects.next() else { break };
        if !is_ignored(field)? {
            continue;
        }
        // Whatever is inside such a field is discarded on purpose, and may be the program's own.
        if let Some(within) = within
            && is_ignored(within)?
        {
            unread.insert(within.kind());
            suspects = census.suspects(input, &unread).into_iter();
            continue;
        }
        let name = String::from_utf8_lossy(field.name);
        return Ok(Some(name.escape_debug().take(NAME_CHARS_MAX).collect()));
    }
    Ok(None)
}

/// An entry of a map whose key is a string. Without the type, a struct looks like any other map.
#[derive(Clone, Copy)]
struct Field<'a> {
    name: &'a [u8],
    path: u64,
    level: usize,
    /// The input from the header of its map on.
    map: &'a [u8],
    /// The input from its value on.
    value: &'a [u8],
}

impl<'a> Field<'a> {
    fn of(part: &Part<'a>) -> Option<Self> {
        let Part { token, path, level, key_of, rest } = *part;
        Some(Self { map: key_of?, name: token.text()?, path, level, value: rest })
    }

    /// A hash that is equal for the same field in all rows of a table.
    fn kind(&self) -> u64 {
        let mut map = self.map;
        let length = Token::take(&mut map).map_or(0, Token::children);
        let first_name = Token::take(&mut map).and_then(Token::text).unwrap_or_default();
        let place = mix(length, self.level.to_le_bytes());
        mix(mix(place, first_name), self.name)
    }

    /// The first value of its map, if that is a string. A tagged enum has its variant there.
    fn tag(&self) -> Option<&'a [u8]> {
        let mut map = self.map;
        let _header = Token::take(&mut map)?;
        let _key = Token::take(&mut map)?;
        Token::take(&mut map)?.text()
    }
}

struct Suspect<'a> {
    field: Field<'a>,
    /// The nearest field around it that the type writes.
    within: Option<Field<'a>>,
}

/// A field around the current part of the input.
struct Ancestor<'a> {
    field: Field<'a>,
    /// Whether the output has its path.
    has_path: bool,
    /// The nearest field that the type writes: this one, or one around it.
    written: Option<Field<'a>>,
    /// Whether nothing inside it is a suspect.
    is_cleared: bool,
}

/// The fields of the input and of the output, as sorted hashes.
struct Census {
    input_paths: Vec<u64>,
    output_paths: Vec<u64>,
    output_names: Vec<u64>,
}

impl Census {
    fn take(input: &[u8], output: &[u8]) -> Self {
        let sorted = |bytes, hash: fn(Field<'_>) -> u64| {
            let fields = Parts::of(bytes).filter_map(|part| Field::of(&part));
            let mut hashes: Vec<_> = fields.map(hash).collect();
            hashes.sort_unstable();
            hashes
        };
        Self {
            input_paths: sorted(input, |field| field.path),
            output_paths: sorted(output, |field| field.path),
            output_names: sorted(output, |field| mix(0, field.name)),
        }
    }

    /// Samples of the suspects. The first of each kind precede all others, so that a frequent alias
    /// does not use up the probes.
    fn suspects<'a>(&self, input: &'a [u8], unread: &BTreeSet<u64>) -> Vec<Suspect<'a>> {
        let mut rounds: [Vec<Suspect<'a>>; SAMPLES_MAX] = Default::default();
        // For each kind, the variants that were sampled.
        let mut sampled = BTreeMap::<u64, BTreeSet<_>>::new();
        let mut ancestors = Vec::<Ancestor<'a>>::new();
        for part in Parts::of(input) {
            // A key ends the previous entry of its map.
            let ended_level = if part.key_of.is_some() { part.level } else { part.level + 1 };
            while ancestors.last().is_some_and(|last| last.field.level >= ended_level) {
                ancestors.pop();
            }
            let Some(field) = Field::of(&part) else { continue };
            let parent = ancestors.last();
            if parent.is_some_and(|parent| parent.is_cleared) {
                continue;
            }
            let written_times = count(&self.output_paths, field.path);
            let has_path = written_times > 0;
            // An alias changes the paths of all fields inside it, so only their names can match.
            let has_moved = parent.is_some_and(|parent| !parent.has_path)
                && count(&self.output_names, mix(0, field.name)) > 0;
            let within = parent.and_then(|parent| parent.written);
            let mut is_cleared = !unread.is_empty() && unread.contains(&field.kind());
            if !is_cleared && !has_moved && written_times < count(&self.input_paths, field.path) {
                let variant = (parent.map(|parent| parent.field.name), field.tag());
                let variants = sampled.get(&field.kind());
                let round = variants.map_or(0, BTreeSet::len);
                let is_new = variants.is_none_or(|variants| !variants.contains(&variant));
                if is_new && round < SAMPLES_MAX {
                    is_cleared = is_blank(field.value);
                    if !is_cleared {
                        sampled.entry(field.kind()).or_default().insert(variant);
                        rounds[round].push(Suspect { field, within });
                    }
                }
            }
            if rounds[0].len() == PROBES_MAX {
                break;
            }
            let written = if has_path || has_moved { Some(field) } else { within };
            ancestors.push(Ancestor { field, has_path, written, is_cleared });
        }
        rounds.into_iter().flatten().collect()
    }
}

fn count(sorted: &[u64], hash: u64) -> usize {
    let start = sorted.partition_point(|other| *other < hash);
    sorted[start..].partition_point(|other| *other == hash)
}
