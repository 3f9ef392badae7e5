//! The first bytes on each socket, before any frame. They are the same in all versions.

use std::ops::RangeInclusive;

use skiff_transport::{Cause, Envelope};
use thiserror::Error;

/// The first bytes from each side. The non-ASCII byte exposes another protocol at once, and the
/// CRLF exposes a translation of line ends.
pub(crate) const MAGIC: [u8; 8] = *b"\x89SKIFF\r\n";

/// The versions of the protocol that this build speaks.
pub const VERSIONS: RangeInclusive<u16> = 1..=1;

/// The kind of traffic on one socket of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LaneKind {
    /// Heartbeats, votes and all other messages that the other lanes do not carry.
    Control = 0,
    /// Log entries, and large requests and answers.
    Bulk = 1,
    /// Snapshots, and chunks of a held feed.
    Snapshots = 2,
}

impl LaneKind {
    /// All lanes, in the order of their numbers on the wire.
    pub(crate) const ALL: [Self; 3] = [Self::Control, Self::Bulk, Self::Snapshots];

    /// The lane that carries an envelope.
    pub(crate) fn of(envelope: &Envelope) -> Self {
        if envelope.is_snapshot() {
            Self::Snapshots
        } else if envelope.is_bulk() {
            Self::Bulk
        } else {
            Self::Control
        }
    }

    /// Its index in [`Self::ALL`].
    pub(crate) const fn place(self) -> usize {
        self as usize
    }
}

/// Options that a dialler requests and the listener confirms. Unknown ones are ignored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Flags {
    /// This one socket carries all lanes.
    pub(crate) single: bool,
    /// The sockets replace those of the open connection with the same ID.
    pub(crate) renewal: bool,
}

impl Flags {
    const fn encode(self) -> u8 {
        self.single as u8 | (self.renewal as u8) << 1
    }

    const fn decode(byte: u8) -> Self {
        Self { single: byte & 1 != 0, renewal: byte & 2 != 0 }
    }
}

/// The dialler's first message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Preamble {
    pub(crate) versions: RangeInclusive<u16>,
    pub(crate) lane: LaneKind,
    pub(crate) flags: Flags,
    /// Random: joins the sockets of one connection.
    pub(crate) connection: u128,
}

/// The listener's reply, sent once all sockets of the connection have arrived.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Welcome {
    pub(crate) versions: RangeInclusive<u16>,
    /// The negotiated version; `None` if there is no common one.
    pub(crate) version: Option<u16>,
    pub(crate) flags: Flags,
}

/// An invalid preamble or welcome.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub(crate) enum PreambleError {
    #[error("the peer {}", Cause::OtherProtocol)]
    Magic,
    #[error("handshake checksum mismatch")]
    Checksum,
    #[error("the peer sent data before the handshake completed")]
    Early,
    #[error("unknown socket lane {0} in the handshake")]
    LaneKind(u8),
    #[error("no common protocol version: the peer supports {}, this build {}", describe(theirs), describe(&VERSIONS))]
    Version { theirs: RangeInclusive<u16> },
}

/// The highest version that both speak.
pub(crate) fn common_version(theirs: &RangeInclusive<u16>) -> Result<u16, PreambleError> {
    let low = *VERSIONS.start().max(theirs.start());
    let high = *VERSIONS.end().min(theirs.end());
    if low <= high { Ok(high) } else { Err(PreambleError::Version { theirs: theirs.clone() }) }
}

impl Preamble {
    pub(crate) const LENGTH: usize = 36;

    pub(crate) fn encode(&self) -> [u8; Self::LENGTH] {
        let mut bytes = greeting(&self.versions);
        bytes[12] = self.lane as u8;
        bytes[13] = self.flags.encode();
        bytes[16..32].copy_from_slice(&self.connection.to_le_bytes());
        seal(&mut bytes);
        bytes
    }

    /// Checks the version before the lane, because a later version may have more lanes.
    pub(crate) fn decode(bytes: &[u8; Self::LENGTH]) -> Result<Self, PreambleError> {
        check(bytes)?;
        let versions = number(bytes, 8)..=number(bytes, 10);
        common_version(&versions)?;
        let lane =
            *LaneKind::ALL.get(usize::from(bytes[12])).ok_or(PreambleError::LaneKind(bytes[12]))?;
        let mut connection = [0; 16];
        connection.copy_from_slice(&bytes[16..32]);
        Ok(Self {
            versions,
            lane,
            flags: Flags::decode(bytes[13]),
            connection: u128::from_le_bytes(connection),
        })
    }
}

impl Welcome {
    pub(crate) const LENGTH: usize = 20;

    pub(crate) fn encode(&self) -> [u8; Self::LENGTH] {
        let mut bytes = greeting(&self.versions);
        bytes[12..14].copy_from_slice(&self.version.unwrap_or(0).to_le_bytes());
        bytes[14] = self.flags.encode();
        seal(&mut bytes);
        bytes
    }

