//! Answers the clients and nodes that connect to a host without naming a group.
//!
//! A *host* runs the nodes of many clusters, its *groups*, behind one port. The mux, which shares
//! the host's connections among them, delivers a group's messages on a *channel*. All other
//! messages on accepted connections arrive here. The host answers handshakes and requests for its
//! status or for the start of a replica, refuses other requests, and ignores the rest.

use std::sync::Arc;

use bytes::Bytes;
use skiff_replica::{
    FEATURE_LEVEL,
    transport::{Ask, Body, Channel, Hello, HostInfo, Standing},
};
use tokio::{sync::Semaphore, task::spawn_blocking};

use super::{
    hosting::{Hosting, RemoteStart},
    mux::{HostHandler, answer, refusal},
};
use crate::{
    error::{HostError, StartError},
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
    let starts = Arc::new(Semaphore::new(STARTS_MAX));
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
                    // An earlier release drops `StartReplica` without an answer, so a client sends
                    // that request only to a host that announces its consent.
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
                // A host may have thousands of groups, so the status is built on another thread.
                spawn_blocking(move || {
                    let json = serde_json::to_vec(&host.status()).unwrap_or_default();
                    reply(answer(request.id, json.into()));
                    drop(permit);
                });
            }
            Body::Request(request) => {
                if let Ask::StartReplica { group } = request.ask {
                    return start_replica(&host, &starts, group, request.id, reply);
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

/// Passes the request `id` to the supervisor, if the host allows that.
fn start_replica(
    host: &Hosting,
    starts: &Arc<Semaphore>,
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
    let Ok(permit) = Arc::clone(starts).try_acquire_owned() else {
        return reply(refusal(id, "EBUSY", "too many replicas are starting; retry".to_owned()));
    };
    let reply = Box::new(move |result: Result<(), StartError>| {
        drop(permit);
        reply(match result {
            Ok(()) => answer(id, Bytes::new()),
            Err(error) => refusal(
                id,
                "ESTART",
                format!("the host `{name}` cannot start the replica: {error}"),
            ),
        });
    });
    if let Err(unsent) = supervisor.send(RemoteStart { group, reply }) {
        (unsent.0.reply)(Err(HostError::Stopped.into()));
    }
}
