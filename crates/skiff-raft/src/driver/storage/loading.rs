//! Reads old log entries and snapshot chunks on a blocking thread.

use std::{sync::Arc, time::Duration};

use skiff_replica::{
    Index,
    core::Entry,
    storage::{LogReader, StoreCause, StoreError},
};
use tokio::{task::spawn_blocking, time::sleep};

/// The delay before a retry when the process is out of file descriptors.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Calls [`LogReader::read`] through [`read_when_possible`].
pub(crate) async fn load(
    reader: Arc<dyn LogReader>,
    from: Index,
    to: Index,
    bytes_max: usize,
    is_wanted: impl Fn() -> bool,
) -> Result<Vec<Entry>, StoreError> {
    read_when_possible(move || reader.read(from, to, bytes_max), is_wanted).await
}

/// Runs a read. A lack of file descriptors is transient, and so is another program's hold on a
/// file, so those errors are retried while `is_wanted` returns `true`.
pub(crate) async fn read_when_possible<T: Send + 'static>(
    read: impl FnOnce() -> Result<T, StoreError> + Clone + Send + 'static,
    is_wanted: impl Fn() -> bool,
) -> Result<T, StoreError> {
    loop {
        let result = spawn_blocking(read.clone()).await;
        match result.unwrap_or_else(|_| Err(StoreError::Other("the store panicked".to_owned()))) {
            Err(error) if is_transient(&error) && is_wanted() => {
                tracing::warn!(target: "skiff::loading", %error,
                    "cannot open a file; retrying a read");
                sleep(RETRY_DELAY).await;
            }
            result => return result,
        }
    }
}

const fn is_transient(error: &StoreError) -> bool {
    use StoreCause::{
        Corrupt, Failed, FilesGone, HeldOpen, NoDescriptors, NoSpace, Poisoned, Unavailable,
    };
    match error.classify() {
        NoDescriptors | HeldOpen => true,
        // A read needs no space.
        NoSpace | FilesGone | Unavailable | Corrupt | Poisoned | Failed => false,
    }
}

#[cfg(test)]
mod tests {
    use std::{
        path::PathBuf,
        sync::atomic::{AtomicU32, Ordering},
    };

    use super::*;

    /// A log whose reads fail this many times for lack of file descriptors.
    struct OutOfFiles(AtomicU32);

    impl LogReader for OutOfFiles {
        fn read(&self, _: Index, _: Index, _: usize) -> Result<Vec<Entry>, StoreError> {
            match self.0.fetch_sub(1, Ordering::Relaxed) {
                0 => Ok(Vec::new()),
                _ => Err(StoreError::TooManyFiles { path: PathBuf::new() }),
            }
        }
    }

    /// A failed read stops the node, so a transient error must not reach the replica.
    #[tokio::test]
    async fn log_read_retries_while_file_descriptors_are_exhausted() {
        let read = |times, is_wanted| {
            let reader = Arc::new(OutOfFiles(AtomicU32::new(times)));
            load(reader, Index(1), Index(2), 1, move || is_wanted)
        };
        assert_eq!(read(3, true).await.map_err(|error| error.to_string()), Ok(Vec::new()));
        let given_up = read(3, false).await;
        assert!(matches!(given_up, Err(StoreError::TooManyFiles { .. })), "the node has ended");
    }
}
