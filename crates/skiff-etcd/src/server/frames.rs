//! Splits the body of a gRPC request into messages.
//!
//! Each message follows a header with a compression flag and its length. The *chunks* in which
//! HTTP/2 delivers the body can end anywhere, also inside a header.

use std::{
    mem,
    task::{Poll, ready},
};

use bytes::{Buf, Bytes};
use futures_util::{Stream, StreamExt, stream};
use tonic::Code;

use super::buffer::Meter;
use crate::{
    error::Error,
    proto::Rejection,
    service::{FRAME_HEADER, Messages},
};

/// Collects one message at a time.
struct Splitter {
    limit: usize,
    meter: Meter,
    /// The rest of the latest chunk.
    chunk: Bytes,
    header: [u8; FRAME_HEADER],
    /// The bytes of the header that have arrived.
    header_length: usize,
    message: Vec<u8>,
}

/// The messages, of at most `limit` bytes each, up to the first error. They are copies, because a
/// chunk keeps the connection's whole read buffer alive.
pub(super) fn messages(
    mut chunks: impl Stream<Item = Result<Bytes, Error>> + Send + Unpin + 'static,
    limit: usize,
    meter: Meter,
) -> Messages {
    let mut splitter = Splitter {
        limit,
        meter,
        chunk: Bytes::new(),
        header: [0; FRAME_HEADER],
        header_length: 0,
        message: Vec::new(),
    };
    let mut has_failed = false;
    Box::pin(stream::poll_fn(move |cx| {
        let mut poll = || loop {
            let message = splitter.take()?;
            if splitter.chunk.is_empty() {
                // Even an empty chunk keeps the read buffer alive.
                splitter.chunk = Bytes::new();
            }
            if let Some(message) = message {
                return Poll::Ready(Some(Ok(message)));
            }
            // The body may end only between two messages.
            let Some(chunk) = ready!(chunks.poll_next_unpin(cx)?) else {
                let truncated = || Error::other(Code::Internal, "skiff: the message is truncated");
                return Poll::Ready((splitter.header_length > 0).then(|| Err(truncated())));
            };
            splitter.chunk = chunk;
        };
        let next = if has_failed { None } else { ready!(poll()) };
        has_failed |= matches!(next, Some(Err(_)));
        Poll::Ready(next)
    }))
}

impl Splitter {
    /// Takes the next message; `None` if the chunk is used up before one is complete.
    fn take(&mut self) -> Result<Option<Bytes>, Error> {
        let count = self.chunk.len().min(FRAME_HEADER - self.header_length);
        self.chunk.copy_to_slice(&mut self.header[self.header_length..][..count]);
        self.header_length += count;
        if self.header_length < FRAME_HEADER {
            return Ok(None);
        }
        let length = self.announced_length()?;
        let count = self.chunk.len().min(length - self.message.len());
        self.meter.append(&mut self.message, &self.chunk[..count], length)?;
        self.chunk.advance(count);
        if self.message.len() < length {
            return Ok(None);
        }
        self.header_length = 0;
        let message = mem::take(&mut self.message);
        self.meter.admit(&message)?;
        Ok(Some(message.into()))
    }

    fn announced_length(&self) -> Result<usize, Error> {
        let [flag, length @ ..] = self.header;
        if flag != 0 {
            let reason = format!("skiff: the message has compression flag {flag}; expected 0");
            return Err(Error::Other(Code::Internal, reason));
        }
        let length = u32::from_be_bytes(length) as usize;
        if length > self.limit {
            return Err(Rejection::TooLarge.into());
        }
        Ok(length)
    }
}

#[cfg(test)]
mod tests {
    use tonic::Status;

    use super::*;
    use crate::server::buffer::Pool;

    #[tokio::test]
    async fn messages_and_errors_do_not_depend_on_chunk_boundaries() {
        let endings: [(&[u8], _); 6] = [
            (b"", None),
            (b"\0\0", Some(Code::Internal)),
            (b"\0\0\0\0\x02a", Some(Code::Internal)),
            (b"\x01\0\0\0\0", Some(Code::Internal)),
            (b"\0\0\0\0\x03abc", Some(Code::InvalidArgument)),
            (b"\0\xff\xff\xff\xff", Some(Code::InvalidArgument)),
        ];
        for (ending, error) in endings {
            let body = [b"\0\0\0\0\x02ab\0\0\0\0\0", ending].concat();
            let mut expected = vec![Ok(Bytes::from("ab")), Ok(Bytes::new())];
            expected.extend(error.map(Err));
            for size in 1..=body.len() {
                let chunks: Vec<_> = body.chunks(size).map(|one| Ok(one.to_vec().into())).collect();
                let meter = Meter::new(Pool::new(0), None);
                let found = messages(stream::iter(chunks), 2, meter)
                    .map(|message| message.map_err(|error| Status::from(error).code()));
                assert_eq!(found.collect::<Vec<_>>().await, expected);
            }
        }
    }
}
