//! Framing: splits a byte stream into envelopes, and detects corruption.
//!
//! The header has its own checksum, so a corrupt length is detected before its payload is awaited.

use std::mem;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use skiff_transport::{Envelope, wire};
use thiserror::Error;

/// Bytes before each payload: its length, its checksum, and the checksum of these two.
pub(crate) const HEADER: usize = 12;

/// The size of the first read.
const FIRST_READ: usize = 8 << 10;

/// The memory that a socket uses without a reservation.
#[derive(Clone, Copy, Debug)]
struct Allowance {
    /// The maximum size of a read.
    read: usize,
    /// A longer frame gets a buffer of its own, instead of one that grows by copying.
    frame: usize,
    /// The memory of a longer frame is not used again.
    kept: usize,
}

/// For most sockets: there can be thousands.
const SMALL: Allowance = Allowance { read: 16 << 10, frame: 16 << 10, kept: 16 << 10 };
/// For a few busy ones.
const LARGE: Allowance = Allowance { read: 256 << 10, frame: 64 << 10, kept: 1 << 20 };

/// An invalid frame. It ends the connection.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub(crate) enum FrameError {
    #[error("frame header checksum mismatch")]
    Header,
    #[error("frame of {length} bytes exceeds the limit of {limit}")]
    TooLong { length: usize, limit: usize },
    #[error("frame payload checksum mismatch")]
    Checksum,
}

/// Appends `envelope` as one frame. False, and nothing appended, if it is longer than `limit`.
pub(crate) fn put_envelope(envelope: &Envelope, limit: usize, out: &mut BytesMut) -> bool {
    let start = out.len();
    out.put_bytes(0, HEADER);
    wire::encode(envelope, out);
    let payload = start + HEADER;
    let length = match u32::try_from(out.len() - payload) {
        Ok(length) if out.len() - payload <= limit => length,
        _ => {
            out.truncate(start);
            return false;
        }
    };
    let checksum = crc32c::crc32c(&out[payload..]);
    out[start..payload].copy_from_slice(&header(length, checksum));
    true
}

/// A frame for the transport itself. Its payload is not a valid envelope.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Marker {
    Keepalive,
    /// The last frame on this socket. The lane continues on the socket that replaces it.
    Switch,
    /// The listener has a new certificate, and asks the dialler to replace the sockets.
    Renew,
}

impl Marker {
    const fn payload(self) -> &'static [u8] {
        match self {
            Self::Keepalive => &[],
            Self::Switch => &[0, 1],
            Self::Renew => &[0, 2],
        }
    }

    pub(crate) fn of(payload: &[u8]) -> Option<Self> {
        let mut markers = [Self::Keepalive, Self::Switch, Self::Renew].into_iter();
        markers.find(|marker| marker.payload() == payload)
    }

    /// Appends the marker as one frame.
    pub(crate) fn put(self, out: &mut BytesMut) {
        let payload = self.payload();
        let length = u32::try_from(payload.len()).unwrap_or(u32::MAX);
        out.put_slice(&header(length, crc32c::crc32c(payload)));
        out.put_slice(payload);
    }
}

pub(crate) fn header(length: u32, checksum: u32) -> [u8; HEADER] {
    let mut header = [0; HEADER];
    header[..4].copy_from_slice(&length.to_le_bytes());
    header[4..8].copy_from_slice(&checksum.to_le_bytes());
    let own = crc32c::crc32c(&header[..8]);
    header[8..].copy_from_slice(&own.to_le_bytes());
    header
}

/// A frame header that has been validated.
#[derive(Clone, Copy, Debug)]
struct Header {
    /// The length of the payload, in bytes.
    length: usize,
    /// The CRC-32C of the payload.
    checksum: u32,
}

/// The frame decoder. Its memory grows with the received bytes, not with a declared length,
/// until the reader has reserved that length and calls [`allocate`](Self::allocate).
#[derive(Debug)]
pub(crate) struct Frames {
    arrived: BytesMut,
    /// The header that has been taken, while its payload is incomplete.
    expected: Option<Header>,
    limit: usize,
    /// The space that the buffer gains when it is nearly full. It doubles, up to the allowance,
    /// whenever a read fills half of it.
    read_size: usize,
    allowance: Allowance,
    /// Whether the last read had at least half the maximum size of a small read.
    is_busy: bool,
    /// The space after a large frame: the next header, or what a read may add beyond its buffer.
    overrun: usize,
}

