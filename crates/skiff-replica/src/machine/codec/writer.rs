//! A serializer of bounded depth that writes a value in one [`Form`] or hashes its shape.
//!
//! It calls `rmp` directly. An adapter around rmp-serde's serializer would add stack frames at
//! every level, and messages cannot be moved to a larger stack. Tests compare the bytes of the two.

mod compound;

use std::{any::type_name, cell::Cell, net::SocketAddrV6};

use rmp::encode::{self as put, ByteBuf};
use serde::ser::{Serialize, Serializer};

use self::compound::Compound;
use super::{
    Form, Limits, Problem, Result,
    depth::{Depth, Nesting, stack_position},
    other,
    shape::{FieldId, Scope, Shape, mix},
};

/// Fits a small command without reallocation.
const INITIAL_BYTES: usize = 64;
const IPV6_OCTETS: usize = 16;
/// MessagePack's header for a short string. Its low bits hold the length.
const FIXSTR: u8 = 0xa0;
const FIXSTR_BYTES_MAX: u8 = 31;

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
    let mut writer =
        Writer::new(Output::Bytes(ByteBuf::with_capacity(INITIAL_BYTES)), form, limits);
    value.serialize(&mut writer)?;
    Ok(writer.uses_form().then(|| writer.into_written()))
}

/// Encodes a value, but writes every occurrence of `field` twice and with an unrelated value. Only
/// a type that ignores the field decodes this as it does the real value.
pub(super) fn write_probe<T: Serialize>(
    value: &T,
    field: FieldId,
    form: Form,
    limits: Limits,
) -> Result<Vec<u8>> {
    let mut writer = Writer::new(Output::Bytes(ByteBuf::new()), form, limits);
    writer.probed = Some(field);
    writer.tracks_fields = true;
    value.serialize(&mut writer)?;
    Ok(writer.into_written().bytes)
}

/// Encodes a value without a header, and writes nil for a field that `skip_serializing_if` omits.
pub(super) fn write_every_field<T: Serialize>(
    value: &T,
    form: Form,
    limits: Limits,
) -> Result<Vec<u8>> {
    let mut writer =
        Writer::new(Output::Bytes(ByteBuf::with_capacity(INITIAL_BYTES)), form, limits);
    writer.writes_skipped = true;
    value.serialize(&mut writer)?;
    Ok(writer.output.into_bytes())
}

pub(super) fn shape<T: Serialize>(value: &T, scope: Scope<'_>, limits: Limits) -> Result<Shape> {
    shape_of(&|writer| value.serialize(writer), scope, limits)
}

fn shape_of(
    serialize: &dyn Fn(&mut Writer<'_>) -> Result<()>,
    scope: Scope<'_>,
    limits: Limits,
) -> Result<Shape> {
    let mut shape = Shape::new(scope);
    // An `Ipv4Addr` looks like `[u8; 4]` in one mode and like a `String` in the other.
    for (root, form) in [(0, Form::PLAIN), (1, Form::READABLE)] {
        let before = shape.hash;
        let output = Output::Shape { shape: &mut shape, ignored: scope.ignored };
        let mut writer = Writer::new(output, form, limits);
        writer.path = root;
        writer.tracks_fields = scope.by_field || !scope.ignored.is_empty();
        let result = serialize(&mut writer);
        let depends_on_mode = writer.depends_on_mode.get();
        match result {
            Ok(()) => {}
            // A type may support only one mode.
            Err(problem) if depends_on_mode && !problem.is_limit() => shape.hash = before,
            Err(problem) => return Err(problem),
        }
        if !depends_on_mode {
            break;
        }
    }
    Ok(shape)
}

enum Output<'a> {
    Bytes(ByteBuf),
    Shape { shape: &'a mut Shape, ignored: &'a [FieldId] },
}

impl Output<'_> {
    fn into_bytes(self) -> Vec<u8> {
        match self {
            Self::Bytes(bytes) => bytes.into_vec(),
            Self::Shape { .. } => Vec::new(),
        }
    }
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
    /// Whether [`FieldId`]s are computed.
    tracks_fields: bool,
    /// With `tracks_fields`: the hash of the last string, which may be the name of a field.
    last_text: u64,
    /// The Rust type of the current element or field. A flattened struct has no other name.
    value_type: Name,
    probed: Option<FieldId>,
    /// Whether a skipped field is written, as nil.
    writes_skipped: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Sequence,
    Tuple,
    Map,
    /// A map whose keys may be field names.
    Struct,
}

