//! A serializer that computes the [digest](crate::machine::digest) of a value, or a sample of it.
//!
//! Values that MessagePack writes alike have one hash. A program can therefore widen an integer, or
//! wrap a field in an `Option` or a newtype, without changing its digest.

use std::{any::type_name, collections::BTreeMap};

use serde::ser::{self, Serialize, Serializer};

use super::{
    Limits, Problem, Result,
    depth::{Depth, Nesting, stack_position},
    other,
};
use crate::machine::digest::{
    Collection, DigestBuilder, DigestSource, FieldPath, StateDigest, ValueHash,
};

/// A sample covers this many values in full. Encoding them takes about a millisecond.
const SAMPLE_VALUES: usize = 16 << 10;
/// Text and byte strings count as one value for each so many bytes.
const BYTES_PER_VALUE: usize = 64;
/// Beyond those values, a sample covers the fields and the first element down to this depth.
const SAMPLE_LEVELS: usize = 12;
/// The types that can change behind a shared reference have one of these in their name.
const SHARED_MUTABLE: [&str; 5] = ["Mutex<", "RwLock<", "::atomic::", "dashmap::", "arc_swap::"];

/// A part of the type name of a field that has `serialize_with`, which hides the field's own type.
const HIDING_TYPE: &str = "__SerializeWith";

/// The result of a quick look at a value of any size.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::machine) struct Sample {
    hash: ValueHash,
    /// Whether the sample covers the whole value.
    pub(in crate::machine) is_complete: bool,
    /// Whether the value has a type that a clone may share and change, such as a `Mutex`.
    pub(in crate::machine) has_lock: bool,
}

pub(super) fn digest<T: Serialize>(value: &T, limits: Limits) -> Result<StateDigest> {
    let mut walk = Walk::new(limits, None);
    let hash = walk.root().visit(value)?;
    Ok(walk.builder.finish(hash))
}

/// Hashes a command. Unlike in a digest, the order of a sequence counts unless that is a set. A field
/// that is `None` does not count, so that a deployment may add one.
pub(super) fn fingerprint<T: Serialize>(value: &T, limits: Limits) -> Result<u64> {
    let mut walk = Walk { is_fingerprint: true, ..Walk::new(limits, None) };
    Ok(walk.root().visit(value)?.whole())
}

/// Samples a value. That takes bounded time, except that a field with `serialize_with` is covered in
/// full, because it may be a lock. `None` if the value's `Serialize` fails.
pub(in crate::machine) fn sample<T: Serialize>(value: &T) -> Option<Sample> {
    let mut walk = Walk::new(Limits::INLINE, Some(SAMPLE_VALUES));
    let hash = walk.root().visit(value).ok()?;
    let is_complete = !walk.has_skipped && walk.budget != Some(0);
    Some(Sample { hash, is_complete, has_lock: walk.types.values().any(|facts| facts.is_lock) })
}

/// The state of one traversal.
struct Walk {
    builder: DigestBuilder,
    limits: Limits,
    stack_base: usize,
    /// The number of values that a sample may still cover in full; `None` for a digest.
    budget: Option<usize>,
    /// The hash of a collection whose rest is being skipped.
    truncated: Option<ValueHash>,
    has_skipped: bool,
    is_fingerprint: bool,
    /// The types in a sample, by the address of their name.
    types: BTreeMap<usize, TypeFacts>,
}

struct TypeFacts {
    is_lock: bool,
    is_hiding: bool,
}

impl TypeFacts {
    fn of(name: &str) -> Self {
        let is_lock = SHARED_MUTABLE.iter().any(|part| name.contains(part));
        Self { is_lock, is_hiding: name.contains(HIDING_TYPE) }
    }
}

impl Walk {
    fn new(limits: Limits, budget: Option<usize>) -> Self {
        Self {
            builder: DigestBuilder::new(DigestSource::Serde),
            limits,
            stack_base: stack_position(),
            budget,
            truncated: None,
            has_skipped: false,
            is_fingerprint: false,
            types: BTreeMap::new(),
        }
    }