    pub(crate) fn decode(bytes: &[u8; Self::LENGTH]) -> Result<Self, PreambleError> {
        check(bytes)?;
        let versions = number(bytes, 8)..=number(bytes, 10);
        let version = number(bytes, 12);
        match version {
            version if VERSIONS.contains(&version) => {
                Ok(Self { versions, version: Some(version), flags: Flags::decode(bytes[14]) })
            }
            _ => Err(PreambleError::Version { theirs: versions }),
        }
    }
}

fn describe(versions: &RangeInclusive<u16>) -> String {
    let low = versions.start();
    let high = versions.end();
    if low == high { format!("version {low}") } else { format!("versions {low} to {high}") }
}

/// The common start of a preamble and a welcome, followed by zeros.
fn greeting<const LENGTH: usize>(versions: &RangeInclusive<u16>) -> [u8; LENGTH] {
    let mut bytes = [0; LENGTH];
    bytes[..8].copy_from_slice(&MAGIC);
    bytes[8..10].copy_from_slice(&versions.start().to_le_bytes());
    bytes[10..12].copy_from_slice(&versions.end().to_le_bytes());
    bytes
}

fn number(bytes: &[u8], at: usize) -> u16 {
    u16::from_le_bytes([bytes[at], bytes[at + 1]])
}

/// Writes the checksum of the preceding bytes into the last four bytes.
fn seal(bytes: &mut [u8]) {
    let (content, checksum) = bytes.split_at_mut(bytes.len() - 4);
    checksum.copy_from_slice(&crc32c::crc32c(content).to_le_bytes());
}

fn check(bytes: &[u8]) -> Result<(), PreambleError> {
    if !bytes.starts_with(&MAGIC) {
        return Err(PreambleError::Magic);
    }
    let (content, checksum) = bytes.split_at(bytes.len() - 4);
    let sound = crc32c::crc32c(content).to_le_bytes() == checksum;
    if sound { Ok(()) } else { Err(PreambleError::Checksum) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn preamble(versions: RangeInclusive<u16>) -> Preamble {
        Preamble {
            versions,
            lane: LaneKind::Bulk,
            flags: Flags::default(),
            connection: 0x0102_0304,
        }
    }

    /// The bytes, one by one: a change here is another protocol.
    #[test]
    fn preamble_and_welcome_match_the_documented_encoding() {
        let mut expected =
            *b"\x89SKIFF\r\n\x01\0\x01\0\x01\0\0\0\x04\x03\x02\x01\0\0\0\0\0\0\0\0\0\0\0\0....";
        let checksum = crc32c::crc32c(&expected[..32]).to_le_bytes();
        expected[32..].copy_from_slice(&checksum);
        assert_eq!(preamble(1..=1).encode(), expected);
        let mut expected = *b"\x89SKIFF\r\n\x01\0\x01\0\x01\0\0\0....";
        let checksum = crc32c::crc32c(&expected[..16]).to_le_bytes();
        expected[16..].copy_from_slice(&checksum);
        assert_eq!(
            Welcome { versions: 1..=1, version: Some(1), flags: Flags::default() }.encode(),
            expected
        );
    }

    #[test]
    fn preamble_and_welcome_round_trip() {
        assert_eq!(Preamble::decode(&preamble(1..=9).encode()), Ok(preamble(1..=9)));
        let welcome = Welcome {
            versions: 1..=4,
            version: Some(1),
            flags: Flags { single: true, renewal: true },
        };
        assert_eq!(Welcome::decode(&welcome.encode()), Ok(welcome));
    }

    #[test]
    fn checksum_validation_detects_every_single_bit_flip() {
        let sound = preamble(1..=1).encode();
        for bit in 0..sound.len() * 8 {
            let mut damaged = sound;
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(Preamble::decode(&damaged).is_err(), "bit {bit}");
        }
    }

    #[test]
    fn version_mismatch_error_reports_peer_and_local_versions() {
        let error = Preamble::decode(&preamble(7..=9).encode()).unwrap_err();
        let text =
            "no common protocol version: the peer supports versions 7 to 9, this build version 1";
        assert_eq!(error.to_string(), text);
        let refused = Welcome { versions: 2..=2, version: None, flags: Flags::default() }.encode();
        let text = "no common protocol version: the peer supports version 2, this build version 1";
        assert_eq!(Welcome::decode(&refused).unwrap_err().to_string(), text);
    }

    #[test]
    fn unknown_lane_is_refused() {
        let mut bytes = preamble(1..=1).encode();
        bytes[12] = 9;
        seal(&mut bytes);
        assert_eq!(Preamble::decode(&bytes), Err(PreambleError::LaneKind(9)));
    }
}
