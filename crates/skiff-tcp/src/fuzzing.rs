//! Internals exposed for the fuzz targets. Not a stable API.

use bytes::{Bytes, BytesMut};
use skiff_transport::Envelope;

use crate::{
    frame::{self, FrameError, Frames},
    preamble::{Preamble, PreambleError, Welcome},
};

/// The size of a frame header in bytes.
pub const HEADER: usize = frame::HEADER;
/// The size of the preamble, which the connecting side sends first.
pub const PREAMBLE: usize = Preamble::LENGTH;
/// The size of the welcome, which the accepting side sends in reply.
pub const WELCOME: usize = Welcome::LENGTH;

/// Splits a byte stream into frames.
#[derive(Debug)]
pub struct Arriving(Frames);

impl Arriving {
    /// Creates a decoder that rejects frames longer than `limit`.
    #[must_use]
    pub fn new(limit: usize) -> Self {
        Self(Frames::new(limit))
    }

    /// Appends `bytes` as one read. Returns the buffer's capacity.
    pub fn take(&mut self, bytes: &[u8]) -> usize {
        self.0.buffer().extend_from_slice(bytes);
        self.0.took(bytes.len());
        self.0.buffer().capacity()
    }

    /// Returns the next complete payload, if any.
    ///
    /// # Errors
    ///
    /// Returns the error message if the frame is invalid.
    pub fn next_payload(&mut self) -> Result<Option<Bytes>, String> {
        self.0.next().map_err(|error: FrameError| error.to_string())
    }
}

/// Encodes an envelope as a frame. Returns `None` if the payload would exceed `limit`.
#[must_use]
pub fn frame(envelope: &Envelope, limit: usize) -> Option<BytesMut> {
    let mut out = BytesMut::new();
    frame::put_envelope(envelope, limit, &mut out).then_some(out)
}

/// Returns the frame header for `payload`.
#[must_use]
pub fn header(payload: &[u8]) -> [u8; HEADER] {
    frame::header(u32::try_from(payload.len()).unwrap_or(u32::MAX), crc32c::crc32c(payload))
}

/// Decodes a preamble and encodes it again.
///
/// # Errors
///
/// Returns the error message if the preamble is invalid.
pub fn preamble(bytes: &[u8; PREAMBLE]) -> Result<[u8; PREAMBLE], String> {
    let preamble = Preamble::decode(bytes);
    preamble.map(|it| it.encode()).map_err(|error: PreambleError| error.to_string())
}

/// Decodes a welcome and encodes it again.
///
/// # Errors
///
/// Returns the error message if the welcome is invalid.
pub fn welcome(bytes: &[u8; WELCOME]) -> Result<[u8; WELCOME], String> {
    let welcome = Welcome::decode(bytes);
    welcome.map(|it| it.encode()).map_err(|error: PreambleError| error.to_string())
}