    fn root(&mut self) -> Hasher<'_> {
        Hasher { walk: self, path: FieldPath::default(), depth: Depth::default(), is_hidden: false }
    }

    const fn spend(&mut self, values: usize) {
        if let Some(budget) = &mut self.budget {
            *budget = budget.saturating_sub(values);
        }
    }
}

/// Hashes one value.
struct Hasher<'w> {
    walk: &'w mut Walk,
    path: FieldPath,
    depth: Depth,
    /// Whether a sample is inside a field with `serialize_with`.
    is_hidden: bool,
}

impl<'w> Hasher<'w> {
    fn visit<T: Serialize + ?Sized>(self, value: &T) -> Result<ValueHash> {
        let Self { walk, path, depth, mut is_hidden } = self;
        let is_too_deep = !walk.limits.allow(depth) || !walk.limits.allow_stack(walk.stack_base);
        if let Some(budget) = walk.budget {
            walk.spend(1);
            let name = type_name::<T>();
            let facts =
                walk.types.entry(name.as_ptr().addr()).or_insert_with(|| TypeFacts::of(name));
            is_hidden |= facts.is_hiding;
            if is_too_deep || budget == 0 && !is_hidden && depth.levels > SAMPLE_LEVELS {
                walk.has_skipped = true;
                return Ok(nil());
            }
        } else if is_too_deep {
            return Err(walk.limits.exceeded());
        }
        let result = value.serialize(Hasher { walk, path, depth, is_hidden });
        match walk.truncated.take() {
            Some(hash) => Ok(hash),
            None => result,
        }
    }

    const fn inside(self, nesting: Nesting) -> Self {
        Self { depth: self.depth.inside(nesting), ..self }
    }

    fn begin(self, length: Option<usize>, variant: Option<&str>) -> Result<Compound<'w>> {
        Ok(Compound {
            is_ordered: self.walk.is_fingerprint,
            hasher: self.inside(Nesting::Level),
            content: Collection::default(),
            length,
            variant: variant.map(text),
            key: nil(),
            is_field: false,
        })
    }
}

fn nil() -> ValueHash {
    ValueHash::scalar(b'n', &[])
}

fn text(value: &str) -> ValueHash {
    ValueHash::scalar(b't', value.as_bytes())
}

macro_rules! widen {
    ($($method:ident($type:ty) => $wide:ident,)*) => {$(
        fn $method(self, value: $type) -> Result<ValueHash> {
            self.$wide(value.into())
        }
    )*};
}

impl<'w> Serializer for Hasher<'w> {
    type Ok = ValueHash;
    type Error = Box<Problem>;
    type SerializeSeq = Compound<'w>;
    type SerializeTuple = Compound<'w>;
    type SerializeTupleStruct = Compound<'w>;
    type SerializeTupleVariant = Compound<'w>;
    type SerializeMap = Compound<'w>;
    type SerializeStruct = Compound<'w>;
    type SerializeStructVariant = Compound<'w>;

    widen! {
        serialize_i8(i8) => serialize_i128,
        serialize_i16(i16) => serialize_i128,
        serialize_i32(i32) => serialize_i128,
        serialize_i64(i64) => serialize_i128,
        serialize_u8(u8) => serialize_u128,
        serialize_u16(u16) => serialize_u128,
        serialize_u32(u32) => serialize_u128,
        serialize_u64(u64) => serialize_u128,
        serialize_f32(f32) => serialize_f64,
    }

    fn serialize_bool(self, value: bool) -> Result<ValueHash> {
        Ok(ValueHash::scalar(b'?', &[value.into()]))
    }

    fn serialize_i128(self, value: i128) -> Result<ValueHash> {
        Ok(ValueHash::scalar(b'i', &value.to_le_bytes()))
    }

    fn serialize_u128(self, value: u128) -> Result<ValueHash> {
        Ok(ValueHash::scalar(b'i', &value.to_le_bytes()))
    }

