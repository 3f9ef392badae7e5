//! Answers the clients and nodes that connect to a host without naming a group.
//!
//! A *host* runs the nodes of many clusters, its *groups*, behind one port. The mux, which shares
//! the host's connections among them, delivers a group's messages on a *channel*. All other
//! messages on accepted connections arrive here. The host answers handshakes and requests for its
//! status, its mark as drained, or the start or removal of an empty replica. It refuses other requests, and ignores the rest.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use skiff_replica::{
    FEATURE_LEVEL,
    transport::{Ask, Body, Channel, Hello, HostInfo, Standing},
};
use tokio::{sync::Semaphore, task::spawn_blocking};

use super::{
    hosting::{Hosting, RemoteAction, RemoteRequest},
    mux::{HostHandler, answer, refusal},
};
use crate::{
    error::{HostError, StartError},
    status::{GroupStatus, HostStatus, NodeStanding},
    threads::lock,
};

/// The most status requests that are served at once. Each visits every group.
const STATUSES_MAX: usize = 8;
/// The most requests to start a replica that are served at once.
const STARTS_MAX: usize = 1024;
/// The most addresses in a hello.
const NEIGHBOURS_MAX: usize = 64;

/// Builds the function that the mux calls with each such message and a `reply` to its sender. The
/// function runs where the connection receives, on a thread that groups share, so it must not
/// block.
pub(super) fn of(host: &Arc<Hosting>) -> HostHandler {
    // The host owns its connections, which own this function, so a strong reference would form a
    // cycle.
    let host = Arc::downgrade(host);
    let statuses = Arc::new(Semaphore::new(STATUSES_MAX));
    let starts = Starts::default();
    let discards = Starts::default();
    // One at a time, so that the file and the register end in the same state.
    let marks = Arc::new(Semaphore::new(1));
    Arc::new(move |body, reply| {
        let Some(host) = host.upgrade() else { return };
        let address = host.mux.address().to_owned();
        match body {
            // A client's handshake gets the host's own in return, with the level of protocol
            // features that this release supports.
            Body::Hello(hello) if hello.standing == Standing::Client => {
                let hello = Hello {
                    cluster: host.options.cluster.clone(),
                    name: host.name.clone(),
                    address,
                    feature_level: FEATURE_LEVEL,
                    // A client does not send a command to a node whose state machine is too old for
                    // it. The host has none, and claims the highest version so that the client
                    // sends the command and gets the accurate error below.
                    machine_version: u32::MAX,
                    ..Hello::default()
                };
                let info = HostInfo {
                    neighbours: host.budgets.neighbours.list(NEIGHBOURS_MAX),
                    // A client sends `StartReplica` only to a host that announces its consent.
                    accepts_replicas: host.own.accepts_replicas,
                };
                reply(Body::HostHello(Box::new(hello), Box::new(info)));
            }
            // Any other handshake is from a standalone node that was given a host's address. From
            // this reply, that node learns that its peer is a host, reports it, and disconnects.
            Body::Hello(_) => reply(Body::Channel(Channel::Absent)),
            Body::Request(request) if request.ask == Ask::HostStatus => {
                let Ok(permit) = Arc::clone(&statuses).try_acquire_owned() else {
                    let message = "too many status requests; retry".to_owned();
                    return reply(refusal(request.id, "EBUSY", message));
                };
                // Read first, so that a start that ends meanwhile is in one of the two lists.
                let starting = lock(&starts).clone();
                // A host may have thousands of groups, so the status is built on another thread.
                spawn_blocking(move || {
                    let status = with_starting(host.status(), starting);
                    let json = serde_json::to_vec(&status).unwrap_or_default();
                    reply(answer(request.id, json.into()));
                    drop(permit);
                });
            }
            Body::Request(request) => {
                let id = request.id;
                match request.ask {
                    Ask::StartReplica { group } => {
                        return ask_supervisor(
                            &host,
                            &starts,
                            RemoteAction::Start,
                            group,
                            id,
                            reply,
                        );
                    }
                    Ask::DiscardReplica { group } => {
                        let action = RemoteAction::Discard;
                        return ask_supervisor(&host, &discards, action, group, id, reply);
                    }
                    Ask::SetDrained(is_drained) => {
                        return set_drained(host, &marks, is_drained, id, reply);
                    }
                    _ => {}
                }
                let message = format!(
                    "{address} is a host of groups: name one with `Client::group` or --group, or \
                     check them all with `skiff hosts`"
                );
                reply(refusal(request.id, "EGROUP", message));
            }
            // Any other message, such as one of Raft, has no meaning without a group.
            _ => {}
        }
    })
}

