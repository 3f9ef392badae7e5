//! Converts the JSON objects of a request body to protobuf messages.

use std::{mem, sync::Arc};

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use prost::Message;
use prost_reflect::{DeserializeOptions, DynamicMessage, MessageDescriptor};
use serde::de::IgnoredAny;
use serde_json::Deserializer;
use tonic::Code;

use crate::{
    error::Error,
    proto::Rejection,
    server::{buffer::Meter, connection::Shared, upload::Upload},
    service::{INLINE_REQUEST_BYTES_MAX, Messages, Resources, method::Spec},
};

/// The memory of a parsed JSON object, which is one node of a B-tree, and of one item of a list.
const OBJECT_BYTES: usize = 1024;
const ITEM_BYTES: usize = 128;

struct Parser {
    descriptor: MessageDescriptor,
    /// The largest message, as protobuf.
    limit: usize,
    is_stream: bool,
    chunks: Upload,
    resources: Arc<Resources>,
    meter: Meter,
    buffer: Vec<u8>,
    /// The bytes at the start of the buffer that have been converted.
    converted: usize,
    /// Whether the body has yielded no message yet.
    is_first: bool,
}

/// The messages of a body. An empty body is one empty message.
pub(super) fn parse(
    shared: &Shared,
    spec: &Spec,
    descriptor: MessageDescriptor,
    chunks: Upload,
) -> Messages {
    let parser = Parser {
        descriptor,
        limit: spec.method.request_bytes_max(shared.service.settings.max_request_bytes),
        is_stream: spec.method.has_request_stream(),
        chunks,
        resources: Arc::clone(&shared.service.resources),
        meter: shared.uploads.meter(spec.method),
        buffer: Vec::new(),
        converted: 0,
        is_first: true,
    };
    stream::try_unfold(parser, Parser::receive).boxed()
}

impl Parser {
    /// Reads the body up to the end of the next message.
    async fn receive(mut self) -> Result<Option<(Bytes, Self)>, Error> {
        let mut may_be_complete = true;
        loop {
            if may_be_complete && let Some(message) = self.take(false)? {
                return Ok(Some((message, self)));
            }
            let Some(chunk) = self.chunks.next().await else { break };
            let chunk = chunk?;
            self.buffer.drain(..mem::take(&mut self.converted));
            let expected = self.json_limit();
            self.meter.append(&mut self.buffer, &chunk, expected)?;
            // Each attempt parses the pending bytes from their start. A stream is therefore parsed
            // only when an object may have ended, and any other body only at its end.
            may_be_complete = self.is_stream && (chunk.contains(&b'}') || self.is_full());
            if !self.is_stream && self.is_full() {
                return Err(Rejection::TooLarge.into());
            }
        }
        // A small body needs no reservation: its parsed form is freed before another task runs.
        if self.pending().len() <= INLINE_REQUEST_BYTES_MAX {
            return Ok(self.take(true)?.map(|message| (message, self)));
        }
        let resources = Arc::clone(&self.resources);
        let convert = move || {
            let _scratch = self.meter.scratch(parsed_bytes(self.pending()))?;
            Ok(self.take(true)?.map(|message| (message, self)))
        };
        resources.convert(convert).await
    }

    fn pending(&self) -> &[u8] {
        &self.buffer[self.converted..]
    }

    /// JSON has base64 and field names.
    const fn json_limit(&self) -> usize {
        2 * self.limit
    }

    fn is_full(&self) -> bool {
        self.pending().len() > self.json_limit()
    }

    /// Takes the next object from the buffer; `None` if it has no complete one.
    fn take(&mut self, is_at_end: bool) -> Result<Option<Bytes>, Error> {
        // The first pass finds the end of the object, without building it.
        let mut values = Deserializer::from_slice(self.pending()).into_iter::<IgnoredAny>();
        let length = match values.next() {
            Some(Ok(_)) => values.byte_offset(),
            Some(Err(error)) if is_at_end || !error.is_eof() => return Err(invalid(&error)),
            _ if self.is_full() => return Err(Rejection::TooLarge.into()),
            _ => return Ok((is_at_end && mem::take(&mut self.is_first)).then(Bytes::new)),
        };
        let options = DeserializeOptions::new().deny_unknown_fields(false);
        let mut json = Deserializer::from_slice(&self.pending()[..length]);
        let message =
            DynamicMessage::deserialize_with_options(self.descriptor.clone(), &mut json, &options);
        let message = message.map_err(|error| invalid(&error))?.encode_to_vec();
        if message.len() > self.limit {
            return Err(Rejection::TooLarge.into());
        }
        self.converted += length;
        self.is_first = false;
        if !self.is_stream {
            // The message takes the buffer's place in the reservation. Only the first one is read.
            self.buffer = Vec::new();
            self.converted = 0;
        }
        self.meter.admit(&message)?;
        Ok(Some(message.into()))
    }
}

/// An upper bound on the memory that the conversion of `json` takes. The values are copied twice.
fn parsed_bytes(json: &[u8]) -> usize {
    let cost = |byte: &u8| match byte {
        b'{' => OBJECT_BYTES,
        b',' => ITEM_BYTES,
        _ => 2,
    };
    json.iter().map(cost).fold(0, usize::saturating_add)
}

fn invalid(error: &serde_json::Error) -> Error {
    let reason = error.to_string();
    // Only transactions can nest.
    if reason.starts_with("recursion limit exceeded") {
        return Rejection::TooManyOperations.into();
    }
    let reason: String = reason.chars().take(200).collect();
    Error::other(Code::InvalidArgument, format_args!("skiff: invalid JSON request: {reason}"))
}
