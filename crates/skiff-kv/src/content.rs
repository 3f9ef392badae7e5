//! Streaming encoder and decoder for snapshots, for stores that do not fit in memory.
//!
//! The encoding is that of a [`Kv`](crate::Kv) with the same pairs, so nodes with different storage
//! engines can exchange snapshots. It is a `MessagePack` map with the single field `pairs`, which
//! maps strings to bytes in key order.

use std::{
    cell::RefCell,
    fmt,
    io::{self, BufReader, Read, Write},
};

use serde::{
    Deserializer, Serialize, Serializer,
    de::{DeserializeSeed, IgnoredAny, MapAccess, Visitor},
    ser::{Error as _, SerializeMap, SerializeStruct},
};
use skiff::MachineError;

/// The only field of a state.
const FIELD: &str = "pairs";
/// How much is read at once.
const BUFFER: usize = 64 << 10;

/// A callback for each pair. An error ends the iteration.
type Tell<'a> = dyn FnMut(&str, &[u8]) -> io::Result<()> + 'a;

/// Writes a snapshot of `count` pairs. `each` must pass them to its callback in key order.
///
/// # Errors
///
/// If `each` fails or yields a different number of pairs, or if writing to `to` fails.
pub fn write(
    mut to: &mut dyn Write,
    count: usize,
    each: impl FnOnce(&mut Tell<'_>) -> io::Result<()>,
) -> io::Result<()> {
    let state = State { count, each: RefCell::new(Some(each)) };
    rmp_serde::encode::write_named(&mut to, &state).map_err(io::Error::other)
}

/// Reads a snapshot and calls `each` for every pair. Memory is allocated for the bytes actually
/// read, never for a declared length.
///
/// # Errors
///
/// If the snapshot is malformed or has trailing bytes, or if `from` or `each` fails.
pub fn read(
    from: &mut dyn Read,
    mut each: impl FnMut(&str, &[u8]) -> Result<(), MachineError>,
) -> Result<(), MachineError> {
    let mut from = BufReader::with_capacity(BUFFER, from);
    let mut reader = Reading { each: &mut each, found: false };
    reader.deserialize(&mut rmp_serde::Deserializer::new(&mut from)).map_err(MachineError::new)?;
    if !reader.found {
        return Err(MachineError::new("the snapshot has no `pairs` field"));
    }
    match from.read(&mut [0])? {
        0 => Ok(()),
        _ => Err(MachineError::new("trailing bytes after the last pair")),
    }
}

/// The pairs to serialize.
struct State<F> {
    count: usize,
    /// Consumed by the serializer.
    each: RefCell<Option<F>>,
}

impl<F: FnOnce(&mut Tell<'_>) -> io::Result<()>> Serialize for State<F> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut state = to.serialize_struct("Kv", 1)?;
        state.serialize_field(FIELD, &Pairs(self))?;
        state.end()
    }
}

struct Pairs<'a, F>(&'a State<F>);

impl<F: FnOnce(&mut Tell<'_>) -> io::Result<()>> Serialize for Pairs<'_, F> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let Self(State { count, each }) = self;
        let each =
            each.take().ok_or_else(|| S::Error::custom("the snapshot was already written"))?;
        let mut pairs = to.serialize_map(Some(*count))?;
        let mut told = 0;
        each(&mut |key, value| {
            told += 1;
            let put = pairs.serialize_entry(key, &Value(value));
            put.map_err(|error| io::Error::other(error.to_string()))
        })
        .map_err(S::Error::custom)?;
        if told != *count {
            return Err(S::Error::custom(format!("expected {count} pairs, got {told}")));
        }
        pairs.end()
    }
}

struct Value<'a>(&'a [u8]);

impl Serialize for Value<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_bytes(self.0)
    }
}

/// The callback of [`read`].
trait OnPair: FnMut(&str, &[u8]) -> Result<(), MachineError> {}

impl<F: FnMut(&str, &[u8]) -> Result<(), MachineError>> OnPair for F {}

/// A state that is read.
struct Reading<'a, F> {
    each: &'a mut F,
    found: bool,
}

impl<'de, F: OnPair> DeserializeSeed<'de> for &mut Reading<'_, F> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<(), D::Error> {
        from.deserialize_map(self)
    }
}

impl<'de, F: OnPair> Visitor<'de> for &mut Reading<'_, F> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a key-value snapshot")
    }

    /// Fields that are not known are skipped, as everywhere.
    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        while let Some(field) = map.next_key::<String>()? {
            if field == FIELD && !self.found {
                self.found = true;
                map.next_value_seed(InPairs(&mut *self.each))?;
            } else {
                map.next_value::<IgnoredAny>()?;
            }
        }
        Ok(())
    }
}

struct InPairs<'a, F>(&'a mut F);

impl<'de, F: OnPair> DeserializeSeed<'de> for InPairs<'_, F> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<(), D::Error> {
        from.deserialize_map(self)
    }
}

impl<'de, F: OnPair> Visitor<'de> for InPairs<'_, F> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map of keys to values")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        while let Some(key) = map.next_key::<String>()? {
            map.next_value_seed(InValue { key: &key, each: &mut *self.0 })?;
        }
        Ok(())
    }
}

struct InValue<'a, F> {
    key: &'a str,
    each: &'a mut F,
}

impl<'de, F: OnPair> DeserializeSeed<'de> for InValue<'_, F> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<(), D::Error> {
        from.deserialize_bytes(self)
    }
}

impl<F: OnPair> Visitor<'_> for InValue<'_, F> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a byte string")
    }

    fn visit_bytes<E: serde::de::Error>(self, value: &[u8]) -> Result<(), E> {
        (self.each)(self.key, value).map_err(E::custom)
    }
}

#[cfg(test)]
mod tests;
