//! The wire format: round trips, agreement with the schema, golden bytes and malformed input.

mod golden;
mod malformed;
#[rustfmt::skip]
#[allow(clippy::all, clippy::use_self, dead_code, unreachable_pub, reason = "generated")]
#[path = "../../src/wire/generated.rs"]
mod pb;
mod samples;

use bytes::{Bytes, BytesMut};
use proptest::prelude::*;
use prost::Message as _;
use skiff_transport::{
    Envelope,
    wire::{decode, encode},
};

use self::samples::any_envelope;

fn encoded(envelope: &Envelope) -> Bytes {
    let mut out = BytesMut::new();
    encode(envelope, &mut out);
    out.freeze()
}

proptest! {
    #[test]
    fn every_envelope_round_trips(envelope in any_envelope()) {
        prop_assert_eq!(decode(encoded(&envelope)).unwrap(), envelope);
    }

    /// The specialised encoder produces the same bytes as the generated one.
    #[test]
    fn envelope_encoding_matches_the_protobuf_schema(envelope in any_envelope()) {
        let bytes = encoded(&envelope);
        let generated = pb::Envelope::decode(bytes.clone()).unwrap();
        prop_assert!(generated.body.is_some());
        prop_assert_eq!(generated.encode_to_vec(), bytes);
    }

    #[test]
    fn encoding_appends_to_the_buffer(envelope in any_envelope()) {
        let mut out = BytesMut::from(&b"before"[..]);
        encode(&envelope, &mut out);
        prop_assert_eq!(&out[..6], b"before");
        prop_assert_eq!(&out[6..], encoded(&envelope));
    }
}
