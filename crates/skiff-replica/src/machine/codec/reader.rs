//! An adapter around rmp-serde's deserializer that bounds depth and reads the extended forms.

use std::{cell::Cell, fmt, marker::PhantomData};

use rmp_serde::decode::Error as RmpError;
use serde::de::{
    Deserialize, DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, Error, MapAccess,
    SeqAccess, VariantAccess, Visitor,
};

use super::{
    Form, Limits,
    depth::{Depth, Nesting, Place, stack_position},
    other,
};

/// `serde_json`'s `RawValue` is written as a struct of this name and requested as a newtype.
const RAW_JSON: &str = "$serde_json::private::RawValue";
const COUNT_MISMATCH: &str = "the encoding header does not match the number of nils in the value";

/// How a type read its value.
pub(super) struct Observed {
    /// It called `deserialize_any`, so it may have chosen other types than were written.
    pub(super) guessed_types: bool,
    /// It called `deserialize_ignored_any`.
    pub(super) skipped_values: bool,
}

/// Decodes one value. With `exact`, no bytes may follow it.
#[inline]
pub(super) fn read<T: DeserializeOwned>(
    bytes: &[u8],
    limits: Limits,
    exact: bool,
) -> super::Result<(T, Observed)> {
    let (context, mut source) = Context::new(bytes, limits)?;
    match T::deserialize(context.guard(&mut source)) {
        Ok(value) => Ok((value, context.finish(&mut source, exact)?)),
        Err(error) => Err(context.explain(&error)),
    }
}

type Source<'a> = rmp_serde::Deserializer<rmp_serde::decode::ReadRefReader<'a, [u8]>>;

/// rmp-serde does not expose its position in a slice, so this tries to read a further value.
fn is_at_end(source: &mut Source<'_>) -> bool {
    matches!(bool::deserialize(source), Err(RmpError::InvalidMarkerRead(_)))
}

struct Context<'a> {
    form: Form,
    limits: Limits,
    some_counts: &'a [u8],
    nils: Cell<usize>,
    depth: Cell<Depth>,
    too_deep: Cell<bool>,
    guessed_types: Cell<bool>,
    skipped_values: Cell<bool>,
    stack_base: usize,
}

impl<'a> Context<'a> {
    #[inline]
    fn new(bytes: &'a [u8], limits: Limits) -> super::Result<(Self, Source<'a>)> {
        let (form, some_counts, body) = Form::split(bytes)?;
        let mut source = Source::from_read_ref(body);
        source.set_max_depth(limits.containers + 1);
        let context = Self {
            form,
            limits,
            some_counts,
            nils: Cell::default(),
            depth: Cell::default(),
            too_deep: Cell::default(),
            guessed_types: Cell::default(),
            skipped_values: Cell::default(),
            stack_base: stack_position(),
        };
        if limits.place == Place::Inline {
            // A type may replace rmp-serde's error, and the retry depends on seeing it.
            source.set_max_depth(usize::MAX);
        }
        Ok((context, source))
    }

    #[inline]
    fn finish(self, source: &mut Source<'_>, exact: bool) -> super::Result<Observed> {
        // A type may have swallowed the error.
        if self.too_deep.get() {
            return Err(self.limits.exceeded());
        }
        if self.form.has_some_counts() && self.nils.get() != self.some_counts.len() {
            return Err(other(COUNT_MISMATCH));
        }
        if exact && !is_at_end(source) {
            return Err(other("bytes are left over at the end"));
        }
        Ok(Observed {
            guessed_types: self.guessed_types.get(),
            skipped_values: self.skipped_values.get(),
        })
    }

    fn explain(&self, error: &RmpError) -> Box<super::Problem> {
        if self.too_deep.get() || matches!(error, RmpError::DepthLimitExceeded) {
            return self.limits.exceeded();
        }
        other(error)
    }

