//! Converts an encoded response to JSON, without allocating.
//!
//! prost-reflect can do this only by way of a tree of all values, which takes about a kilobyte for
//! each key. This conversion gives the same text. It covers only what the API's responses contain,
//! as prost encodes them: no defaults, and the items of a list next to each other.

use std::io::{self, Write};

use base64::{display::Base64Display, prelude::BASE64_STANDARD};
use prost::encoding::{WireType, decode_key, decode_varint};
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};

/// Fills the capacity of a buffer, and only counts what does not fit.
pub(super) struct Bounded<'a> {
    buffer: &'a mut Vec<u8>,
    needed: usize,
}

impl<'a> Bounded<'a> {
    pub(super) const fn new(buffer: &'a mut Vec<u8>) -> Self {
        Self { needed: buffer.len(), buffer }
    }

    /// The capacity for all that was written.
    pub(super) const fn needed(&self) -> usize {
        self.needed
    }
}

impl Write for Bounded<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.needed += bytes.len();
        if self.needed <= self.buffer.capacity() {
            self.buffer.extend_from_slice(bytes);
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Writes an encoded protobuf message as a JSON object. Protobuf repeats the field for each item of
/// a list, so a JSON array opens at the first item and closes when another field follows.
pub(super) fn write_message(
    descriptor: &MessageDescriptor,
    mut message: &[u8],
    to: &mut Bounded<'_>,
) -> io::Result<()> {
    to.write_all(b"{")?;
    let mut previous: Option<FieldDescriptor> = None;
    while !message.is_empty() {
        let (number, wire_type) = decode_key(&mut message)?;
        let field = descriptor.get_field(number).ok_or_else(|| unsupported(descriptor.name()))?;
        let separator = match &previous {
            None => "",
            Some(previous) if previous.is_list() && *previous != field => "],",
            Some(_) => ",",
        };
        to.write_all(separator.as_bytes())?;
        if previous.as_ref() != Some(&field) {
            let opening = if field.is_list() { "[" } else { "" };
            write!(to, r#""{}":{opening}"#, field.name())?;
        }
        let number_or_length = decode_varint(&mut message)?;
        match wire_type {
            WireType::Varint => write_number(&field, number_or_length, to)?,
            WireType::LengthDelimited => {
                let length = usize::try_from(number_or_length).unwrap_or(usize::MAX);
                let content = message.split_off(..length).ok_or(io::ErrorKind::UnexpectedEof)?;
                write_content(&field, content, to)?;
            }
            _ => return Err(unsupported(field.name())),
        }
        previous = Some(field);
    }
    if previous.is_some_and(|last| last.is_list()) {
        to.write_all(b"]")?;
    }
    to.write_all(b"}")
}

/// Numbers of 64 bits are strings in protobuf's JSON.
fn write_number(field: &FieldDescriptor, number: u64, to: &mut Bounded<'_>) -> io::Result<()> {
    let signed = number.cast_signed();
    match field.kind() {
        Kind::Bool => write!(to, "{}", number != 0),
        Kind::Uint32 => write!(to, "{number}"),
        Kind::Uint64 => write!(to, r#""{number}""#),
        Kind::Int64 => write!(to, r#""{signed}""#),
        Kind::Enum(values) => {
            match i32::try_from(signed).ok().and_then(|number| values.get_value(number)) {
                Some(value) => write!(to, r#""{}""#, value.name()),
                None => write!(to, "{signed}"),
            }
        }
        _ => Err(unsupported(field.name())),
    }
}

fn write_content(field: &FieldDescriptor, content: &[u8], to: &mut Bounded<'_>) -> io::Result<()> {
    match field.kind() {
        Kind::Message(descriptor) => write_message(&descriptor, content, to),
        Kind::Bytes => write!(to, r#""{}""#, Base64Display::new(content, &BASE64_STANDARD)),
        Kind::String => {
            let text = str::from_utf8(content).map_err(io::Error::other)?;
            Ok(serde_json::to_writer(to, text)?)
        }
        _ => Err(unsupported(field.name())),
    }
}

fn unsupported(name: &str) -> io::Error {
    io::Error::other(format!("cannot convert `{name}` to JSON"))
}

#[cfg(test)]
mod tests {
    use fastrand::Rng;
    use prost::Message;
    use prost_reflect::{DescriptorPool, DynamicMessage, SerializeOptions, Value};

    use super::*;
    use crate::{proto::DESCRIPTORS, service::method::METHODS};

    fn random_value(kind: &Kind, rng: &mut Rng, levels: usize) -> Value {
        match kind {
            Kind::Message(descriptor) => Value::Message(random_message(descriptor, rng, levels)),
            Kind::Bytes => Value::Bytes((0..rng.usize(..5)).map(|_| rng.u8(..)).collect()),
            Kind::String => Value::String(["", "a\"\n\u{1}é"][rng.usize(..2)].into()),
            Kind::Enum(_) => Value::EnumNumber(rng.i32(-1..4)),
            Kind::Bool => Value::Bool(rng.bool()),
            Kind::Uint32 => Value::U32(rng.u32(..)),
            Kind::Uint64 => Value::U64(rng.u64(..)),
            Kind::Int64 => Value::I64(rng.i64(..)),
            other => panic!("the conversion lacks {other:?}"),
        }
    }

    fn random_message(
        descriptor: &MessageDescriptor,
        rng: &mut Rng,
        levels: usize,
    ) -> DynamicMessage {
        let mut message = DynamicMessage::new(descriptor.clone());
        for field in descriptor.fields() {
            if levels == 0 || rng.usize(..4) == 0 {
                continue;
            }
            let count = rng.usize(..3);
            let mut item = || random_value(&field.kind(), rng, levels - 1);
            let value = match field.is_list() {
                true => Value::List((0..count).map(|_| item()).collect()),
                false => item(),
            };
            message.set_field(&field, value);
        }
        message
    }

    #[test]
    fn every_response_gets_the_text_that_prost_reflect_writes() {
        let schema = DescriptorPool::decode(DESCRIPTORS).unwrap();
        let options = SerializeOptions::new().use_proto_field_name(true);
        let mut rng = Rng::with_seed(1);
        for spec in METHODS.iter().cycle().take(20 * METHODS.len()) {
            let descriptor = schema.get_message_by_name(spec.response).unwrap();
            let message = random_message(&descriptor, &mut rng, 6);
            let mut expected = serde_json::Serializer::new(Vec::new());
            message.serialize_with_options(&mut expected, &options).unwrap();
            let expected = String::from_utf8(expected.into_inner()).unwrap();

            let encoded = message.encode_to_vec();
            let mut text = Vec::new();
            let mut counted = Bounded::new(&mut text);
            write_message(&descriptor, &encoded, &mut counted).unwrap();
            assert_eq!(counted.needed(), expected.len());
            assert_eq!(text.capacity(), 0);
            text.reserve_exact(expected.len());
            write_message(&descriptor, &encoded, &mut Bounded::new(&mut text)).unwrap();
            assert_eq!(String::from_utf8(text).unwrap(), expected);
        }
    }
}
