//! Accepts connections, within the process's limit on open files.

use std::{
    collections::VecDeque,
    convert::Infallible,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use tokio::{
    net::TcpListener,
    task::{AbortHandle, JoinSet},
    time::sleep,
};

use super::connection::Shared;
use crate::LOG_TARGET;

const CONNECTIONS_MAX: usize = 10_000;
/// The pause after a failure to accept.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The node's transport may use three quarters of the open files, and its log needs some too.
fn connections_max() -> usize {
    #[cfg(unix)]
    let files = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
    #[cfg(not(unix))]
    let files: Option<u64> = None;
    let share = files.and_then(|files| usize::try_from(files / 8).ok());
    share.map_or(CONNECTIONS_MAX, |share| share.clamp(1, CONNECTIONS_MAX))
}

/// At the limit, a new connection replaces the oldest that has not sent a request.
pub(super) async fn run(
    listener: &TcpListener,
    shared: &Arc<Shared>,
    connections: &mut JoinSet<()>,
) -> Infallible {
    let (limit, mut has_warned) = (connections_max(), false);
    let mut unused: VecDeque<(AbortHandle, Arc<AtomicBool>)> = VecDeque::new();
    loop {
        let accepted = tokio::select! {
            biased;
            Some(_) = connections.join_next() => continue,
            accepted = listener.accept() => accepted,
        };
        unused.retain(|(task, is_used)| !task.is_finished() && !is_used.load(Ordering::Relaxed));
        if connections.len() >= limit
            && let Some((oldest, _)) = unused.pop_front()
        {
            oldest.abort();
            connections.join_next().await;
        }
        let problem = match accepted {
            Ok((socket, from)) if connections.len() < limit => {
                let is_used = Arc::<AtomicBool>::default();
                let serve = Arc::clone(shared).serve(socket, from, Arc::clone(&is_used));
                unused.push_back((connections.spawn(serve), is_used));
                has_warned = false;
                continue;
            }
            Ok(_) => format!(
                "the limit of {limit} connections is reached; it is an eighth of the limit on open \
                 files, up to {CONNECTIONS_MAX}"
            ),
            Err(error) => {
                sleep(ACCEPT_PAUSE).await;
                error.to_string()
            }
        };
        if !std::mem::replace(&mut has_warned, true) {
            tracing::warn!(target: LOG_TARGET, problem, "cannot accept an etcd client");
        }
    }
}