/// The group of each unanswered request to start a replica, or of each to discard one.
type Starts = Arc<Mutex<Vec<u64>>>;

/// Keeps a request in [`Starts`] until it is dropped.
struct PendingStart {
    starts: Starts,
    group: u64,
}

impl PendingStart {
    /// `None` if too many requests are unanswered.
    fn admit(starts: &Starts, group: u64) -> Option<Self> {
        let mut groups = lock(starts);
        if groups.len() >= STARTS_MAX {
            return None;
        }
        groups.push(group);
        Some(Self { starts: Arc::clone(starts), group })
    }
}

impl Drop for PendingStart {
    fn drop(&mut self) {
        let mut groups = lock(&self.starts);
        if let Some(position) = groups.iter().position(|group| *group == self.group) {
            groups.swap_remove(position);
        }
    }
}

/// Adds the requested replicas that are not stored yet. A drain that resumes would otherwise miss
/// such a replica, choose another host for its group, and leave an empty replica here.
fn with_starting(mut status: HostStatus, starting: Vec<u64>) -> HostStatus {
    for group in starting {
        if let Err(position) = status.groups.binary_search_by_key(&group, |it| it.group) {
            let standing = NodeStanding::Fresh.as_str().to_owned();
            let replica = GroupStatus { group, standing, ..GroupStatus::default() };
            status.groups.insert(position, replica);
        }
    }
    status
}

/// Passes the request `id` to the supervisor, if the host allows that.
fn ask_supervisor(
    host: &Hosting,
    starts: &Starts,
    action: RemoteAction,
    group: u64,
    id: u64,
    reply: Box<dyn FnOnce(Body) + Send>,
) {
    let name = host.name.clone();
    let supervisor = lock(&host.register).supervisor.clone();
    let Some(supervisor) = supervisor.filter(|_| host.own.accepts_replicas) else {
        let message = format!(
            "the host `{name}` does not accept replicas: it is stopping, or its program has not \
             called both `HostBuilder::accept_replicas` and `Host::supervise`"
        );
        return reply(refusal(id, "ENOTACCEPTING", message));
    };
    if matches!(action, RemoteAction::Start) && lock(&host.register).is_drained {
        let message = format!("the host `{name}` is drained; name it as a target to use it again");
        return reply(refusal(id, "EDRAINED", message));
    }
    let Some(pending) = PendingStart::admit(starts, group) else {
        return reply(refusal(id, "EBUSY", "too many replicas are starting; retry".to_owned()));
    };
    let (code, verb) = match action {
        RemoteAction::Start => ("ESTART", "start"),
        RemoteAction::Discard => ("EGROUP", "discard"),
    };
    let reply = Box::new(move |result: Result<(), StartError>| {
        drop(pending);
        reply(match result {
            Ok(()) => answer(id, Bytes::new()),
            Err(error) => {
                refusal(id, code, format!("the host `{name}` cannot {verb} the replica: {error}"))
            }
        });
    });
    if let Err(unsent) = supervisor.send(RemoteRequest { group, action, reply }) {
        (unsent.0.reply)(Err(HostError::Stopped.into()));
    }
}

/// Records whether the host is drained, and then answers the request `id`.
fn set_drained(
    host: Arc<Hosting>,
    marks: &Arc<Semaphore>,
    is_drained: bool,
    id: u64,
    reply: Box<dyn FnOnce(Body) + Send>,
) {
    let Ok(permit) = Arc::clone(marks).try_acquire_owned() else {
        return reply(refusal(id, "EBUSY", "the host is storing its mark; retry".to_owned()));
    };
    lock(&host.register).is_drained = is_drained;
    // A host that stops waits for this, because the journal must be closed by then.
    let working = host.working.subscribe();
    spawn_blocking(move || {
        // A failing disk is a reason to drain a host, so it must not prevent the drain.
        if let Some(Err(error)) = host.journal().map(|journal| journal.set_drained(is_drained)) {
            tracing::warn!(host = host.name, %error, "a restart may forget whether the host is drained");
        }
        drop(working);
        drop(permit);
        reply(answer(id, Bytes::new()));
    });
}