impl Frames {
    pub(crate) fn new(limit: usize) -> Self {
        Self {
            arrived: BytesMut::new(),
            expected: None,
            limit,
            read_size: FIRST_READ,
            allowance: SMALL,
            is_busy: false,
            overrun: HEADER,
        }
    }

    /// For a TLS socket, whose read appends up to three whole records, whatever the buffer's size.
    pub(crate) const fn expect_records(&mut self) {
        self.overrun = 48 << 10;
    }

    /// Whether the socket would gain from [large reads](Self::allow_large_reads).
    pub(crate) const fn is_busy(&self) -> bool {
        self.is_busy
    }

    pub(crate) const fn allow_large_reads(&mut self) {
        self.allowance = LARGE;
    }

    /// Returns to small reads, and frees the large buffer.
    pub(crate) fn end_large_reads(&mut self) {
        self.allowance = SMALL;
        self.read_size = FIRST_READ;
        self.arrived = BytesMut::from(&self.arrived[..]);
    }

    /// The bytes of the incomplete frame that have arrived.
    pub(crate) fn received(&self) -> usize {
        self.arrived.len()
    }

    /// The length of the incomplete frame, if that needs a buffer of its own and has none yet.
    pub(crate) fn missing_buffer(&self) -> Option<usize> {
        self.large_frame().filter(|length| self.arrived.capacity() < *length)
    }

    /// Gives the incomplete frame a buffer of its whole length.
    pub(crate) fn allocate(&mut self, length: usize) {
        let begun = mem::replace(&mut self.arrived, BytesMut::with_capacity(length + self.overrun));
        self.arrived.extend_from_slice(&begun);
    }

    fn large_frame(&self) -> Option<usize> {
        let length = self.expected?.length;
        (length > self.allowance.frame).then_some(length)
    }

    /// The buffer for the next read.
    pub(crate) fn buffer(&mut self) -> &mut BytesMut {
        let has_own = self.large_frame().is_some_and(|length| self.arrived.capacity() >= length);
        if !has_own && self.arrived.capacity() - self.arrived.len() < self.read_size / 4 {
            self.arrived.reserve(self.read_size);
        }
        &mut self.arrived
    }

    /// Adapts the read size to a read of this many bytes.
    pub(crate) fn took(&mut self, bytes: usize) {
        self.is_busy = bytes >= SMALL.read / 2;
        if bytes >= self.read_size / 2 {
            self.read_size = (self.read_size * 2).min(self.allowance.read);
        }
    }

    /// The next complete payload. An empty one is a keepalive.
    pub(crate) fn next(&mut self) -> Result<Option<Bytes>, FrameError> {
        let Header { length, checksum } = match self.expected {
            Some(expected) => expected,
            None if self.arrived.len() < HEADER => return Ok(None),
            None => self.take_header()?,
        };
        if self.arrived.len() < length {
            self.expected = Some(Header { length, checksum });
            return Ok(None);
        }
        self.expected = None;
        let payload = self.arrived.split_to(length).freeze();
        if length > self.allowance.kept {
            // Copies the short remainder, so that a large buffer is freed with its payload.
            self.arrived = BytesMut::from(&self.arrived[..]);
        }
        if crc32c::crc32c(&payload) == checksum {
            Ok(Some(payload))
        } else {
            Err(FrameError::Checksum)
        }
    }

    fn take_header(&mut self) -> Result<Header, FrameError> {
        let own = crc32c::crc32c(&self.arrived[..8]);
        let length = self.arrived.get_u32_le();
        let checksum = self.arrived.get_u32_le();
        if self.arrived.get_u32_le() != own {
            return Err(FrameError::Header);
        }
        let length = usize::try_from(length).unwrap_or(usize::MAX);
        if length > self.limit {
            return Err(FrameError::TooLong { length, limit: self.limit });
        }
        Ok(Header { length, checksum })
    }
}

#[cfg(test)]
mod tests {
    use skiff_transport::{Answer, Body};

    use super::*;