    fn serialize_f64(self, value: f64) -> Result<ValueHash> {
        // The sign and the payload of a NaN depend on the processor.
        let value = if value.is_nan() { f64::NAN } else { value };
        Ok(ValueHash::scalar(b'f', &value.to_le_bytes()))
    }

    fn serialize_char(self, value: char) -> Result<ValueHash> {
        Ok(text(value.encode_utf8(&mut [0; 4])))
    }

    fn serialize_str(self, value: &str) -> Result<ValueHash> {
        self.walk.spend(value.len() / BYTES_PER_VALUE);
        Ok(text(value))
    }

    fn serialize_bytes(self, value: &[u8]) -> Result<ValueHash> {
        self.walk.spend(value.len() / BYTES_PER_VALUE);
        Ok(ValueHash::scalar(b'b', value))
    }

    fn serialize_none(self) -> Result<ValueHash> {
        Ok(nil())
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<ValueHash> {
        self.inside(Nesting::Wrapper).visit(value)
    }

    fn serialize_unit(self) -> Result<ValueHash> {
        // Not nil, so that `Some(())` differs from `None`.
        Ok(ValueHash::scalar(b'u', &[]))
    }

    fn serialize_unit_struct(self, _: &str) -> Result<ValueHash> {
        // It has no fields yet, and a program may add some.
        Ok(self.walk.builder.end(&Collection::default()))
    }

    fn serialize_unit_variant(self, _: &str, _: u32, variant: &str) -> Result<ValueHash> {
        Ok(text(variant))
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        _: &str,
        value: &T,
    ) -> Result<ValueHash> {
        self.inside(Nesting::Wrapper).visit(value)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &str,
        _: u32,
        variant: &str,
        value: &T,
    ) -> Result<ValueHash> {
        Ok(text(variant).then(self.inside(Nesting::Level).visit(value)?))
    }

    fn serialize_seq(self, length: Option<usize>) -> Result<Compound<'w>> {
        self.begin(length, None)
    }

    fn collect_seq<I>(self, elements: I) -> Result<ValueHash>
    where
        I: IntoIterator<Item: Serialize>,
    {
        let elements = elements.into_iter();
        let (least, most) = elements.size_hint();
        let mut sequence = self.begin(most.filter(|most| *most == least), None)?;
        // Only the name of its type tells a set from a list.
        let is_set = || type_name::<I>().split('<').next().is_some_and(|it| it.ends_with("Set"));
        sequence.is_ordered = sequence.is_ordered && !is_set();
        for element in elements {
            ser::SerializeSeq::serialize_element(&mut sequence, &element)?;
        }
        sequence.finish()
    }

    fn serialize_tuple(self, length: usize) -> Result<Compound<'w>> {
        self.begin(Some(length), None)
    }

    fn serialize_tuple_struct(self, _: &str, length: usize) -> Result<Compound<'w>> {
        self.begin(Some(length), None)
    }

    fn serialize_tuple_variant(
        self,
        _: &str,
        _: u32,
        variant: &str,
        length: usize,
    ) -> Result<Compound<'w>> {
        self.begin(Some(length), Some(variant))
    }

    fn serialize_map(self, length: Option<usize>) -> Result<Compound<'w>> {
        self.begin(length, None)
    }

    fn serialize_struct(self, _: &str, length: usize) -> Result<Compound<'w>> {
        self.begin(Some(length), None)
    }

    fn serialize_struct_variant(
        self,
        _: &str,
        _: u32,
        variant: &str,
        length: usize,
    ) -> Result<Compound<'w>> {
        self.begin(Some(length), Some(variant))
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

/// Hashes a sequence, tuple, map or struct.
struct Compound<'w> {
    hasher: Hasher<'w>,
    content: Collection,
    /// Whether the order of a sequence's elements counts.
    is_ordered: bool,
    /// The announced number of elements.
    length: Option<usize>,
    variant: Option<ValueHash>,
    /// The key of the current entry of a map, and whether that key is the name of a field.
    key: ValueHash,
    is_field: bool,
}

