//! Reloads the credentials, and applies them to the open connections.
//!
//! A handshake checks a certificate only once, but a connection can last for months. The supervisor
//! is one task per transport, with two loops: `watch_files` installs changed files, and
//! `watch_connections` compares every open connection with the credentials in effect. For example,
//! after a client's certificate is added to `crl.pem`, the first loop installs the list, which
//! wakes the second loop, which ends that client's connections.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use skiff_transport::{CertificateStatus, LinkStatus, Standing, TlsStatus};
use tokio::{
    task::{spawn_blocking, yield_now},
    time::{Instant, sleep, timeout},
};

use super::{
    Mode, Pem, Tls,
    certificate::{self, date},
    credentials::Credentials,
    endpoint::{LINKS_MAX, check_socket},
    source::Source,
};
use crate::{lock::lock, shared::Shared, socket::Socket, state::State};

const RELOAD_INTERVAL: Duration = Duration::from_secs(2);
/// Changed files are used only if they are the same after this time. A bundle that is still being
/// written can be valid and yet lack a CA.
const SETTLE_TIME: Duration = Duration::from_millis(200);
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
const EXPIRY_WARNING_INTERVAL: Duration = Duration::from_secs(3600);
/// How long the status lists a plaintext client that has disconnected.
const DEPARTED_LIFETIME: Duration = Duration::from_secs(60);

/// Starts the supervisor's task, unless it runs already or the transport has no credentials.
pub(crate) fn supervise(shared: &Arc<Shared>) {
    let Some(endpoint) = &shared.tls else { return };
    endpoint.supervised.call_once(|| {
        let runtime = shared.runtime();
        let shared = Arc::clone(shared);
        let tls = endpoint.tls.clone();
        runtime.spawn(async move {
            let work = async { tokio::join!(watch_files(&tls), watch_connections(&shared, &tls)) };
            shared.stop.run_until_cancelled(work).await;
        });
    });
}

async fn watch_files(tls: &Tls) {
    let Some(source) = &tls.0.source else { return };
    loop {
        sleep(RELOAD_INTERVAL).await;
        let tls = tls.clone();
        let source = source.clone();
        // A rejection is logged, and kept for the status.
        let _reported = spawn_blocking(move || tls.update(|| read_settled(&tls, &source))).await;
    }
}

/// Reads the files. While they are still changing, returns the current credentials
/// instead, so that the update has no effect.
fn read_settled(tls: &Tls, source: &Source) -> Result<Pem, super::TlsError> {
    let current = tls.credentials();
    let read = source.read();
    if read.as_ref() == Ok(&current.pem) {
        return read;
    }
    std::thread::sleep(SETTLE_TIME);
    if source.read() == read { read } else { Ok(current.pem.clone()) }
}

/// Checks all connections, and publishes their list for the status. A round starts when the
/// credentials change, and also on a timer, because certificates expire without any change.
async fn watch_connections(shared: &Shared, tls: &Tls) {
    let mut changes = tls.0.current.subscribe();
    let mut warned_at: Option<Instant> = None;
    loop {
        let own = Arc::clone(&changes.borrow_and_update());
        let mut links = BTreeMap::<LinkStatus, usize>::new();
        for state in shared.connections.all() {
            if let Some(link) = check(&state, &own).await {
                *links.entry(link).or_default() += 1;
            }
        }
        if let Some(endpoint) = &shared.tls {
            let mut departed = lock(&endpoint.departed);
            departed
                .retain(|_, at| own.pem.mode != Mode::Require && at.elapsed() < DEPARTED_LIFETIME);
            // A plaintext client that has disconnected is listed with a count of 0. The operator
            // must see it before changing the mode to `require`, which would lock it out.
            for address in departed.keys() {
                let mut link = LinkStatus::default();
                link.client = true;
                link.incoming = true;
                link.address = address.clone();
                links.entry(link).or_default();
            }
            *lock(&endpoint.links) = summarize(links);
        }
        if warned_at.is_none_or(|at| at.elapsed() >= EXPIRY_WARNING_INTERVAL) {
            warned_at = warn_of_expiry(&own).then(Instant::now);
        }
        let _either = timeout(CHECK_INTERVAL, changes.changed()).await;
    }
}

/// Ends a connection that the credentials no longer allow, and starts the replacement of outdated
/// sockets. Returns the connection's status if it is up.
async fn check(state: &State, own: &Credentials) -> Option<LinkStatus> {
    let link = state.current_link()?;
    let sockets = link.sockets();
    for socket in &sockets {
        if socket.proof().is_some_and(|proof| proof.needs_verification(own)) {
            // Verifying thousands of clients at once would delay heartbeats.
            yield_now().await;
        }
        if let Err(reason) = check_socket(socket, own) {
            link.end(reason);
            return None;
        }
    }
    // A plaintext socket is outdated only for its dialler, whose mode decides whether it uses TLS.
    let is_outdated = |socket: &Arc<Socket>| match socket.proof() {
        Some(proof) => proof.is_outdated(own),
        None => !state.is_incoming && own.pem.mode != Mode::Accept,
    };
    // If the credentials changed during a handshake, only some of the lanes are outdated. A
    // replacement in progress also mixes old and new sockets, but needs no further request.
    if sockets.iter().all(is_outdated) || (sockets.iter().any(is_outdated) && !link.is_switching())
    {
        link.request_renewal(state.is_incoming);
    }
    let hello = state.last_hello();
    let proof = sockets.first()?.proof();
    let hello = hello.as_ref().filter(|hello| hello.standing != Standing::Client);
    let mut status = LinkStatus::default();
    status.client = hello.is_none() && state.is_incoming;
    status.name = hello.map(|hello| hello.name.chars().take(256).collect()).unwrap_or_default();
    status.address = state.peer.clone();
    status.incoming = state.is_incoming;
    status.certificate = proof.map(|proof| proof.summary.clone());
    Some(status)
}

/// Lists nodes first, then the clients that a migration or a rotation has yet to move: those in
/// plaintext, and those with the oldest certificates.
fn summarize(links: BTreeMap<LinkStatus, usize>) -> Vec<LinkStatus> {
    let counted = links.into_iter().map(|(mut link, count)| {
        link.count = count;
        link
    });
    let mut links: Vec<LinkStatus> = counted.collect();
    let issued = |link: &LinkStatus| link.certificate.as_ref().map(|one| one.not_before);
    links.sort_by_key(|link| link.client.then(|| issued(link)));
    links.truncate(LINKS_MAX);
    links
}

/// Returns whether there was anything to warn of.
fn warn_of_expiry(own: &Credentials) -> bool {
    let TlsStatus { authorities, issuers, certificate, .. } = &own.status;
    let all = authorities.iter().chain(issuers).chain([certificate]);
    let expiring: BTreeSet<_> = all.filter(|one| one.is_expiring(certificate::now())).collect();
    let remedy = if own.names_hosts {
        "have its CA renew it"
    } else {
        "replace it with `skiff cert renew`, or a CA with `skiff cert rotate-ca`"
    };
    for CertificateStatus { subject, not_after, .. } in &expiring {
        tracing::warn!(
            certificate = subject,
            expires = date(*not_after),
            "a TLS certificate is in the last fifth of its validity; {remedy}"
        );
    }
    !expiring.is_empty()
}
