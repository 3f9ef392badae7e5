//! Writes the elements of arrays, maps and structs.

use std::any::type_name;

use rmp::encode::ByteBuf;
use serde::ser::{self, Serialize};

use super::{Depth, FieldId, Kind, Name, Nesting, Output, Problem, Result, Writer, length, mix};

/// `[[true], []]`: the value of a probed field, chosen to be unlike any real one.
const PROBE: &[u8] = b"\x92\x91\xc3\x90";

impl<'a> Writer<'a> {
    pub(super) fn begin(
        &mut self,
        name: &str,
        kind: Kind,
        declared: usize,
    ) -> Result<Compound<'_, 'a>> {
        self.enter(name, Nesting::Level)?;
        let start = self.position();
        let declared = length(declared)?;
        self.put("", |to| kind.put_header(to, declared));
        let depth = self.depth;
        let path = self.path;
        let name = if self.tracks_fields { mix(mix(0, self.value_type), name) } else { 0 };
        Ok(Compound {
            writer: self,
            kind,
            start,
            declared,
            count: 0,
            depth,
            path,
            name,
            key_start: start,
            open_field: None,
        })
    }
}

/// An array or map that is being written.
pub(super) struct Compound<'w, 'a> {
    writer: &'w mut Writer<'a>,
    kind: Kind,
    /// The position of the header, which contains the `declared` length.
    start: usize,
    declared: u32,
    count: usize,
    depth: Depth,
    path: u64,
    /// The hash of the type and name of the struct or variant, if fields are tracked.
    name: u64,
    key_start: usize,
    /// The field being hashed.
    open_field: Option<OpenField>,
}

/// A field whose value is being added to the shape's hash.
struct OpenField {
    /// Identifies the field.
    id: FieldId,
    /// The hash of the shape before the field's value.
    hash_before: u64,
}

impl<'a> Compound<'_, 'a> {
    const fn resume(&mut self) {
        self.writer.depth = self.depth;
        self.writer.path = self.path;
    }

    fn element(&mut self) -> &mut Writer<'a> {
        self.resume();
        self.count += 1;
        if self.kind == Kind::Tuple {
            self.writer.note(self.count.to_le_bytes());
        }
        self.writer
    }

    #[inline]
    fn key(&mut self) -> &mut Writer<'a> {
        self.close_field();
        self.key_start = self.writer.position();
        self.element()
    }

    /// Follows a key. Returns whether its value is to be serialized.
    fn begin_value(&mut self, value_type: Name) -> bool {
        self.writer.value_type = value_type;
        if self.writer.tracks_fields && self.kind == Kind::Struct {
            return self.begin_tracked_value(value_type);
        }
        true
    }

    #[cold]
    fn begin_tracked_value(&mut self, value_type: Name) -> bool {
        let field = mix(mix(self.name, self.writer.last_text.to_le_bytes()), value_type);
        match &mut self.writer.output {
            Output::Shape { ignored, .. } if ignored.contains(&field) => return false,
            Output::Shape { shape, .. } => {
                self.open_field = Some(OpenField { id: field, hash_before: shape.hash });
            }
            Output::Bytes(bytes) if self.writer.probed == Some(field) => {
                bytes.as_mut_vec().extend(PROBE);
                bytes.as_mut_vec().extend_from_within(self.key_start..);
                self.count += 1;
                return false;
            }
            Output::Bytes(_) => {}
        }
        true
    }

    /// Writes the name of a field. Returns whether its value is to be serialized.
    fn begin_field(&mut self, name: Name, value_type: Name) -> bool {
        self.key().put_name(name);
        self.begin_value(value_type)
    }

    fn begin_map_value(&mut self, value_type: Name) -> bool {
        self.resume();
        self.writer.note("value");
        self.begin_value(value_type)
    }

    fn close_field(&mut self) {
        if let Some(field) = self.open_field.take() {
            self.attribute(&field);
        }
    }

    #[cold]
    fn attribute(&mut self, field: &OpenField) {
        if let Output::Shape { shape, .. } = &mut self.writer.output {
            shape.attribute(field.id, self.depth.levels, field.hash_before);
        }
    }

    /// Corrects the header if the length was unknown or wrong.
    fn finish(&mut self) -> Result<()> {
        self.close_field();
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
                self.writer.value_type = type_name::<T>();
                value.serialize(self.element())
            }

            fn end(mut self) -> Result<()> {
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
                if !self.begin_field(name, type_name::<T>()) {
                    return Ok(());
                }
                value.serialize(&mut *self.writer)
            }

            fn skip_field(&mut self, name: Name) -> Result<()> {
                if self.writer.writes_skipped {
                    return ser::$trait::serialize_field(self, name, &());
                }
                self.close_field();
                self.resume();
                self.writer.note(name);
                self.writer.is_ambiguous = true;
                Ok(())
            }

            fn end(mut self) -> Result<()> {
                self.finish()
            }
        }
    )*};
}

structs! { SerializeStruct SerializeStructVariant }

impl ser::SerializeMap for Compound<'_, '_> {
    type Ok = ();
    type Error = Box<Problem>;

    /// Saves the stack frame of `serialize_value` at each level.
    fn serialize_entry<K, V>(&mut self, key: &K, value: &V) -> Result<()>
    where
        K: Serialize + ?Sized,
        V: Serialize + ?Sized,
    {
        self.serialize_key(key)?;
        if self.begin_map_value(type_name::<V>()) {
            value.serialize(&mut *self.writer)
        } else {
            Ok(())
        }
    }

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<()> {
        self.writer.value_type = type_name::<T>();
        key.serialize(self.key())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
        if self.begin_map_value(type_name::<T>()) {
            value.serialize(&mut *self.writer)
        } else {
            Ok(())
        }
    }

    fn end(mut self) -> Result<()> {
        self.finish()
    }
}