impl Compound<'_> {
    fn visit<T: Serialize + ?Sized>(&mut self, path: FieldPath, value: &T) -> Result<ValueHash> {
        let Hasher { depth, is_hidden, .. } = self.hasher;
        Hasher { walk: self.hasher.walk, path, depth, is_hidden }.visit(value)
    }

    /// Ends a collection after its first element, if a sample has used its budget. Only an error
    /// ends the collection's loop. The enclosing [`Hasher::visit`] discards that error.
    fn skip_rest_of_sample(&mut self) -> Result<()> {
        let walk = &mut *self.hasher.walk;
        if walk.budget != Some(0) || self.hasher.is_hidden || self.content.count() == 0 {
            return Ok(());
        }
        let length = ValueHash::scalar(b'i', &self.length.unwrap_or(0).to_le_bytes());
        walk.truncated = Some(length.then(walk.builder.end(&self.content)));
        Err(other("the sample ends here"))
    }

    fn position<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
        let hash = self.visit(self.hasher.path, value)?;
        self.content.push(hash);
        Ok(())
    }

    fn field<T: Serialize + ?Sized>(&mut self, name: ValueHash, value: &T) -> Result<()> {
        let path = self.hasher.path.field(name);
        let hash = self.visit(path, value)?;
        if !self.hasher.walk.is_fingerprint {
            self.hasher.walk.builder.add_field(&mut self.content, path, name, hash);
        } else if hash != nil() {
            self.content.add(name.then(hash));
        }
        Ok(())
    }

    fn finish(self) -> Result<ValueHash> {
        let hash = self.hasher.walk.builder.end(&self.content);
        Ok(self.variant.map_or(hash, |variant| variant.then(hash)))
    }
}

impl ser::SerializeSeq for Compound<'_> {
    type Ok = ValueHash;
    type Error = Box<Problem>;

    fn serialize_element<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
        if self.is_ordered {
            return self.position(value);
        }
        self.skip_rest_of_sample()?;
        let hash = self.visit(self.hasher.path, value)?;
        self.content.add(hash);
        Ok(())
    }

    fn end(self) -> Result<ValueHash> {
        self.finish()
    }
}

impl ser::SerializeMap for Compound<'_> {
    type Ok = ValueHash;
    type Error = Box<Problem>;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<()> {
        // A struct with a flattened field is written as a map of unknown length. Its keys are
        // `str`, which no map can own.
        self.is_field = self.length.is_none() && type_name::<T>() == type_name::<str>();
        if !self.is_field {
            self.skip_rest_of_sample()?;
        }
        self.key = self.visit(self.hasher.path, key)?;
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
        if self.is_field {
            return self.field(self.key, value);
        }
        let hash = self.visit(self.hasher.path, value)?;
        self.content.add(self.key.then(hash));
        Ok(())
    }

    fn end(self) -> Result<ValueHash> {
        self.finish()
    }
}

macro_rules! tuples {
    ($($name:ident::$method:ident),*) => {$(
        impl ser::$name for Compound<'_> {
            type Ok = ValueHash;
            type Error = Box<Problem>;

            fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
                self.position(value)
            }

            fn end(self) -> Result<ValueHash> {
                self.finish()
            }
        }
    )*};
}

tuples!(
    SerializeTuple::serialize_element,
    SerializeTupleStruct::serialize_field,
    SerializeTupleVariant::serialize_field
);

macro_rules! structs {
    ($($name:ident),*) => {$(
        impl ser::$name for Compound<'_> {
            type Ok = ValueHash;
            type Error = Box<Problem>;

            fn serialize_field<T: Serialize + ?Sized>(&mut self, name: &str, value: &T) -> Result<()> {
                self.field(text(name), value)
            }

            /// Without this, a member that has a value in the field would seem to have another
            /// program, and the field would not be compared.
            fn skip_field(&mut self, name: &str) -> Result<()> {
                self.field(text(name), &None::<()>)
            }

            fn end(self) -> Result<ValueHash> {
                self.finish()
            }
        }
    )*};
}

structs!(SerializeStruct, SerializeStructVariant);
