//! A serializer of bounded depth that writes a value in one [`Form`] or hashes its shape.
//!
//! It calls `rmp` directly. An adapter around rmp-serde's serializer would add stack frames at every
//! level, and messages cannot be moved to a larger stack. Tests compare the bytes of the two.

use std::cell::Cell;

use rmp::encode::{self as put, ByteBuf};
use serde::ser::{self, Serialize, Serializer};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::{
    Form, Limits, Problem, Result,
    depth::{Depth, Nesting, stack_position},
    other,
};

pub(super) struct Written {
    pub(super) bytes: Vec<u8>,
    /// Another value of the same type may have the same bytes.
    pub(super) is_ambiguous: bool,
}

/// Encodes a value. Returns `None` if it makes no use of one of the form's features.
pub(super) fn write<T: Serialize>(
    value: &T,
    form: Form,
    limits: Limits,
) -> Result<Option<Written>> {
    let mut writer = Writer::new(Output::Bytes(ByteBuf::new()), form, limits);
    value.serialize(&mut writer)?;
    Ok(writer.into_written())
}

/// Hashes the types, variants, fields and element counts of a value.
///
/// The order of elements is left out, because hash maps and sets do not keep it. So is the content
/// of numbers and strings, which MessagePack preserves.
pub(super) fn shape<T: Serialize>(value: &T, ignored: &[u64], limits: Limits) -> Result<[u64; 2]> {
    shape_of(&|writer| value.serialize(writer), ignored, limits)
}

fn shape_of(
    serialize: &dyn Fn(&mut Writer<'_>) -> Result<()>,
    ignored: &[u64],
    limits: Limits,
) -> Result<[u64; 2]> {
    let mut hashes = [0; 2];
    // An `Ipv4Addr` looks like `[u8; 4]` in one mode and like a `String` in the other.
    for (hash, form) in hashes.iter_mut().zip([Form::PLAIN, Form::READABLE]) {
        let mut writer = Writer::new(Output::Shape { hash, ignored }, form, limits);
        let result = serialize(&mut writer);
        let depends_on_mode = writer.depends_on_mode.get();
        match result {
            Ok(()) => {}
            // A type may support only one mode.
            Err(problem) if depends_on_mode && !problem.is_depth() => *hash = 0,
            Err(problem) => return Err(problem),
        }
        if !depends_on_mode {
            break;
        }
    }
    Ok(hashes)
}

pub(super) fn hash_name(name: &str) -> u64 {
    xxh3_64(name.as_bytes())
}

enum Output<'a> {
    Bytes(ByteBuf),
    /// `hash` is the sum of the paths of all parts outside the `ignored` fields.
    Shape {
        hash: &'a mut u64,
        ignored: &'a [u64],
    },
}

struct Writer<'a> {
    output: Output<'a>,
    form: Form,
    limits: Limits,
    stack_base: usize,
    depth: Depth,
    /// Hash of the types and names from the root to the current part.
    path: u64,
    /// The number of `Some`s entered since the last byte was written.
    open_somes: usize,
    some_counts: Vec<u8>,
    has_bytes: bool,
    is_ambiguous: bool,
    depends_on_mode: Cell<bool>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Sequence,
    Tuple,
    Map,
}

impl Kind {
    fn put_header(self, to: &mut ByteBuf, length: u32) {
        let _infallible = match self {
            Self::Sequence | Self::Tuple => put::write_array_len(to, length),
            Self::Map => put::write_map_len(to, length),
        };
    }
}

fn length(length: usize) -> Result<u32> {
    u32::try_from(length).map_err(|_| {
        other(format_args!("length {length} exceeds the limit of {}; split the value", u32::MAX))
    })
}

impl<'a> Writer<'a> {
    fn new(output: Output<'a>, form: Form, limits: Limits) -> Self {
        Self {
            output,
            form,
            limits,
            stack_base: stack_position(),
            depth: Depth::default(),
            path: 0,
            open_somes: 0,
            some_counts: Vec::new(),
            has_bytes: false,
            is_ambiguous: form != Form::PLAIN,
            depends_on_mode: Cell::new(false),
        }
    }

