//! Accepts connections, within the process's limit on open files.
//!
//! The Raft node in the same process needs files for its log and its peers, so etcd clients must
//! not be able to use them all.

use std::{
    collections::VecDeque,
    convert::Infallible,
    io,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use skiff::Options;
use tokio::{
    net::TcpStream,
    task::{AbortHandle, JoinSet},
    time::sleep,
};

use super::{connection::Shared, listeners::Listener, threads::Threads};
use crate::{LOG_TARGET, Scheme};

const CONNECTIONS_MAX: usize = 10_000;
/// The pause after a failure to accept.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The limit on connections: the open files that the node does not need. The node's transport takes
/// three sockets for each of its own connections, up to three quarters of all files, and the node's
/// log gets an eighth. The three shares always fit together, so the log keeps its files.
pub(super) fn connections_max(node: &Options, threads: &Threads) -> usize {
    #[cfg(unix)]
    let files = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
    #[cfg(not(unix))]
    let files: Option<u64> = None;
    let files = files.and_then(|files| usize::try_from(files).ok()).unwrap_or(usize::MAX);
    let transport = node.max_connections.unwrap_or(4096).saturating_mul(3).min(files / 4 * 3);
    (files - transport - files / 8).saturating_sub(threads.files()).clamp(1, CONNECTIONS_MAX)
}

/// A new connection.
struct Arrival {
    socket: TcpStream,
    from: SocketAddr,
    /// The scheme of its listener, if that was given as a URL.
    scheme: Option<Scheme>,
}

fn arrivals(listeners: &[Listener]) -> impl Stream<Item = io::Result<Arrival>> {
    let each = listeners.iter().map(|listener| {
        let scheme = listener.endpoint.scheme;
        let accepted = stream::poll_fn(|cx| listener.socket.poll_accept(cx).map(Some));
        accepted.map_ok(move |(socket, from)| Arrival { socket, from, scheme })
    });
    stream::select_all(each)
}

/// Closes each new connection, so that its client tries another node instead of waiting.
pub(super) async fn refuse(listeners: &[Listener]) -> Infallible {
    let mut arrivals = arrivals(listeners);
    loop {
        if !matches!(arrivals.next().await, Some(Ok(_))) {
            sleep(ACCEPT_PAUSE).await;
        }
    }
}

/// Accepts connections, and serves each on a task in `connections`.
///
/// At the limit, a new connection replaces the oldest that has not sent a request, so that silent
/// connections cannot lock clients out. If there is none, the new connection is closed.
pub(super) async fn run(
    listeners: &[Listener],
    limit: usize,
    threads: &Threads,
    shared: &Arc<Shared>,
    connections: &mut JoinSet<()>,
) -> Infallible {
    let mut arrivals = arrivals(listeners);
    // Only the first of consecutive failures is logged. An accepted connection resets this.
    let mut has_warned = false;
    // The connections that may not have sent a request yet, oldest first. Each task sets its flag
    // at its first request.
    let mut unused: VecDeque<(AbortHandle, Arc<AtomicBool>)> = VecDeque::new();
    loop {
        // Finished tasks are removed first, because they would count towards the limit.
        let accepted = tokio::select! {
            biased;
            Some(_) = connections.join_next() => continue,
            Some(accepted) = arrivals.next() => accepted,
        };
        unused.retain(|(task, is_used)| !task.is_finished() && !is_used.load(Ordering::Relaxed));
        if connections.len() >= limit
            && let Some((oldest, _)) = unused.pop_front()
        {
            oldest.abort();
            // An aborted task counts until it has been joined. If another task ends first, that
            // frees a place just as well.
            connections.join_next().await;
        }
        let problem = match accepted {
            Ok(Arrival { socket, from, scheme }) if connections.len() < limit => {
                let is_used = Arc::<AtomicBool>::default();
                let shared = Arc::clone(shared);
                let flag = Arc::clone(&is_used);
                let serve = move |socket, turns| shared.serve(socket, from, scheme, flag, turns);
                unused.push_back((threads.spawn(connections, socket, serve), is_used));
                has_warned = false;
                continue;
            }
            // The socket is dropped unserved, which closes it.
            Ok(_) => format!(
                "the limit of {limit} connections is reached; a higher limit on open files raises \
                 it, up to {CONNECTIONS_MAX}"
            ),
            Err(error) => {
                // An error such as a lack of file descriptors would repeat at once.
                sleep(ACCEPT_PAUSE).await;
                error.to_string()
            }
        };
        if !std::mem::replace(&mut has_warned, true) {
            tracing::warn!(target: LOG_TARGET, problem, "cannot accept an etcd client");
        }
    }
}