    const fn guard<T>(&self, inner: T) -> Guard<'_, T> {
        Guard { inner, context: self }
    }

    #[inline]
    fn enter<E: Error>(&self, nesting: Nesting) -> Result<Entered<'_>, E> {
        let outer = self.depth.get();
        let inner = outer.inside(nesting);
        if !self.limits.allow(inner)
            || !self.limits.allow_stack(self.stack_base)
            || self.guessed_types.get() && !self.limits.allow_buffered(inner)
        {
            self.too_deep.set(true);
            return Err(E::custom("nested too deeply"));
        }
        self.depth.set(inner);
        Ok(Entered { depth: &self.depth, outer })
    }

    /// Consumes a nil. Returns the content of the outermost `Some` around it, if there is one.
    fn next_nil<E>(&self) -> Option<Nil<E>> {
        let index = self.nils.replace(self.nils.get() + 1);
        Nil(*self.some_counts.get(index)?, PhantomData).unwrapped()
    }
}

/// Restores the depth when dropped.
struct Entered<'a> {
    depth: &'a Cell<Depth>,
    outer: Depth,
}

impl Drop for Entered<'_> {
    fn drop(&mut self) {
        self.depth.set(self.outer);
    }
}

/// Wraps a deserializer, visitor, seed or accessor, and everything that it hands on.
struct Guard<'a, T> {
    inner: T,
    context: &'a Context<'a>,
}

macro_rules! forward_requests {
    ($($method:ident($($argument:ident: $type:ty),*))*) => {$(
        fn $method<V: Visitor<'de>>(
            self,
            $($argument: $type,)*
            visitor: V,
        ) -> Result<V::Value, Self::Error> {
            self.inner.$method($($argument,)* Guard { inner: visitor, context: self.context })
        }
    )*};
}

impl<'de, D: Deserializer<'de>> Deserializer<'de> for Guard<'_, D> {
    type Error = D::Error;

