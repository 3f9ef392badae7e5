//! Allocation and removal of segment files.

use std::{
    sync::mpsc::{self, Receiver, Sender},
    thread::{self, JoinHandle},
};

use skiff_storage::StoreError;

use crate::{
    disk::{Disk, remove_obsolete},
    format::segment::{self, Segment, SegmentRequest},
};

/// Creates segments, either on demand or ahead of time in the background.
pub(crate) trait Allocator<D: Disk>: Send {
    /// Requests a segment. At most one request is outstanding at a time.
    fn request(&mut self, request: SegmentRequest);

    /// Called before the log requests a segment that no write needs yet, so that the allocator can
    /// first reserve space for more urgent purposes.
    fn prepare_to_look_ahead(&mut self) {}

    /// Returns the requested segment, blocking until it is ready.
    fn take(&mut self) -> Result<Segment<D::File>, StoreError>;

    /// Removes obsolete files.
    fn remove(&mut self, names: Vec<String>);
}

/// Creates each segment on demand.
#[derive(Debug)]
pub(crate) struct OnDemand<D> {
    disk: D,
    request: Option<SegmentRequest>,
}

impl<D: Disk> OnDemand<D> {
    pub(crate) const fn new(disk: D) -> Self {
        Self { disk, request: None }
    }
}

impl<D: Disk> Allocator<D> for OnDemand<D> {
    fn request(&mut self, request: SegmentRequest) {
        self.request = Some(request);
    }

    fn take(&mut self) -> Result<Segment<D::File>, StoreError> {
        let request = self.request.take();
        let request =
            request.ok_or_else(|| StoreError::Misuse("no segment was requested".to_owned()))?;
        segment::allocate(&self.disk, &request)
    }

    fn remove(&mut self, names: Vec<String>) {
        remove(&self.disk, &names);
    }
}

/// Best effort: a file that remains is removed after the next open.
fn remove<D: Disk>(disk: &D, names: &[String]) {
    names.iter().for_each(|name| drop(remove_obsolete(disk, name)));
}

/// Preallocates segments on a background thread, so that the log writer does not wait for megabytes
/// of zeros to be synced.
pub(crate) struct Preallocator<D: Disk> {
    tasks: Option<Sender<Task>>,
    results: Receiver<Result<Segment<D::File>, StoreError>>,
    thread: Option<JoinHandle<()>>,
}

enum Task {
    Prepare,
    Create(SegmentRequest),
    Remove(Vec<String>),
}

impl<D: Disk> Preallocator<D> {
    pub(crate) fn new(disk: D) -> Result<Self, StoreError> {
        Self::preceded_by(disk, || {})
    }

    /// Creates an allocator whose thread calls `prepare` before it creates a segment ahead of time.
    /// It skips the call if a write is waiting for the segment, because `prepare` could take the
    /// space that this write needs.
    pub(crate) fn preceded_by(
        disk: D,
        prepare: impl Fn() + Send + 'static,
    ) -> Result<Self, StoreError> {
        let (tasks, queue) = mpsc::channel();
        let (sender, results) = mpsc::channel();
        let path = disk.path("");
        let work = move || {
            for task in queue {
                match task {
                    Task::Prepare => prepare(),
                    Task::Create(request) => {
                        // The receiver is gone only if the store is closing.
                        let _ = sender.send(segment::allocate(&disk, &request));
                    }
                    Task::Remove(names) => remove(&disk, &names),
                }
            }
        };
        let thread = thread::Builder::new().name("skiff-segments".to_owned()).spawn(work);
        let thread = thread.map_err(|error| StoreError::io("start a thread for", path, error))?;
        Ok(Self { tasks: Some(tasks), results, thread: Some(thread) })
    }

    fn send(&self, task: Task) {
        // The thread exits only after this sender is dropped.
        let _ = self.tasks.as_ref().map(|tasks| tasks.send(task));
    }
}

impl<D: Disk> Allocator<D> for Preallocator<D> {
    fn request(&mut self, request: SegmentRequest) {
        self.send(Task::Create(request));
    }

    fn prepare_to_look_ahead(&mut self) {
        self.send(Task::Prepare);
    }

    fn take(&mut self) -> Result<Segment<D::File>, StoreError> {
        let died = |_| StoreError::Other("the segment preallocation thread has died".to_owned());
        self.results.recv().map_err(died)?
    }

    fn remove(&mut self, names: Vec<String>) {
        self.send(Task::Remove(names));
    }
}

impl<D: Disk> Drop for Preallocator<D> {
    fn drop(&mut self) {
        // Closing the channel ends the thread after its queued tasks. The join keeps those tasks
        // from changing files after the directory is unlocked.
        self.tasks = None;
        if let Some(thread) = self.thread.take() {
            // A panic in the thread cannot be handled here.
            let _ = thread.join();
        }
    }
}