    fn into_written(self) -> Option<Written> {
        let Output::Bytes(bytes) = self.output else { return None };
        if self.form.has_some_counts() && self.some_counts.iter().all(|count| *count == 0)
            || self.form.has_byte_arrays() && !self.has_bytes
        {
            return None;
        }
        let mut bytes = bytes.into_vec();
        self.form.prepend_header(&self.some_counts, &mut bytes);
        Some(Written { bytes, is_ambiguous: self.is_ambiguous })
    }

    /// Adds a step to the path, and the path to the shape.
    fn note(&mut self, step: impl AsRef<[u8]>) {
        if let Output::Shape { hash, .. } = &mut self.output {
            self.path = xxh3_64_with_seed(step.as_ref(), self.path);
            **hash = hash.wrapping_add(self.path);
        }
    }

    fn put<R>(&mut self, step: &str, write: impl FnOnce(&mut ByteBuf) -> R) {
        self.note(step);
        self.open_somes = 0;
        if let Output::Bytes(bytes) = &mut self.output {
            let _infallible = write(bytes);
        }
    }

    fn put_name(&mut self, name: &str) {
        self.put(name, |to| put::write_str(to, name));
    }

    fn put_variant(&mut self, name: &str, variant: &str) {
        self.put(name, |to| put::write_map_len(to, 1));
        self.put_name(variant);
    }

    fn put_nil(&mut self, step: &str) -> Result<()> {
        self.is_ambiguous |= self.open_somes > 0;
        if self.form.has_some_counts() {
            let count = u8::try_from(self.open_somes);
            self.some_counts.push(count.map_err(|_| Problem::TooDeep(u8::MAX.into()))?);
        }
        self.put(step, put::write_nil);
        Ok(())
    }

    fn put_wide(&mut self, step: &str, value: Option<i128>, bytes: [u8; 16]) {
        let value = value.filter(|_| self.form != Form::PLAIN);
        match value.map(|value| (u64::try_from(value), i64::try_from(value))) {
            Some((Ok(value), _)) => self.put(step, |to| put::write_uint(to, value)),
            Some((_, Ok(value))) => self.put(step, |to| put::write_sint(to, value)),
            _ => self.put(step, |to| put::write_bin(to, &bytes)),
        }
    }

    fn position(&self) -> usize {
        match &self.output {
            Output::Bytes(bytes) => bytes.as_slice().len(),
            Output::Shape { .. } => 0,
        }
    }

    /// Descends into a part. The enclosing [`Compound`] resets the depth before its next element.
    fn enter(&mut self, step: &str, nesting: Nesting) -> Result<()> {
        self.note(step);
        self.depth = self.depth.inside(nesting);
        if !self.limits.allow(self.depth) {
            return Err(self.limits.exceeded());
        }
        if self.stack_base.abs_diff(stack_position()) > self.limits.stack {
            return Err(Problem::OutOfStack(self.depth.levels).into());
        }
        Ok(())
    }

    fn begin(&mut self, name: &str, kind: Kind, declared: usize) -> Result<Compound<'_, 'a>> {
        self.enter(name, Nesting::Level)?;
        let (start, declared) = (self.position(), length(declared)?);
        self.put("", |to| kind.put_header(to, declared));
        let (depth, path) = (self.depth, self.path);
        Ok(Compound { writer: self, kind, start, declared, count: 0, depth, path })
    }

    /// Rewrites the `(tag, bytes)` tuple at `start` as a MessagePack extension, as rmp-serde does.
    fn make_extension(&mut self, start: usize) -> Result<()> {
        let Output::Bytes(bytes) = &mut self.output else { return Ok(()) };
        let tuple = bytes.as_mut_vec().split_off(start);
        let (tag, data): (i8, &[u8]) = rmp_serde::from_slice(&tuple).map_err(other)?;
        let _infallible = put::write_ext_meta(bytes, length(data.len())?, tag);
        bytes.as_mut_vec().extend(data);
        Ok(())
    }
}

