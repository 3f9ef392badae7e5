//! Fuzzes both sides of the handshake. A message is either rejected or decoded exactly as sent.

use skiff_tcp::fuzzing::{PREAMBLE, WELCOME, preamble, welcome};

use crate::source::Source;

/// The magic bytes of the preamble and the welcome.
const MAGIC: &[u8] = b"\x89SKIFF\r\n";

/// Parses the input as a preamble or a welcome, optionally with a valid magic and checksum.
pub fn target(data: &[u8]) {
    let mut source = Source::new(data);
    let sealed = source.flag();
    let dials = source.flag();
    match dials {
        true => check(seal(source.array::<PREAMBLE>(), sealed), preamble),
        false => check(seal(source.array::<WELCOME>(), sealed), welcome),
    }
}

fn seal<const LENGTH: usize>(mut bytes: [u8; LENGTH], sealed: bool) -> [u8; LENGTH] {
    if sealed {
        bytes[..MAGIC.len()].copy_from_slice(MAGIC);
        let checksum = crc32c::crc32c(&bytes[..LENGTH - 4]).to_le_bytes();
        bytes[LENGTH - 4..].copy_from_slice(&checksum);
    }
    bytes
}

fn check<const LENGTH: usize>(
    sent: [u8; LENGTH],
    read: impl Fn(&[u8; LENGTH]) -> Result<[u8; LENGTH], String>,
) {
    let Ok(parsed) = read(&sent) else { return };
    // Reserved bytes are dropped. All other fields survive, and the result parses again.
    assert_eq!(read(&parsed).as_ref(), Ok(&parsed));
    assert_eq!(sent[..13], parsed[..13], "the greeting changed");
    if LENGTH == PREAMBLE {
        assert_eq!(sent[16..32], parsed[16..32], "the connection ID changed");
    }
}
