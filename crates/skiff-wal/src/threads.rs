//! Starts the threads that may log.

use std::{
    io,
    thread::{Builder, JoinHandle},
};

use tracing::{dispatcher, subscriber::NoSubscriber};

/// Starts a thread that logs to the caller's `tracing` subscriber, which may not be the global one.
pub(crate) fn spawn<T: Send + 'static>(
    name: &str,
    run: impl FnOnce() -> T + Send + 'static,
) -> io::Result<JoinHandle<T>> {
    let subscriber = dispatcher::get_default(|it| (!it.is::<NoSubscriber>()).then(|| it.clone()));
    Builder::new().name(name.to_owned()).spawn(move || {
        let _subscriber = subscriber.as_ref().map(dispatcher::set_default);
        run()
    })
}
