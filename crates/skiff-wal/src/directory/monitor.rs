//! The thread that records the synced position and looks for missing files, off the commit path.

use std::{
    sync::{
        Arc,
        mpsc::{self, RecvTimeoutError, Sender},
    },
    thread::JoinHandle,
    time::Duration,
};

use skiff_storage::StoreError;

use crate::{directory::Directory, disk::Disk};

/// Both slots of SYNCED are current two intervals after the last write.
const INTERVAL: Duration = Duration::from_millis(250);
const INTERVALS_PER_PROBE: u64 = 4;

/// Stops the thread when dropped.
pub(crate) struct Monitor(Option<(Sender<()>, JoinHandle<()>)>);

impl Monitor {
    pub(crate) fn start<D: Disk>(directory: Arc<Directory<D>>) -> Result<Self, StoreError> {
        let path = directory.disk().path("");
        let (stop, stopped) = mpsc::channel();
        let run = move || {
            let is_due = |_: &u64| stopped.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout);
            for tick in (1..).take_while(is_due) {
                // The directory logs a lasting failure and returns it from the next write.
                let _ = directory.record_synced();
                if tick % INTERVALS_PER_PROBE == 0 {
                    let _ = directory.watch().probe();
                }
            }
        };
        let thread = crate::threads::spawn("skiff-monitor", run);
        let thread = thread.map_err(|error| StoreError::io("start a thread for", path, error))?;
        Ok(Self(Some((stop, thread))))
    }
}

impl Drop for Monitor {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.0.take() {
            drop(stop);
            let _ = thread.join();
        }
    }
}
