//! Splits the body of a gRPC request into messages.

use std::task::{Poll, ready};

use bytes::{Buf, Bytes, BytesMut};
use futures_util::{Stream, StreamExt, stream};
use tonic::Code;

use super::upload::Meter;
use crate::{
    error::Error,
    proto::Rejection,
    service::{FRAME_HEADER, Messages},
};

/// The messages, of at most `limit` bytes each, up to the first error. They are copies, because a
/// chunk keeps the connection's whole read buffer alive.
pub(super) fn messages(
    mut chunks: impl Stream<Item = Result<Bytes, Error>> + Send + Unpin + 'static,
    limit: usize,
    mut meter: Meter,
) -> Messages {
    let (mut buffer, mut has_failed) = (BytesMut::new(), false);
    Box::pin(stream::poll_fn(move |cx| {
        let mut poll = || loop {
            if let Some(message) = take(&mut buffer, limit)? {
                meter.consume(FRAME_HEADER + message.len());
                return Poll::Ready(Some(Ok(message)));
            }
            let Some(chunk) = ready!(chunks.poll_next_unpin(cx)?) else {
                let truncated = || Error::other(Code::Internal, "skiff: the message is truncated");
                return Poll::Ready((!buffer.is_empty()).then(|| Err(truncated())));
            };
            meter.add(chunk.len())?;
            buffer.extend_from_slice(&chunk);
        };
        let next = if has_failed { None } else { ready!(poll()) };
        has_failed |= matches!(next, Some(Err(_)));
        Poll::Ready(next)
    }))
}

/// Takes the next message from the buffer; `None` if it has no complete one.
fn take(buffer: &mut BytesMut, limit: usize) -> Result<Option<Bytes>, Error> {
    let Some(&[flag, ref length @ ..]) = buffer.first_chunk::<FRAME_HEADER>() else {
        return Ok(None);
    };
    if flag != 0 {
        let reason = format!("skiff: the message has compression flag {flag}; expected 0");
        return Err(Error::Other(Code::Internal, reason));
    }
    let length = u32::from_be_bytes(*length) as usize;
    if length > limit {
        return Err(Rejection::TooLarge.into());
    }
    if buffer.len() < FRAME_HEADER + length {
        buffer.reserve(FRAME_HEADER + length - buffer.len());
        return Ok(None);
    }
    buffer.advance(FRAME_HEADER);
    Ok(Some(buffer.split_to(length).freeze()))
}

#[cfg(test)]
mod tests {
    use tonic::Status;

    use super::*;
    use crate::{Limits, server::Uploads, service::method::Method};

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
                let limits = Limits { calls: 1, request_bytes: 0, stream_bytes: 0 };
                let meter = Uploads::new(limits).meter(Method::Watch);
                let found = messages(stream::iter(chunks), 2, meter)
                    .map(|message| message.map_err(|error| Status::from(error).code()));
                assert_eq!(found.collect::<Vec<_>>().await, expected);
            }
        }
    }
}
