//! Reserves the memory of a request before it is allocated.
//!
//! A buffer grows with the bytes that arrive, never with a length that the client announces, and
//! its whole capacity is reserved first. A transaction also reserves the memory of its decoded
//! form, which can be hundreds of times larger than its bytes.
//!
//! No call waits for memory, because calls that each hold a part of theirs could wait for each
//! other forever. A call that finds none fails with `too many requests`.
//!
//! A transaction counts as about 1 KiB for each comparison and operation at any level, and fails
//! with `too many operations in txn request` if it could never fit. A JSON body above 64 KiB counts
//! as a further 1 KiB per object while it is converted.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::operations;
use crate::{error::Error, proto::Rejection};

/// A call may use this much without a reservation. The limit on calls bounds those.
const FREE_BYTES: usize = 4 << 10;

/// The memory for one kind of request.
#[derive(Clone)]
pub(super) struct Pool {
    free: Arc<Semaphore>,
    size: usize,
}

/// The reservation of one call. It stays at the most that the call has needed, until the call ends.
pub(super) struct Meter {
    pool: Pool,
    reserved: Option<OwnedSemaphorePermit>,
    /// The limit on operations, if the request is a transaction.
    max_txn_ops: Option<usize>,
    /// How many further copies of the message its method makes.
    copies: usize,
}

impl Pool {
    pub(super) fn new(size: usize) -> Self {
        Self { free: Arc::new(Semaphore::new(size)), size }
    }
}

impl Meter {
    pub(super) const fn new(pool: Pool, max_txn_ops: Option<usize>) -> Self {
        Self { pool, reserved: None, max_txn_ops, copies: 0 }
    }

    pub(super) const fn with_copies(mut self, copies: usize) -> Self {
        self.copies = copies;
        self
    }

    /// Appends to the call's buffer. The buffer grows in steps, but not beyond `expected` bytes
    /// unless the data needs that.
    pub(super) fn append(
        &mut self,
        buffer: &mut Vec<u8>,
        bytes: &[u8],
        expected: usize,
    ) -> Result<(), Error> {
        let needed = buffer.len() + bytes.len();
        if needed > buffer.capacity() {
            let step = buffer.capacity() + buffer.capacity() / 2;
            let capacity = step.min(expected).max(needed);
            self.cover(capacity)?;
            buffer
                .try_reserve_exact(capacity - buffer.len())
                .map_err(|_| Error::TooManyRequests)?;
        }
        buffer.extend_from_slice(bytes);
        Ok(())
    }

    /// Reserves the memory for a complete protobuf message and its decoded form.
    pub(super) fn admit(&mut self, message: &[u8]) -> Result<(), Error> {
        let decoded = match self.max_txn_ops {
            Some(limit) => operations::decoded_bytes(message, limit)?,
            // A small pool still admits one such request, which then has the pool to itself.
            None => (self.copies * message.len()).min(self.pool.size.saturating_sub(message.len())),
        };
        self.check_size(decoded)?;
        self.cover(message.len() + decoded)
    }

    /// Reserves memory for a conversion, until the result is dropped.
    pub(super) fn scratch(&self, bytes: usize) -> Result<OwnedSemaphorePermit, Error> {
        self.check_size(bytes)?;
        self.acquire(bytes)
    }

    /// A request that can never fit must not get an error that advises a retry.
    fn check_size(&self, bytes: usize) -> Result<(), Error> {
        if bytes <= FREE_BYTES + self.pool.size {
            Ok(())
        } else if self.max_txn_ops.is_some() {
            Err(Rejection::TooManyOperations.into())
        } else {
            Err(Rejection::TooLarge.into())
        }
    }

    /// Raises the reservation to `bytes`.
    fn cover(&mut self, bytes: usize) -> Result<(), Error> {
        let reserved = self.reserved.as_ref().map_or(0, OwnedSemaphorePermit::num_permits);
        let missing = bytes.saturating_sub(FREE_BYTES + reserved);
        if missing == 0 {
            return Ok(());
        }
        let more = self.acquire(missing)?;
        match &mut self.reserved {
            Some(reserved) => reserved.merge(more),
            None => self.reserved = Some(more),
        }
        Ok(())
    }

    fn acquire(&self, bytes: usize) -> Result<OwnedSemaphorePermit, Error> {
        let bytes = u32::try_from(bytes).map_err(|_| Error::TooManyRequests)?;
        let free = Arc::clone(&self.pool.free);
        free.try_acquire_many_owned(bytes).map_err(|_| Error::TooManyRequests)
    }
}
