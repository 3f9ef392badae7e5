//! Emulates a later release, whose messages have fields that this one does not know.

use bytes::{BufMut, Bytes, BytesMut};
use skiff_transport::{Envelope, wire};

/// Fields from this number onwards are alternative bodies, and an unknown body is rejected.
const BODIES: u64 = 16;
/// The field numbers of the hello and the profile, which contain no alternatives themselves.
const PLAIN_BODIES: [u64; 2] = [16, 28];
/// Field numbers that the schema does not use.
const UNKNOWN: u64 = 15;
const UNKNOWN_IN_PLAIN: u64 = 9_999;

/// The envelope that a node reads if a later release has sent this one.
pub(crate) fn from_later_release(envelope: &Envelope) -> Envelope {
    let mut bytes = BytesMut::new();
    wire::encode(envelope, &mut bytes);
    let read = wire::decode(with_unknown_fields(&bytes)).expect("unknown fields are ignored");
    assert_eq!(read, *envelope);
    read
}

/// Adds one unknown field to the message and another to its body.
fn with_unknown_fields(message: &[u8]) -> Bytes {
    let mut from = message;
    let mut out = BytesMut::new();
    while !from.is_empty() {
        let field = from;
        let key = take_number(&mut from);
        let skip = match key & 7 {
            0 => {
                take_number(&mut from);
                0
            }
            1 => 8,
            2 => usize::try_from(take_number(&mut from)).expect("it is that long"),
            5 => 4,
            other => panic!("no field has type {other}"),
        };
        let (content, rest) = from.split_at(skip);
        if key & 7 == 2 && key >> 3 >= BODIES {
            let unknown =
                if PLAIN_BODIES.contains(&(key >> 3)) { UNKNOWN_IN_PLAIN } else { UNKNOWN - 1 };
            let mut body = BytesMut::from(content);
            put_field(&mut body, unknown, b"later");
            put_field(&mut out, key >> 3, &body);
        } else {
            out.put_slice(&field[..field.len() - rest.len()]);
        }
        from = rest;
    }
    put_field(&mut out, UNKNOWN, b"later");
    out.freeze()
}

fn put_field(out: &mut BytesMut, number: u64, content: &[u8]) {
    for mut number in [number << 3 | 2, content.len() as u64] {
        while number > 127 {
            out.put_u8(number.to_le_bytes()[0] | 128);
            number >>= 7;
        }
        out.put_u8(number.to_le_bytes()[0]);
    }
    out.put_slice(content);
}

fn take_number(from: &mut &[u8]) -> u64 {
    let mut number = 0;
    for place in 0.. {
        let (byte, rest) = from.split_first().expect("it ends later");
        *from = rest;
        number |= u64::from(byte & 127) << (7 * place);
        if *byte < 128 {
            break;
        }
    }
    number
}
