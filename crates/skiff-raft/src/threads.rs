//! The thread of an isolated node, and the rule that a node ends with the application's runtime.

use std::{
    future::poll_fn,
    io, mem,
    pin::{Pin, pin},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
        mpsc,
    },
    task::{Context, Poll, Wake, Waker},
    thread::{self, Thread},
    time::Duration,
};

use tokio::{
    runtime::{Builder, Handle},
    sync::oneshot,
};
use tracing::{Dispatch, dispatcher, subscriber::NoSubscriber};

/// How long the shutdown of the application's runtime waits for a node to close its files.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);

/// Waits for a thread's end when it is dropped, but no longer than its timeout.
pub(crate) struct ExitWait {
    ended: mpsc::Receiver<()>,
    timeout: Duration,
}

impl ExitWait {
    /// The thread has ended once the returned sender is dropped.
    pub(crate) fn new(timeout: Duration) -> (mpsc::Sender<()>, Self) {
        let (running, ended) = mpsc::channel();
        (running, Self { ended, timeout })
    }

    pub(crate) fn skip(mut self) {
        self.timeout = Duration::ZERO;
    }
}

impl Drop for ExitWait {
    fn drop(&mut self) {
        let _ended_or_late = self.ended.recv_timeout(self.timeout);
    }
}

/// A thread with a runtime for one node's driver and sockets. Dropping it drops their tasks.
pub(crate) struct NodeThread {
    runtime: Handle,
    _stop: oneshot::Sender<()>,
    exit: ExitWait,
}

impl NodeThread {
    pub(crate) fn spawn() -> io::Result<Self> {
        Self::spawn_with(|runtime| runtime)
    }

    /// A thread for many groups. Their bursts of blocking jobs must not leave hundreds of threads.
    pub(crate) fn spawn_shared() -> io::Result<Self> {
        Self::spawn_with(|runtime| {
            runtime.max_blocking_threads(64).thread_keep_alive(Duration::from_secs(2))
        })
    }

    fn spawn_with(configure: fn(&mut Builder) -> &mut Builder) -> io::Result<Self> {
        let (stop, stopped) = oneshot::channel();
        let (running, exit) = ExitWait::new(EXIT_TIMEOUT);
        let (started, handle) = mpsc::channel();
        let run = move || {
            let mut builder = Builder::new_current_thread();
            match configure(builder.enable_all().thread_name("skiff-blocking")).build() {
                Ok(runtime) => {
                    let _gone = started.send(Ok(runtime.handle().clone()));
                    let _dropped = runtime.block_on(stopped);
                }
                Err(error) => drop(started.send(Err(error))),
            }
            drop(running);
        };
        spawn("skiff-node", subscriber(), run)?;
        let runtime = handle.recv().map_err(io::Error::other)??;
        Ok(Self { runtime, _stop: stop, exit })
    }

    pub(crate) const fn runtime(&self) -> &Handle {
        &self.runtime
    }

    /// Keeps the thread until `ended` completes, or until the current runtime shuts down. Such a
    /// shutdown ends the node as a crash would, and returns once its files and port are free.
    pub(crate) fn run_until(self, ended: impl Future + Send + 'static) {
        tokio::spawn(async move {
            let thread = self;
            ended.await;
            thread.exit.skip();
        });
    }
}

/// Moves the current task behind the runnable ones. Unlike `yield_now`, it does not poll for I/O.
pub(crate) async fn requeue() {
    let mut has_yielded = false;
    poll_fn(|context| {
        if mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// Locks a mutex, even after a panic of its holder.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The calling thread's `tracing` subscriber, which may be its own and not the global one.
pub(crate) fn subscriber() -> Option<Dispatch> {
    dispatcher::get_default(|current| (!current.is::<NoSubscriber>()).then(|| current.clone()))
}

/// Starts a thread that logs to `subscriber`, or else to the global one.
pub(crate) fn spawn(
    name: &str,
    subscriber: Option<Dispatch>,
    run: impl FnOnce() + Send + 'static,
) -> io::Result<()> {
    let thread = thread::Builder::new().name(name.to_owned()).spawn(move || {
        let _subscriber = subscriber.as_ref().map(dispatcher::set_default);
        run();
    });
    thread.map(drop)
}

/// Runs a future on this thread, with `runtime` as the current one. Unlike in [`Handle::block_on`],
/// tokio treats the thread as synchronous, so the future's code may use its blocking calls.
pub(crate) fn block_on<F: Future>(runtime: &Handle, future: F) -> F::Output {
    let _entered = runtime.enter();
    let unparker =
        Arc::new(Unparker { thread: thread::current(), is_woken: AtomicBool::new(false) });
    let waker = Waker::from(Arc::clone(&unparker));
    let mut future = pin!(future);
    loop {
        if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            return output;
        }
        while !unparker.is_woken.swap(false, Ordering::Acquire) {
            thread::park();
        }
    }
}

/// Polls a future once. If it is pending, parks this thread until the future is woken, for at most
/// `timeout`. This needs no timer of a runtime, which may be busy, paused or shut down.
pub(crate) fn poll_or_park<F: Future>(future: Pin<&mut F>, timeout: Duration) -> Option<F::Output> {
    let unparker = Unparker { thread: thread::current(), is_woken: AtomicBool::new(false) };
    let waker = Waker::from(Arc::new(unparker));
    if let Poll::Ready(output) = future.poll(&mut Context::from_waker(&waker)) {
        return Some(output);
    }
    thread::park_timeout(timeout);
    None
}

struct Unparker {
    thread: Thread,
    /// The future's code may park the thread too, and so consume an unpark.
    is_woken: AtomicBool,
}

impl Wake for Unparker {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::Release);
        self.thread.unpark();
    }
}
