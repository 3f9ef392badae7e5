//! Fuzzes the frame decoder. Its output is independent of how the stream is split and contains only
//! received bytes, and its memory use does not depend on the length that a header claims.

use bytes::Bytes;
use skiff_tcp::fuzzing::{Arriving, HEADER, frame, header};

use crate::{messages, source::Source};

/// The maximum frame length.
const LIMIT: usize = 64 << 10;
/// The buffer capacity allowed for any input: the maximum size of one read.
const READ_MAX: usize = 256 << 10;

/// Feeds valid and corrupt frames to the decoder in chunks.
pub fn target(data: &[u8]) {
    let mut source = Source::new(data);
    let sizes: [u8; 4] = source.array();
    let sent = match source.pick(4) {
        0 => source.rest().to_vec(),
        1 => framed(&mut source),
        2 => corrupted(&mut source),
        _ => envelopes(&mut source),
    };
    let whole = decode(&sent, |_| sent.len());
    let chunked = decode(&sent, |at| usize::from(sizes[at % sizes.len()]) + 1);
    assert_eq!(whole, chunked, "the result depends on the chunk sizes");
    let payloads: Vec<u8> =
        whole.0.iter().flat_map(|payload| [&header(payload)[..], payload].concat()).collect();
    assert!(sent.starts_with(&payloads), "the payloads differ from those sent");
    match whole.1 {
        Some(_) => assert!(sent.len() >= payloads.len() + HEADER, "refused without a header"),
        None => assert!(sent.len() - payloads.len() < HEADER + LIMIT, "a whole frame is left"),
    }
}

/// Decodes `sent` in chunks sized by `chunk_size`. Returns the payloads and the error, if any.
fn decode(sent: &[u8], chunk_size: impl Fn(usize) -> usize) -> (Vec<Bytes>, Option<String>) {
    let mut decoder = Arriving::new(LIMIT);
    let mut payloads = Vec::new();
    let mut rest = sent;
    let mut arrived = 0;
    for at in 0.. {
        if rest.is_empty() {
            break;
        }
        let (now, later) = rest.split_at(chunk_size(at).min(rest.len()));
        let capacity = decoder.take(now);
        rest = later;
        arrived += now.len();
        // A growing buffer's capacity may be twice its length.
        assert!(capacity <= 2 * arrived + 2 * READ_MAX, "{capacity} bytes for {arrived} received");
        loop {
            match decoder.next_payload() {
                Ok(Some(payload)) => {
                    assert!(payload.len() <= LIMIT);
                    payloads.push(payload);
                }
                Ok(None) => break,
                Err(error) => return (payloads, Some(error)),
            }
        }
    }
    (payloads, None)
}

/// Wraps arbitrary payloads in valid frames.
fn framed(source: &mut Source<'_>) -> Vec<u8> {
    let mut out = Vec::new();
    while !source.is_empty() {
        let payload = source.bytes(LIMIT);
        out.extend(header(payload));
        out.extend(payload);
    }
    out
}

/// Generates valid frames and corrupts a few bytes.
fn corrupted(source: &mut Source<'_>) -> Vec<u8> {
    let flips = source.list(4, |source| (source.short(), source.byte()));
    let mut out = framed(source);
    for (at, with) in flips {
        let length = out.len().max(1);
        if let Some(byte) = out.get_mut(usize::from(at) % length) {
            *byte ^= with;
        }
    }
    out
}

fn envelopes(source: &mut Source<'_>) -> Vec<u8> {
    let mut out = Vec::new();
    while !source.is_empty() {
        if let Some(frame) = frame(&messages::envelope(source), LIMIT) {
            out.extend(frame);
        }
    }
    out
}
