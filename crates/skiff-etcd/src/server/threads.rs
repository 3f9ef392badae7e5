//! The threads that serve connections.
//!
//! Most of the work for a request is TLS, HTTP/2, decoding and encoding. On the node's thread, that
//! work would limit a server to one core. The server can therefore hand each accepted socket to one
//! of several threads, each with a single-threaded runtime.
//!
//! A connection stays on its thread, with all its calls and streams. Its responses therefore still
//! share system calls, and no two threads contend for its HTTP/2 state. Everything else exists once
//! for the node: the limits, the shared reads and the hub of the watches. The accepting task owns
//! the tasks of all connections, so it counts, drains and aborts them wherever they run.
//! On each thread, and also on the caller's runtime, those tasks take `Turns`.
//!
//! For example, a put is decoded on its connection's thread, which queues the command for the node.
//! The node's thread replicates and applies the command, and wakes the connection to respond.
//!
//! Even if the node's own thread serves everything, thousands of busy connections do not delay the
//! node's heartbeats.

use std::{
    io,
    panic::{RefUnwindSafe, UnwindSafe},
    sync::{Arc, mpsc},
    thread,
};

use tokio::{
    net::TcpStream,
    runtime::{Builder, Handle},
    sync::oneshot,
    task::{AbortHandle, JoinSet},
};

use super::turns::Turns;
use crate::LOG_TARGET;

/// The file descriptors of a runtime: its poller twice, its waker, and its socket for signals.
const FILES_PER_THREAD: usize = 4;
/// The runtimes share the number of blocking threads that one has by default.
const BLOCKING_THREADS: usize = 512;
/// Each runtime gets at least this many, because downloads of snapshots occupy some for long.
const BLOCKING_THREADS_MIN: usize = 16;

/// Dropping it ends the threads and their tasks.
#[derive(Debug, Default)]
pub(super) struct Threads {
    /// Empty if connections run on the caller's runtime.
    own: Vec<Thread>,
    /// The turns on the caller's runtime.
    turns: Turns,
}

#[derive(Debug)]
struct Thread {
    runtime: Handle,
    turns: Turns,
    /// Each connection on the thread holds a reference, so the references count the connections.
    load: Arc<()>,
    _stop: oneshot::Sender<()>,
}

// These traits are part of the API of `Server`. The threads never change after their start, so a
// panic cannot leave them inconsistent.
impl UnwindSafe for Threads {}
impl RefUnwindSafe for Threads {}

impl Threads {
    /// Starts `count` threads. A count of 1 starts none, and leaves connections with the caller.
    pub(super) fn start(count: usize) -> io::Result<Self> {
        if count <= 1 {
            return Ok(Self::default());
        }
        let blocking = (BLOCKING_THREADS / count).max(BLOCKING_THREADS_MIN);
        let threads = (1..=count).map(|number| Thread::start(number, blocking));
        Ok(Self { own: threads.collect::<io::Result<_>>()?, turns: Turns::default() })
    }

    /// The open files that the threads need for themselves.
    pub(super) const fn files(&self) -> usize {
        self.own.len() * FILES_PER_THREAD
    }

    /// Adds a task to `connections` that serves `socket` on the thread with the fewest connections.
    pub(super) fn spawn<F: Future<Output = ()> + Send + 'static>(
        &self,
        connections: &mut JoinSet<()>,
        socket: TcpStream,
        serve: impl FnOnce(TcpStream, Turns) -> F + Send + 'static,
    ) -> AbortHandle {
        let Some(thread) = self.own.iter().min_by_key(|one| Arc::strong_count(&one.load)) else {
            let turns = self.turns.clone();
            return connections.spawn(self.turns.clone().run(move || serve(socket, turns)));
        };
        let load = Arc::clone(&thread.load);
        let turns = thread.turns.clone();
        // The socket moves to the other runtime's poller, or its events would still arrive here.
        let socket = socket.into_std();
        let task = async move {
            let _counted = load;
            match socket.and_then(TcpStream::from_std) {
                Ok(socket) => turns.clone().run(move || serve(socket, turns)).await,
                Err(problem) => {
                    tracing::warn!(target: LOG_TARGET, %problem, "cannot accept an etcd client");
                }
            }
        };
        connections.spawn_on(task, &thread.runtime)
    }
}

impl Thread {
    fn start(number: usize, blocking_threads: usize) -> io::Result<Self> {
        let (stop, stopped) = oneshot::channel();
        let (report, started) = mpsc::channel();
        // The thread builds its own runtime, because async code must never have to drop one.
        let run = move || {
            let mut builder = Builder::new_current_thread();
            builder.max_blocking_threads(blocking_threads).thread_name("skiff-blocking");
            match builder.enable_all().build() {
                Ok(runtime) => {
                    let _awaited = report.send(Ok(runtime.handle().clone()));
                    let _dropped = runtime.block_on(stopped);
                }
                Err(error) => drop(report.send(Err(error))),
            }
        };
        thread::Builder::new().name(format!("skiff-etcd-{number}")).spawn(run)?;
        let runtime = started.recv().map_err(io::Error::other)??;
        Ok(Self { runtime, turns: Turns::default(), load: Arc::default(), _stop: stop })
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::TcpListener,
    };

    use super::*;

    /// Opens a connection, and returns its task and the name of the thread that answers on it.
    async fn connect(threads: &Threads, connections: &mut JoinSet<()>) -> (AbortHandle, String) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (socket, _) = listener.accept().await.unwrap();
        let task = threads.spawn(connections, socket, |mut socket, _| async move {
            socket.write_all(thread::current().name().unwrap().as_bytes()).await.unwrap();
            socket.shutdown().await.unwrap();
            pending::<()>().await;
        });
        let mut name = String::new();
        client.read_to_string(&mut name).await.unwrap();
        (task, name)
    }

    #[tokio::test]
    async fn a_connection_goes_to_the_thread_with_the_fewest() {
        let threads = Threads::start(3).unwrap();
        let mut connections = JoinSet::new();
        let mut tasks = Vec::new();
        for number in [1, 2, 3, 1, 2, 3] {
            let (task, name) = connect(&threads, &mut connections).await;
            assert_eq!(name, format!("skiff-etcd-{number}"));
            tasks.push(task);
        }
        tasks[1].abort();
        connections.join_next().await;
        assert_eq!(connect(&threads, &mut connections).await.1, "skiff-etcd-2");

        drop(threads);
        while let Some(ended) = connections.join_next().await {
            assert!(ended.unwrap_err().is_cancelled());
        }
    }

    #[tokio::test]
    async fn a_single_thread_is_the_callers() {
        let (_, name) = connect(&Threads::start(1).unwrap(), &mut JoinSet::new()).await;
        assert_eq!(Some(name.as_str()), thread::current().name());
    }
}