macro_rules! scalars {
    ($($method:ident($type:ty, $write:ident))*) => {$(
        fn $method(self, value: $type) -> Result<()> {
            self.put(stringify!($type), |to| put::$write(to, value.into()));
            Ok(())
        }
    )*};
}

type Name = &'static str;

impl<'w, 'a> Serializer for &'w mut Writer<'a> {
    type Ok = ();
    type Error = Box<Problem>;
    type SerializeSeq = Compound<'w, 'a>;
    type SerializeTuple = Compound<'w, 'a>;
    type SerializeTupleStruct = Compound<'w, 'a>;
    type SerializeTupleVariant = Compound<'w, 'a>;
    type SerializeMap = Compound<'w, 'a>;
    type SerializeStruct = Compound<'w, 'a>;
    type SerializeStructVariant = Compound<'w, 'a>;

    scalars! {
        serialize_bool(bool, write_bool) serialize_f32(f32, write_f32) serialize_f64(f64, write_f64)
        serialize_i8(i8, write_sint) serialize_i16(i16, write_sint)
        serialize_i32(i32, write_sint) serialize_i64(i64, write_sint)
        serialize_u8(u8, write_uint) serialize_u16(u16, write_uint)
        serialize_u32(u32, write_uint) serialize_u64(u64, write_uint)
    }

    fn is_human_readable(&self) -> bool {
        self.depends_on_mode.set(true);
        self.form.is_readable()
    }

    fn serialize_i128(self, value: i128) -> Result<()> {
        self.put_wide("i128", Some(value), value.to_be_bytes());
        Ok(())
    }

    fn serialize_u128(self, value: u128) -> Result<()> {
        self.put_wide("u128", value.try_into().ok(), value.to_be_bytes());
        Ok(())
    }

    fn serialize_char(self, value: char) -> Result<()> {
        self.put("char", |to| put::write_str(to, value.encode_utf8(&mut [0; 4])));
        Ok(())
    }

    fn serialize_str(self, value: &str) -> Result<()> {
        length(value.len())?;
        self.put("str", |to| put::write_str(to, value));
        Ok(())
    }

    fn serialize_bytes(self, value: &[u8]) -> Result<()> {
        self.has_bytes = true;
        if self.form.has_byte_arrays() {
            return self.collect_seq(value);
        }
        length(value.len())?;
        self.put("bytes", |to| put::write_bin(to, value));
        Ok(())
    }

    fn serialize_none(self) -> Result<()> {
        self.put_nil("None")
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<()> {
        self.enter("Some", Nesting::Wrapper)?;
        self.open_somes += 1;
        value.serialize(self)
    }

    fn serialize_unit(self) -> Result<()> {
        self.put_nil("()")
    }

    fn serialize_unit_struct(self, name: Name) -> Result<()> {
        if self.form != Form::PLAIN {
            return self.put_nil(name);
        }
        self.put(name, |to| put::write_array_len(to, 0));
        Ok(())
    }

    fn serialize_unit_variant(self, name: Name, _: u32, variant: Name) -> Result<()> {
        self.note(name);
        self.put_name(variant);
        Ok(())
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, name: Name, value: &T) -> Result<()> {
        self.enter(name, Nesting::Wrapper)?;
        let start = self.position();
        value.serialize(&mut *self)?;
        if name == rmp_serde::MSGPACK_EXT_STRUCT_NAME { self.make_extension(start) } else { Ok(()) }
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        name: Name,
        _: u32,
        variant: Name,
        value: &T,
    ) -> Result<()> {
        self.put_variant(name, variant);
        self.enter(variant, Nesting::Level)?;
        value.serialize(self)
    }

    fn serialize_seq(self, len: Option<usize>) -> Result<Compound<'w, 'a>> {
        self.begin("sequence", Kind::Sequence, len.unwrap_or(0))
    }

    fn serialize_tuple(self, len: usize) -> Result<Compound<'w, 'a>> {
        self.begin("tuple", Kind::Tuple, len)
    }

    fn serialize_tuple_struct(self, name: Name, len: usize) -> Result<Compound<'w, 'a>> {
        self.begin(name, Kind::Tuple, len)
    }

    fn serialize_tuple_variant(
        self,
        name: Name,
        _: u32,
        variant: Name,
        len: usize,
    ) -> Result<Compound<'w, 'a>> {
        self.put_variant(name, variant);
        self.begin(variant, Kind::Tuple, len)
    }

    fn serialize_map(self, len: Option<usize>) -> Result<Compound<'w, 'a>> {
        // A struct with flattened fields has no length.
        self.is_ambiguous |= len.is_none();
        self.begin("map", Kind::Map, len.unwrap_or(0))
    }

    fn serialize_struct(self, name: Name, len: usize) -> Result<Compound<'w, 'a>> {
        self.begin(name, Kind::Map, len)
    }

    fn serialize_struct_variant(
        self,
        name: Name,
        _: u32,
        variant: Name,
        len: usize,
    ) -> Result<Compound<'w, 'a>> {
        self.put_variant(name, variant);
        self.begin(variant, Kind::Map, len)
    }
}

/// An array or map that is being written.
struct Compound<'w, 'a> {
    writer: &'w mut Writer<'a>,
    kind: Kind,
    /// The position of the header, which holds the `declared` length.
    start: usize,
    declared: u32,
    count: usize,
    depth: Depth,
    path: u64,
}

impl<'a> Compound<'_, 'a> {
    const fn resume(&mut self) {
        (self.writer.depth, self.writer.path) = (self.depth, self.path);
    }

