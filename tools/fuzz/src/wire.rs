//! Fuzzes the wire format. Input is either rejected or decodes to an envelope that round-trips.

use bytes::{Bytes, BytesMut};
use skiff_transport::{Envelope, wire};

use crate::{messages, source::Source};

/// Decodes raw input, or a generated envelope with or without corruption.
pub fn target(data: &[u8]) {
    let mut source = Source::new(data);
    match source.pick(3) {
        0 => drop(read(Bytes::copy_from_slice(source.rest()))),
        1 => {
            let envelope = messages::envelope(&mut source);
            let read = read(encode(&envelope));
            // Messages that no correct node sends, such as non-consecutive entries, may be
            // rejected.
            assert!(read.is_none_or(|read| read == envelope), "the round trip changed it");
        }
        _ => {
            let flips = source.list(4, |source| (source.short(), source.byte()));
            let mut bytes = BytesMut::from(&encode(&messages::envelope(&mut source))[..]);
            for (at, with) in flips {
                let at = usize::from(at) % bytes.len();
                bytes[at] ^= with;
            }
            read(bytes.freeze());
        }
    }
}

fn encode(envelope: &Envelope) -> Bytes {
    let mut out = BytesMut::new();
    wire::encode(envelope, &mut out);
    out.freeze()
}

fn read(bytes: Bytes) -> Option<Envelope> {
    let envelope = match wire::decode(bytes) {
        Ok(envelope) => envelope,
        Err(error) => {
            assert!(!error.to_string().is_empty());
            return None;
        }
    };
    let bytes = encode(&envelope);
    match wire::decode(bytes.clone()) {
        Ok(again) => {
            assert_eq!(again, envelope);
            assert_eq!(encode(&again), bytes);
        }
        Err(error) => panic!("cannot decode after re-encoding: {error}: {envelope:?}"),
    }
    Some(envelope)
}
