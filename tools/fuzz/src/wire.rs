//! Fuzzes the wire format. Input is either rejected or decodes to an envelope that round-trips.

use bytes::{Bytes, BytesMut};
use skiff_transport::{Ask, Body, Envelope, HostInfo, wire};

use crate::{messages, source::Source};

/// Decodes raw input, or a generated envelope with or without corruption.
pub fn target(data: &[u8]) {
    let mut source = Source::new(data);
    match source.pick(3) {
        0 => drop(read(Bytes::copy_from_slice(source.rest()))),
        1 => {
            let envelope = envelope(&mut source);
            let read = read(encode(&envelope));
            // Messages that no correct node sends, such as non-consecutive entries, may be
            // rejected.
            assert!(read.is_none_or(|read| read == envelope), "the round trip changed it");
        }
        _ => {
            let flips = source.list(4, |source| (source.short(), source.byte()));
            let mut bytes = BytesMut::from(&encode(&envelope(&mut source))[..]);
            for (at, with) in flips {
                let at = usize::from(at) % bytes.len();
                bytes[at] ^= with;
            }
            read(bytes.freeze());
        }
    }
}

/// Generates an envelope. Further input turns a hello or a request into a form that only hosts use.
fn envelope(source: &mut Source<'_>) -> Envelope {
    let mut envelope = messages::envelope(source);
    envelope.body = match envelope.body {
        Body::Hello(hello) if source.flag() => {
            let neighbours = source.list(70, |source| source.text(300));
            let info = HostInfo { neighbours, accepts_replicas: source.flag() };
            Body::HostHello(hello, Box::new(info))
        }
        Body::Request(mut request) if source.flag() => {
            request.ask = match source.flag() {
                true => Ask::StartReplica { group: source.number() },
                false => Ask::HostStatus,
            };
            Body::Request(request)
        }
        body => body,
    };
    envelope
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