impl Kind {
    fn put_header(self, to: &mut ByteBuf, length: u32) {
        let _infallible = match self {
            Self::Sequence | Self::Tuple => put::write_array_len(to, length),
            Self::Map | Self::Struct => put::write_map_len(to, length),
        };
    }
}

/// Like `write_str`, whose choice of a header costs more than copying a short name.
#[inline]
fn write_name(to: &mut ByteBuf, name: &str) {
    match u8::try_from(name.len()) {
        Ok(length @ ..=FIXSTR_BYTES_MAX) => {
            to.as_mut_vec().push(FIXSTR | length);
            to.as_mut_vec().extend_from_slice(name.as_bytes());
        }
        _ => _ = put::write_str(to, name),
    }
}

/// Whether this is a socket address with a scope ID, which serde writes only in readable mode.
fn has_scope(text: &str) -> bool {
    text.starts_with('[') && text.parse().is_ok_and(|address: SocketAddrV6| address.scope_id() != 0)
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
            tracks_fields: false,
            last_text: 0,
            value_type: "",
            probed: None,
            writes_skipped: false,
        }
    }

    #[inline]
    fn uses_form(&self) -> bool {
        (!self.form.has_some_counts() || self.some_counts.iter().any(|count| *count > 0))
            && (!self.form.has_byte_arrays() || self.has_bytes)
    }

    #[inline]
    fn into_written(self) -> Written {
        let mut bytes = self.output.into_bytes();
        if self.form != Form::PLAIN {
            self.form.prepend_header(&self.some_counts, &mut bytes);
        }
        Written { bytes, is_ambiguous: self.is_ambiguous }
    }

    /// Adds a step to the path, and the path to the shape.
    fn note(&mut self, step: impl AsRef<[u8]>) {
        if let Output::Shape { shape, .. } = &mut self.output {
            self.path = mix(self.path, step);
            shape.hash = shape.hash.wrapping_add(self.path);
        }
    }

    fn note_text(&mut self, text: &str) {
        if self.tracks_fields {
            self.last_text = mix(0, text);
        }
    }

    // This runs for every value, and the call would cost more than most writes.
    #[inline(always)]
    fn put<R>(&mut self, step: &str, write: impl FnOnce(&mut ByteBuf) -> R) {
        self.note(step);
        self.open_somes = 0;
        if let Output::Bytes(bytes) = &mut self.output {
            let _infallible = write(bytes);
        }
    }

    #[inline]
    fn put_name(&mut self, name: &str) {
        self.note_text(name);
        self.put(name, |to| write_name(to, name));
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
    #[inline]
    fn enter(&mut self, step: &str, nesting: Nesting) -> Result<()> {
        self.note(step);
        self.depth = self.depth.inside(nesting);
        if !self.limits.allow(self.depth) {
            return Err(self.limits.exceeded());
        }
        if !self.limits.allow_stack(self.stack_base) {
            return Err(Problem::OutOfStack(self.depth.levels).into());
        }
        Ok(())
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
        self.note_text(value);
        self.put("str", |to| put::write_str(to, value));
        if self.form.is_readable() && has_scope(value) {
            self.note("scope");
        }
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
        self.value_type = type_name::<T>();
        value.serialize(self)
    }

    fn serialize_seq(self, len: Option<usize>) -> Result<Compound<'w, 'a>> {
        self.begin("sequence", Kind::Sequence, len.unwrap_or(0))
    }

    fn serialize_tuple(self, len: usize) -> Result<Compound<'w, 'a>> {
        // This may be part of a socket address that has lost its scope ID.
        self.is_ambiguous |= len == IPV6_OCTETS && self.depends_on_mode.get();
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
        self.begin("map", if len.is_some() { Kind::Map } else { Kind::Struct }, len.unwrap_or(0))
    }

    fn serialize_struct(self, name: Name, len: usize) -> Result<Compound<'w, 'a>> {
        self.begin(name, Kind::Struct, len)
    }

    fn serialize_struct_variant(
        self,
        name: Name,
        _: u32,
        variant: Name,
        len: usize,
    ) -> Result<Compound<'w, 'a>> {
        self.put_variant(name, variant);
        self.begin(variant, Kind::Struct, len)
    }
}