    forward_requests! {
        deserialize_bool() deserialize_char() deserialize_f32() deserialize_f64()
        deserialize_i8() deserialize_i16() deserialize_i32() deserialize_i64() deserialize_i128()
        deserialize_u8() deserialize_u16() deserialize_u32() deserialize_u64() deserialize_u128()
        deserialize_str() deserialize_string() deserialize_bytes() deserialize_byte_buf()
        deserialize_option() deserialize_unit() deserialize_seq() deserialize_map()
        deserialize_identifier()
        deserialize_unit_struct(name: &'static str)
        deserialize_tuple(len: usize)
        deserialize_tuple_struct(name: &'static str, len: usize)
        deserialize_struct(name: &'static str, fields: &'static [&'static str])
        deserialize_enum(name: &'static str, variants: &'static [&'static str])
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        self.context.guessed_types.set(true);
        self.inner.deserialize_any(self.context.guard(visitor))
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        self.context.skipped_values.set(true);
        self.inner.deserialize_ignored_any(self.context.guard(visitor))
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        if self.context.form.is_readable() && name == RAW_JSON {
            let fields = std::collections::BTreeMap::<String, String>::deserialize(self.inner)?;
            return visitor.visit_map(serde::de::value::MapDeserializer::new(fields.into_iter()));
        }
        self.inner.deserialize_newtype_struct(name, self.context.guard(visitor))
    }

    fn is_human_readable(&self) -> bool {
        self.context.form.is_readable() || self.inner.is_human_readable()
    }
}

macro_rules! forward_scalars {
    ($($method:ident($type:ty))*) => {$(
        fn $method<E: Error>(self, value: $type) -> Result<V::Value, E> {
            self.inner.$method(value)
        }
    )*};
}

macro_rules! forward_nested {
    ($($method:ident($bound:ident, $nesting:ident))*) => {$(
        fn $method<A: $bound<'de>>(self, inner: A) -> Result<V::Value, A::Error> {
            let _entered = self.context.enter::<A::Error>(Nesting::$nesting)?;
            self.inner.$method(Guard { inner, context: self.context })
        }
    )*};
}

impl<'de, V: Visitor<'de>> Visitor<'de> for Guard<'_, V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.expecting(f)
    }

    forward_scalars! {
        visit_bool(bool) visit_char(char) visit_f32(f32) visit_f64(f64)
        visit_i8(i8) visit_i16(i16) visit_i32(i32) visit_i64(i64) visit_i128(i128)
        visit_u8(u8) visit_u16(u16) visit_u32(u32) visit_u64(u64) visit_u128(u128)
        visit_str(&str) visit_borrowed_str(&'de str) visit_string(String)
        visit_bytes(&[u8]) visit_borrowed_bytes(&'de [u8]) visit_byte_buf(Vec<u8>)
    }

    forward_nested! {
        visit_some(Deserializer, Wrapper) visit_newtype_struct(Deserializer, Wrapper)
        visit_seq(SeqAccess, Level) visit_map(MapAccess, Level)
    }

    fn visit_none<E: Error>(self) -> Result<V::Value, E> {
        match self.context.next_nil() {
            Some(content) => self.inner.visit_some(content),
            None => self.inner.visit_none(),
        }
    }

    fn visit_unit<E: Error>(self) -> Result<V::Value, E> {
        match self.context.next_nil() {
            Some(content) => self.inner.visit_some(content),
            None => self.inner.visit_unit(),
        }
    }

    fn visit_enum<A: EnumAccess<'de>>(self, access: A) -> Result<V::Value, A::Error> {
        self.inner.visit_enum(self.context.guard(access))
    }
}

impl<'de, S: DeserializeSeed<'de>> DeserializeSeed<'de> for Guard<'_, S> {
    type Value = S::Value;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<S::Value, D::Error> {
        self.inner.deserialize(self.context.guard(from))
    }
}

impl<'de, A: SeqAccess<'de>> SeqAccess<'de> for Guard<'_, A> {
    type Error = A::Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, A::Error> {
        self.inner.next_element_seed(self.context.guard(seed))
    }

    fn size_hint(&self) -> Option<usize> {
        self.inner.size_hint()
    }
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for Guard<'_, A> {
    type Error = A::Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, A::Error> {
        self.inner.next_key_seed(self.context.guard(seed))
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, A::Error> {
        self.inner.next_value_seed(self.context.guard(seed))
    }

    fn size_hint(&self) -> Option<usize> {
        self.inner.size_hint()
    }
}

impl<'a, 'de, A: EnumAccess<'de>> EnumAccess<'de> for Guard<'a, A> {
    type Error = A::Error;
    type Variant = Guard<'a, A::Variant>;

    fn variant_seed<S: DeserializeSeed<'de>>(
        self,
        seed: S,
    ) -> Result<(S::Value, Self::Variant), A::Error> {
        let (name, variant) = self.inner.variant_seed(self.context.guard(seed))?;
        Ok((name, self.context.guard(variant)))
    }
}

impl<'de, A: VariantAccess<'de>> VariantAccess<'de> for Guard<'_, A> {
    type Error = A::Error;

    forward_requests! {
        tuple_variant(len: usize) struct_variant(fields: &'static [&'static str])
    }

    fn unit_variant(self) -> Result<(), A::Error> {
        self.inner.unit_variant()
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, A::Error> {
        let _entered = self.context.enter::<A::Error>(Nesting::Level)?;
        self.inner.newtype_variant_seed(self.context.guard(seed))
    }
}

/// A nil inside this many `Some`s.
struct Nil<E>(u8, PhantomData<E>);

impl<E> Nil<E> {
    fn unwrapped(self) -> Option<Self> {
        Some(Self(self.0.checked_sub(1)?, PhantomData))
    }
}

impl<'de, E: Error> Deserializer<'de> for Nil<E> {
    type Error = E;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, E> {
        match self.unwrapped() {
            Some(content) => visitor.visit_some(content),
            None => visitor.visit_unit(),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, E> {
        match self.unwrapped() {
            Some(content) => visitor.visit_some(content),
            None => visitor.visit_none(),
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, E> {
        visitor.visit_newtype_struct(self)
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf unit
        unit_struct seq tuple tuple_struct map struct enum identifier ignored_any
    }
}
