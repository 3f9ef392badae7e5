//! Encodes the responses of one call, as gRPC frames or as JSON.
//!
//! tonic's encoder is not used: it allocates before memory can be reserved, and keeps its largest
//! buffer for as long as a stream is open.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use prost_reflect::{DynamicMessage, MessageDescriptor, SerializeOptions};
use tokio::{
    sync::{Notify, Semaphore},
    task::spawn_blocking,
};
use tonic::Code;

use super::memory::Memory;
use crate::error::Error;

/// A gRPC message follows a compression flag and a length.
pub(crate) const FRAME_HEADER: usize = 5;
/// A larger response is encoded on a blocking thread, because the node may share the runtime.
const INLINE_BYTES_MAX: usize = 256 << 10;
/// Large responses that are built at the same time.
const LARGE_JOBS: usize = 2;

#[derive(Clone, Debug)]
pub(crate) enum Format {
    Grpc,
    Json(MessageDescriptor),
    /// One `{"result":…}` per line.
    JsonLines(MessageDescriptor),
}

/// A protobuf message, parts of which may be encoded already.
pub(crate) trait Encode: Send {
    fn size(&self) -> usize;
    fn write(&self, to: &mut Vec<u8>);
}

impl<M: Message> Encode for M {
    fn size(&self) -> usize {
        self.encoded_len()
    }

    fn write(&self, to: &mut Vec<u8>) {
        // `encode` would compute the size again.
        self.encode_raw(to);
    }
}

/// The resources that the responses of all calls share.
#[derive(Debug)]
pub(crate) struct Resources {
    memory: Arc<Memory>,
    large_jobs: Arc<Semaphore>,
}

impl Resources {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self { memory: Memory::new(), large_jobs: Arc::new(Semaphore::new(LARGE_JOBS)) })
    }

    /// Runs a job on a blocking thread. The next one may start when the second result is dropped.
    pub(crate) async fn large_job<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> Result<T, Error> + Send + 'static,
    ) -> Result<(T, impl Send), Error> {
        let turn = Arc::clone(&self.large_jobs).acquire_owned().await;
        blocking(move || Ok((job()?, turn))).await
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Output {
    pub(crate) resources: Arc<Resources>,
    pub(crate) format: Format,
    /// Closes the call's connection.
    pub(crate) evict: Arc<Notify>,
}

impl Output {
    pub(crate) async fn one(&self, message: impl Message + 'static) -> Result<Bytes, Error> {
        self.many([message]).await
    }

    pub(crate) async fn many<M: Encode>(
        &self,
        messages: impl AsRef<[M]> + Send + 'static,
    ) -> Result<Bytes, Error> {
        let framed = messages.as_ref().iter().map(|message| FRAME_HEADER + message.size());
        let size: usize = framed.sum();
        let estimate = if matches!(self.format, Format::Grpc) { size } else { 2 * size };
        let reservation = self.resources.memory.reserve(estimate).await?;
        let bytes = if size <= INLINE_BYTES_MAX {
            self.format.encode(messages.as_ref(), estimate)?
        } else {
            let format = self.format.clone();
            // The reservation must outlive the thread's work, even if the call is cancelled.
            let evict = Arc::clone(&self.evict);
            return blocking(move || {
                Ok(reservation.attach(format.encode(messages.as_ref(), estimate)?, &evict))
            })
            .await;
        };
        Ok(reservation.attach(bytes, &self.evict))
    }

    /// Builds messages on a blocking thread, a few calls at a time, and encodes them.
    pub(crate) async fn large<M: Encode + 'static>(
        &self,
        build: impl FnOnce() -> Result<Vec<M>, Error> + Send + 'static,
    ) -> Result<Bytes, Error> {
        let (messages, _turn) = self.resources.large_job(build).await?;
        self.many(messages).await
    }
}

pub(crate) async fn blocking<T: Send + 'static>(
    job: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    spawn_blocking(job).await.map_err(|error| Error::other(Code::Internal, error))?
}

impl Format {
    fn encode(&self, messages: &[impl Encode], capacity: usize) -> Result<Vec<u8>, Error> {
        let mut bytes = Vec::new();
        bytes.try_reserve_exact(capacity).map_err(|_| Error::ResponseTooLarge)?;
        for message in messages {
            match self {
                Self::Grpc => write_frame(message, &mut bytes)?,
                Self::Json(descriptor) => {
                    write_json(descriptor, message, &mut bytes)?;
                }
                Self::JsonLines(descriptor) => {
                    bytes.extend_from_slice(br#"{"result":"#);
                    write_json(descriptor, message, &mut bytes)?;
                    bytes.extend_from_slice(b"}\n");
                }
            }
        }
        Ok(bytes)
    }
}

fn write_frame(message: &impl Encode, to: &mut Vec<u8>) -> Result<(), Error> {
    let start = to.len() + FRAME_HEADER;
    to.resize(start, 0);
    message.write(to);
    let length = u32::try_from(to.len() - start).map_err(|_| Error::ResponseTooLarge)?;
    to[start - 4..start].copy_from_slice(&length.to_be_bytes());
    Ok(())
}

fn write_json(
    descriptor: &MessageDescriptor,
    message: &impl Encode,
    to: &mut Vec<u8>,
) -> Result<(), Error> {
    let mut encoded = Vec::with_capacity(message.size());
    message.write(&mut encoded);
    let message = DynamicMessage::decode(descriptor.clone(), &encoded[..]);
    drop(encoded);
    let message = message.map_err(|error| Error::other(Code::Internal, error))?;
    let options = SerializeOptions::new().use_proto_field_name(true);
    let written = message.serialize_with_options(&mut serde_json::Serializer::new(to), &options);
    written.map_err(|error| Error::other(Code::Internal, error))
}
