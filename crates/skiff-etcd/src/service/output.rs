//! Encodes the responses of one call, as gRPC frames or as JSON.
//!
//! tonic's encoder is not used: it allocates before memory can be reserved, and keeps its largest
//! buffer for as long as a stream is open.
//!
//! The responses that clients have not read yet share one budget, `Memory`. Unless it is small,
//! a response reserves its part before it is encoded, and waits if the budget is used up. During
//! such a wait, `Memory` *evicts* the clients that are too slow to read their responses, by closing
//! their connections.
//!
//! Before it is encoded, a message holds a list of its keys, at some hundred bytes each, which no
//! reservation covers yet. During a wait for memory, `built` and `rebuildable` drop that list, and
//! build it again afterwards. `large` keeps its list, and `LARGE_JOBS` limits how many do so.
//!
//! The budget covers neither the part of a response above 128 MiB, nor the list of a response that
//! examines more than 2,048 keys. A node builds two such responses at a time.

use std::{io::Write, sync::Arc, thread::available_parallelism};

use bytes::Bytes;
use prost::Message;
use prost_reflect::MessageDescriptor;
use tokio::{
    sync::{Notify, Semaphore},
    task::spawn_blocking,
};
use tonic::Code;

use super::{
    json::{self, Bounded},
    memory::{Memory, Reservation},
};
use crate::error::Error;

/// A gRPC message follows a compression flag and a length.
pub(crate) const FRAME_HEADER: usize = 5;
/// A larger response is encoded on a blocking thread, because the node may share the runtime.
const INLINE_BYTES_MAX: usize = 256 << 10;
/// Large responses that are built at the same time.
const LARGE_JOBS: usize = 2;
/// Covers the lists of a message that was built on the runtime, while it waits for a thread. Such a
/// message has at most a few thousand keys. Longer lists come from `Output::large`, and only
/// `LARGE_JOBS` bounds their memory.
const LIST_BYTES: usize = 1 << 20;
/// The field names in the JSON of a small response take about this much.
const JSON_MARGIN: usize = 512;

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
    /// The threads that decode large requests and encode large responses.
    conversions: Arc<Semaphore>,
}

impl Resources {
    pub(crate) fn new() -> Arc<Self> {
        let threads = available_parallelism().map_or(1, usize::from).clamp(4, 16);
        Arc::new(Self {
            memory: Memory::new(),
            large_jobs: Arc::new(Semaphore::new(LARGE_JOBS)),
            conversions: Arc::new(Semaphore::new(threads)),
        })
    }

    /// Runs a job on one of a few blocking threads. The runtime would start hundreds, each with its
    /// own stack and heap.
    pub(crate) async fn convert<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let turn = Arc::clone(&self.conversions).acquire_owned().await;
        // The thread holds the turn, because it outlives a cancelled call.
        blocking(move || {
            let _turn = turn;
            job()
        })
        .await
    }

    /// Charges a body that is already encoded to the budget, until the result is dropped.
    pub(crate) async fn hold(&self, body: Vec<u8>, evict: &Arc<Notify>) -> Result<Bytes, Error> {
        Ok(self.memory.reserve(body.capacity()).await?.attach(body, evict))
    }

    /// Runs a job on a blocking thread, and returns its result with a guard. The job counts towards
    /// `LARGE_JOBS` until that guard is dropped.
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
    /// Closes the call's connection. `Memory` notifies it to evict the client.
    pub(crate) evict: Arc<Notify>,
}

/// The result of encoding messages into a buffer of an estimated size.
enum Attempt<L> {
    Done(Bytes),
    TooSmall { messages: L, needed: usize },
}

/// The type of a missing function that builds messages again.
type NoRebuild<L> = fn() -> Result<L, Error>;

impl Output {
    /// Encodes a message without long lists.
    pub(crate) async fn one(&self, message: impl Message + 'static) -> Result<Bytes, Error> {
        self.send([message], None::<NoRebuild<_>>).await
    }

