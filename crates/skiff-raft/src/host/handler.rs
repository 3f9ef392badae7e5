//! Answers the clients and nodes that connect to a host without naming a group.

use std::sync::Arc;

use skiff_replica::{
    FEATURE_LEVEL,
    transport::{Ask, Body, Channel, Hello, Standing},
};
use tokio::{sync::Semaphore, task::spawn_blocking};

use super::{
    hosting::Hosting,
    mux::{HostHandler, answer, refusal},
};

/// The most status requests that are served at once. Each visits every group.
const STATUSES_MAX: usize = 8;

pub(super) fn of(host: &Arc<Hosting>) -> HostHandler {
    // Weak, because the host owns its connections and so this function.
    let host = Arc::downgrade(host);
    let statuses = Arc::new(Semaphore::new(STATUSES_MAX));
    Arc::new(move |body, reply| {
        let Some(host) = host.upgrade() else { return };
        let address = host.mux.address().to_owned();
        match body {
            Body::Hello(hello) if hello.standing == Standing::Client => {
                reply(Body::Hello(Box::new(Hello {
                    cluster: host.options.cluster.clone(),
                    name: host.name.clone(),
                    address,
                    feature_level: FEATURE_LEVEL,
                    // The host runs no state machine, so it must not look too old for a command.
                    machine_version: u32::MAX,
                    ..Hello::default()
                })));
            }
            // A standalone node reports this, and disconnects.
            Body::Hello(_) => reply(Body::Channel(Channel::Absent)),
            Body::Request(request) if request.ask == Ask::HostStatus => {
                let Ok(permit) = Arc::clone(&statuses).try_acquire_owned() else {
                    let message = "too many status requests; retry".to_owned();
                    return reply(refusal(request.id, "EBUSY", message));
                };
                spawn_blocking(move || {
                    let json = serde_json::to_vec(&host.status()).unwrap_or_default();
                    reply(answer(request.id, json.into()));
                    drop(permit);
                });
            }
            Body::Request(request) => {
                let message = format!(
                    "{address} is a host of groups: name one with `Client::group` or --group"
                );
                reply(refusal(request.id, "EGROUP", message));
            }
            _ => {}
        }
    })
}