    const LIMIT: usize = 32 << 20;

    fn envelope(length: usize) -> Envelope {
        let answer = Answer { id: 7, result: Ok(vec![3; length].into()) };
        let body = Body::Answer(Box::new(answer));
        Envelope { group: 0, from: Default::default(), to: Default::default(), boot: 1, body }
    }

    fn arrive(frames: &mut Frames, bytes: &[u8]) {
        frames.buffer().extend_from_slice(bytes);
        frames.took(bytes.len());
    }

    fn payloads(frames: &mut Frames) -> Result<Vec<Bytes>, FrameError> {
        std::iter::from_fn(|| frames.next().transpose()).collect()
    }

    #[test]
    fn frames_round_trip_across_different_read_boundaries() {
        let all = [envelope(0), envelope(5000), envelope(17), envelope(2 << 20)];
        let mut sent = BytesMut::new();
        for envelope in &all {
            assert!(put_envelope(envelope, LIMIT, &mut sent));
            Marker::Keepalive.put(&mut sent);
        }
        for cut in [1000, 4096, 65_537, sent.len()] {
            let mut frames = Frames::new(LIMIT);
            let mut arrived = Vec::new();
            for part in sent.chunks(cut) {
                arrive(&mut frames, part);
                arrived.extend(payloads(&mut frames).unwrap());
            }
            let (pings, arrived): (Vec<_>, Vec<_>) = arrived.into_iter().partition(Bytes::is_empty);
            assert_eq!(pings.len(), all.len());
            let arrived: Vec<_> = arrived.into_iter().map(|it| wire::decode(it).unwrap()).collect();
            assert_eq!(arrived, all);
        }
    }

    #[test]
    fn checksum_validation_detects_every_single_bit_flip() {
        let mut sent = BytesMut::new();
        assert!(put_envelope(&envelope(20), LIMIT, &mut sent));
        for bit in 0..sent.len() * 8 {
            let mut damaged = sent.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            let mut frames = Frames::new(LIMIT);
            arrive(&mut frames, &damaged);
            let error = frames.next().unwrap_err();
            let header = bit / 8 < HEADER;
            assert_eq!(error, if header { FrameError::Header } else { FrameError::Checksum });
        }
    }

    #[test]
    fn oversized_frame_is_rejected_from_its_header() {
        let mut frames = Frames::new(1000);
        arrive(&mut frames, &header(u32::MAX, 0));
        let length = u32::MAX as usize;
        assert_eq!(frames.next(), Err(FrameError::TooLong { length, limit: 1000 }));
    }

    #[test]
    fn frame_buffer_grows_with_received_bytes_not_declared_length() {
        let mut frames = Frames::new(LIMIT);
        arrive(&mut frames, &header(32 << 20, 0));
        assert_eq!(frames.next(), Ok(None));
        arrive(&mut frames, &[0; 100]);
        assert_eq!(frames.next(), Ok(None));
        assert!(frames.buffer().capacity() < 100_000, "a claim of 32 MiB was believed");
    }

    #[test]
    fn oversized_envelope_leaves_the_output_buffer_empty() {
        let mut out = BytesMut::new();
        assert!(!put_envelope(&envelope(1000), 1000, &mut out));
        assert!(out.is_empty());
        assert!(put_envelope(&envelope(900), 1000, &mut out));
    }

    #[test]
    fn a_large_frame_gets_its_whole_buffer_only_when_the_reader_allocates_it() {
        let whole = vec![7; 1 << 19];
        let mut frames = Frames::new(usize::MAX);
        let first = header(1 << 19, crc32c::crc32c(&whole));
        arrive(&mut frames, &[&first[..], &whole, &header(1 << 20, 0), &[9]].concat());
        assert_eq!(payloads(&mut frames), Ok(vec![whole.into()]));
        assert!(frames.buffer().capacity() < 100_000, "the first frame's buffer was kept");
        assert_eq!(frames.missing_buffer(), Some(1 << 20));

        frames.allocate(1 << 20);
        assert_eq!(frames.missing_buffer(), None);
        assert_eq!(frames.buffer().capacity(), (1 << 20) + HEADER);
        assert_eq!(frames.buffer()[..], [9]);
    }
}
