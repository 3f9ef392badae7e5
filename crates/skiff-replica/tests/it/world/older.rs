//! Emulates a version that knows only feature level 1, by removing later features from the messages
//! that it sends and receives. Every message also gets unknown fields, as if a later version had
//! written it.

use bytes::{BufMut, Bytes, BytesMut};
use skiff_core::{Membership, Message, Payload};
use skiff_transport::{Ask, Body, Envelope, wire};

/// Fields from this number onwards are alternative bodies, and an unknown body is rejected.
const BODIES: u64 = 16;
/// The field number of the hello body, which itself contains no alternatives.
const HELLO: u64 = 16;
/// Field numbers that the schema does not use.
const UNKNOWN: u64 = 15;
const UNKNOWN_IN_HELLO: u64 = 9_999;

/// Converts an envelope to or from an old node. Returns `None` if level 1 has no such message.
pub(crate) fn through(mut envelope: Envelope) -> Option<Envelope> {
    match &mut envelope.body {
        Body::Hello(hello) => {
            (hello.level_in_use, hello.machine_version, hello.digest) = Default::default();
        }
        Body::Newcomer(newcomer) => newcomer.feature_level = 0,
        Body::Request(request) if request.ask == Ask::Compare => return None,
        Body::Raft { message: Message::Append(append), .. } => {
            append.entries.iter_mut().for_each(|entry| forget_in(&mut entry.payload));
        }
        Body::Fetched(fetched) => {
            fetched.entries.iter_mut().for_each(|entry| forget_in(&mut entry.payload));
        }
        Body::Genesis(genesis) => forget(&mut genesis.membership),
        Body::Admission(admission) => {
            forget(&mut admission.membership);
            forget(&mut admission.genesis.membership);
        }
        Body::Offer(offer) => {
            forget(&mut offer.membership);
            offer.admits.as_mut().map(forget);
        }
        _ => {}
    }
    let mut bytes = BytesMut::new();
    wire::encode(&envelope, &mut bytes);
    let read = wire::decode(with_unknown_fields(&bytes));
    assert_eq!(read.as_ref(), Ok(&envelope), "fields that are not known are ignored");
    Some(envelope)
}

fn forget_in(payload: &mut Payload) {
    assert_ne!(*payload, Payload::Digest, "an old node is sent what it does not know");
    if let Payload::Membership(members) = payload {
        forget(members);
    }
}

fn forget(members: &mut Membership) {
    assert!(members.level < 2, "an old node is told of a level that it does not know");
    members.level = 0;
    members.nodes.values_mut().for_each(|node| node.level = 0);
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
            let unknown = if key >> 3 == HELLO { UNKNOWN_IN_HELLO } else { UNKNOWN - 1 };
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
