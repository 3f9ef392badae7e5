//! Tracks the background work that holds a node's files or runs the application's code.
//!
//! A program may delete or reopen the data directory as soon as `Node::stop` returns. Each such job
//! therefore holds a clone of a channel's sender. Nothing is ever sent: the channel closes when the
//! last job ends.

use skiff_replica::SnapshotWriter;
use tokio::{sync::watch, task::JoinHandle};

/// [`Node::stop`](crate::Node::stop) waits until every clone is dropped.
#[derive(Clone, Default)]
pub(crate) struct Workers(watch::Sender<()>);

impl Workers {
    pub(crate) fn watch(&self) -> WorkersWatch {
        WorkersWatch(self.0.subscribe())
    }

    pub(crate) fn spawn<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        let running = self.clone();
        tokio::spawn(async move {
            let _running = running;
            task.await
        })
    }

    pub(crate) fn spawn_blocking(&self, job: impl FnOnce() + Send + 'static) {
        tokio::task::spawn_blocking(self.track(job));
    }

    /// Wraps a job, which counts as running from this call until it ends or is dropped.
    pub(crate) fn track<T, F: FnOnce() -> T>(&self, job: F) -> impl FnOnce() -> T + use<T, F> {
        let running = self.clone();
        move || {
            let _running = running;
            job()
        }
    }

    /// Like `track`, for the writer of a snapshot.
    pub(crate) fn track_view(&self, view: SnapshotWriter) -> SnapshotWriter {
        let running = self.clone();
        Box::new(move |to| running.track(|| view(to))())
    }
}

/// Waits for the workers, without counting as one.
#[derive(Clone)]
pub(crate) struct WorkersWatch(watch::Receiver<()>);

impl WorkersWatch {
    pub(crate) async fn all_ended(mut self) {
        let _closed = self.0.changed().await;
    }
}