    /// Encodes the messages from `build`, which must return the same ones each time.
    pub(crate) async fn built<M: Encode, L: AsRef<[M]> + Send + 'static>(
        &self,
        mut build: impl FnMut() -> L + Send,
    ) -> Result<Bytes, Error> {
        let messages = build();
        self.rebuildable(messages, move || Ok(build())).await
    }

    /// Encodes `messages`, or the same ones from `rebuild` after a wait for memory.
    pub(crate) async fn rebuildable<M: Encode, L: AsRef<[M]> + Send + 'static>(
        &self,
        messages: L,
        rebuild: impl FnMut() -> Result<L, Error> + Send,
    ) -> Result<Bytes, Error> {
        self.send(messages, Some(rebuild)).await
    }

    /// Builds messages on a blocking thread, a few calls at a time, and encodes them.
    pub(crate) async fn large<M: Encode + 'static>(
        &self,
        build: impl FnOnce() -> Result<Vec<M>, Error> + Send + 'static,
    ) -> Result<Bytes, Error> {
        let (messages, _turn) = self.resources.large_job(build).await?;
        self.send(messages, None::<NoRebuild<_>>).await
    }

    /// Reserves memory for `messages`, and encodes them into one buffer. The buffer's part of the
    /// reservation lasts until the buffer is dropped. With `rebuild`, the messages are dropped
    /// during a wait for memory.
    ///
    /// The wait fails if too many responses are waiting already. No response is too large for the
    /// budget, because `Memory` charges each at most half of it.
    async fn send<M: Encode, L: AsRef<[M]> + Send + 'static>(
        &self,
        mut messages: L,
        mut rebuild: Option<impl FnMut() -> Result<L, Error> + Send>,
    ) -> Result<Bytes, Error> {
        let memory = &self.resources.memory;
        let size: usize = messages.as_ref().iter().map(|one| FRAME_HEADER + one.size()).sum();
        let is_inline = size <= INLINE_BYTES_MAX;
        // `capacity` is the size of the buffer. `scratch` is the memory that only the encoding
        // needs, and `attach` releases it.
        let mut capacity = size;
        let mut scratch = if is_inline { 0 } else { LIST_BYTES };
        if !matches!(self.format, Format::Grpc) {
            // JSON is converted from the protobuf encoding, which needs scratch memory too. Base64
            // and field names make JSON larger. If it exceeds this guess, the loop repeats.
            capacity = 2 * size + JSON_MARGIN;
            scratch += size;
        }
        loop {
            let reservation = match (memory.try_reserve(capacity + scratch), rebuild.as_mut()) {
                (Some(reservation), _) => reservation,
                (None, None) => memory.reserve(capacity + scratch).await?,
                (None, Some(rebuild)) => {
                    drop(messages);
                    let reservation = memory.reserve(capacity + scratch).await?;
                    messages = rebuild()?;
                    reservation
                }
            };
            // The buffer is allocated on this thread. Otherwise the heap of each blocking thread would
            // keep the memory of the largest response that the thread has ever encoded.
            let buffer = allocate(capacity)?;
            let attempt = if is_inline {
                self.encode(messages, buffer, reservation)?
            } else {
                // The thread owns the reservation, because its work goes on if the call is
                // cancelled. The future is boxed, so that it does not enlarge that of every small
                // response.
                let output = self.clone();
                let encode = move || output.encode(messages, buffer, reservation);
                Box::pin(self.resources.convert(encode)).await?
            };
            match attempt {
                Attempt::Done(bytes) => return Ok(bytes),
                // `needed` is exact, so the second attempt fits. The first has released its
                // reservation, so this response does not wait for memory while it holds some.
                Attempt::TooSmall { messages: same, needed } => {
                    messages = same;
                    capacity = needed;
                }
            }
        }
    }

    fn encode<M: Encode, L: AsRef<[M]>>(
        &self,
        messages: L,
        mut bytes: Vec<u8>,
        reservation: Reservation,
    ) -> Result<Attempt<L>, Error> {
        let needed = self.format.write(messages.as_ref(), &mut bytes)?;
        if needed > bytes.len() {
            return Ok(Attempt::TooSmall { messages, needed });
        }
        Ok(Attempt::Done(reservation.attach(bytes, &self.evict)))
    }
}

pub(crate) async fn blocking<T: Send + 'static>(
    job: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    spawn_blocking(job).await.map_err(|error| Error::other(Code::Internal, error))?
}

impl Format {
    /// Returns the length of the whole encoding. JSON ends early if `to` lacks the capacity for it.
    fn write(&self, messages: &[impl Encode], to: &mut Vec<u8>) -> Result<usize, Error> {
        let (descriptor, prefix, suffix) = match self {
            Self::Grpc => {
                for message in messages {
                    write_frame(message, to)?;
                }
                return Ok(to.len());
            }
            Self::Json(descriptor) => (descriptor, "", ""),
            Self::JsonLines(descriptor) => (descriptor, r#"{"result":"#, "}\n"),
        };
        let mut to = Bounded::new(to);
        for message in messages {
            let mut encoded = allocate(message.size())?;
            message.write(&mut encoded);
            to.write_all(prefix.as_bytes())?;
            json::write_message(descriptor, &encoded, &mut to)?;
            to.write_all(suffix.as_bytes())?;
        }
        Ok(to.needed())
    }
}

fn allocate(capacity: usize) -> Result<Vec<u8>, Error> {
    let mut bytes = Vec::new();
    bytes.try_reserve_exact(capacity).map_err(|_| Error::ResponseTooLarge)?;
    Ok(bytes)
}

fn write_frame(message: &impl Encode, to: &mut Vec<u8>) -> Result<(), Error> {
    let start = to.len() + FRAME_HEADER;
    to.resize(start, 0);
    message.write(to);
    let length = u32::try_from(to.len() - start).map_err(|_| Error::ResponseTooLarge)?;
    to[start - 4..start].copy_from_slice(&length.to_be_bytes());
    Ok(())
}
