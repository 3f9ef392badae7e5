//! Fuzzes the decoding of entry payloads and state machine checkpoints.

use bytes::Bytes;
use skiff_core::{Membership, Payload, Position};
use skiff_replica::Checkpoint;
use skiff_storage::InstanceId;

use crate::{messages, source::Source};

/// Decodes and re-encodes a payload, a membership or a checkpoint. Random bytes rarely form the
/// last two, so the target also mutates valid encodings.
pub fn target(data: &[u8]) {
    let mut source = Source::new(data);
    match source.pick(6) {
        0 => {
            let kind = u32::from_le_bytes(source.array());
            payload(kind, Bytes::copy_from_slice(source.rest()));
        }
        1 => membership(source.rest()),
        2 => checkpoint(source.rest()),
        3 => {
            let value = messages::membership(&mut source).encode();
            membership(&source.mutate(value.to_vec()));
        }
        4 => {
            let instance = InstanceId(source.long().into());
            let node = messages::node(&mut source);
            let position = Position::new(source.number(), source.number());
            let value =
                Checkpoint::new(instance, node, position, messages::membership(&mut source));
            checkpoint(&source.mutate(value.encode().to_vec()));
        }
        _ => {
            let value = messages::payload(&mut source);
            assert_eq!(Payload::from_parts(value.kind(), value.body()), Ok(value));
        }
    }
}

fn payload(kind: u32, body: Bytes) {
    let Ok(value) = Payload::from_parts(kind, body.clone()) else { return };
    assert_eq!(value.kind(), kind);
    match &value {
        // Encoding normalizes the order, so the bytes may differ from the input.
        Payload::Membership(_) => {
            assert_eq!(Payload::from_parts(kind, value.body()).as_ref(), Ok(&value));
        }
        _ => assert_eq!(value.body(), body),
    }
}

fn membership(bytes: &[u8]) {
    let Ok(value) = Membership::decode(bytes) else { return };
    assert!(value.members().all(|id| value.nodes.contains_key(&id)), "a member without a name");
    assert_eq!(Membership::decode(&value.encode()).as_ref(), Ok(&value));
}

fn checkpoint(bytes: &[u8]) {
    let Ok(value) = Checkpoint::decode(bytes) else { return };
    assert_eq!(Checkpoint::decode(&value.encode()).as_ref(), Ok(&value));
}