    fn element(&mut self) -> &mut Writer<'a> {
        self.resume();
        self.count += 1;
        if self.kind == Kind::Tuple {
            self.writer.note(self.count.to_le_bytes());
        }
        self.writer
    }

    /// Begins a field. Returns `None` if the field is to be left out.
    fn field(&mut self, name: &str) -> Option<&mut Writer<'a>> {
        if let Output::Shape { ignored, .. } = self.writer.output
            && ignored.contains(&hash_name(name))
        {
            return None;
        }
        self.element().put_name(name);
        Some(self.writer)
    }

    /// Corrects the header if the length was unknown or wrong.
    fn finish(self) -> Result<()> {
        let count = length(self.count)?;
        if let Output::Bytes(bytes) = &mut self.writer.output
            && count != self.declared
        {
            let [old, new] = [self.declared, count].map(|length| {
                let mut header = ByteBuf::new();
                self.kind.put_header(&mut header, length);
                header.into_vec()
            });
            bytes.as_mut_vec().splice(self.start..self.start + old.len(), new);
        }
        Ok(())
    }
}

macro_rules! arrays {
    ($($trait:ident::$method:ident)*) => {$(
        impl ser::$trait for Compound<'_, '_> {
            type Ok = ();
            type Error = Box<Problem>;

            fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
                value.serialize(self.element())
            }

            fn end(self) -> Result<()> {
                self.finish()
            }
        }
    )*};
}

arrays! {
    SerializeSeq::serialize_element SerializeTuple::serialize_element
    SerializeTupleStruct::serialize_field SerializeTupleVariant::serialize_field
}

macro_rules! structs {
    ($($trait:ident)*) => {$(
        impl ser::$trait for Compound<'_, '_> {
            type Ok = ();
            type Error = Box<Problem>;

            fn serialize_field<T: Serialize + ?Sized>(&mut self, name: Name, value: &T) -> Result<()> {
                let Some(writer) = self.field(name) else { return Ok(()) };
                value.serialize(writer)
            }

            fn skip_field(&mut self, _: Name) -> Result<()> {
                self.writer.is_ambiguous = true;
                Ok(())
            }

            fn end(self) -> Result<()> {
                self.finish()
            }
        }
    )*};
}

structs! { SerializeStruct SerializeStructVariant }

impl ser::SerializeMap for Compound<'_, '_> {
    type Ok = ();
    type Error = Box<Problem>;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<()> {
        key.serialize(self.element())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
        self.resume();
        self.writer.note("value");
        value.serialize(&mut *self.writer)
    }

    fn end(self) -> Result<()> {
        self.finish()
    }
}
