//! Reports the start and the shutdown to the service manager, as systemd's `Type=notify` expects.
//!
//! A notification can block, and the node's heartbeats share the caller's thread. A thread of its
//! own therefore sends the notifications, in order. A failure is only logged.

use std::{
    io,
    sync::mpsc::{Receiver, Sender, channel},
    thread,
    time::Duration,
};

use tracing::warn;

use crate::{
    logging::TARGET,
    platform::{self, ServiceState},
};

/// How long to wait at exit for queued notifications.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct Notifier {
    /// In an `Option` so that `drop` can close the queue.
    queue: Option<Sender<ServiceState>>,
    /// Closes when the thread has ended.
    finished: Receiver<()>,
}

impl Notifier {
    pub(super) fn start() -> io::Result<Self> {
        let (queue, states) = channel();
        let (running, finished) = channel();
        thread::Builder::new().name("notifier".to_owned()).spawn(move || {
            for state in states {
                if let Err(error) = platform::notify_service_manager(state) {
                    warn!(
                        target: TARGET,
                        ?state,
                        %error,
                        "cannot notify the service manager; check NOTIFY_SOCKET, or unset it"
                    );
                }
            }
            drop(running);
        })?;
        Ok(Self { queue: Some(queue), finished })
    }

    pub(super) fn send(&self, state: ServiceState) {
        if let Some(queue) = &self.queue {
            let _thread_has_ended = queue.send(state);
        }
    }
}

impl Drop for Notifier {
    fn drop(&mut self) {
        self.queue = None;
        let _closed_or_stuck = self.finished.recv_timeout(FLUSH_TIMEOUT);
    }
}
