//! Learns the addresses of hosts that a client was not given.
//!
//! Groups move, and in time every given host may be replaced. A leader's hint is not enough to
//! follow them: it concerns one group, and reaches only a client that uses that group just then.
//!
//! A host's hello therefore lists the hosts at which its groups have reached their members. The client
//! fetches that hello from every host that it knows, periodically and whenever a request looks for
//! its group. A listed address is *learned* once a host of the client's cluster has responded there.
//!
//! For example, a client knows `a`, `b` and `c`, and `d` replaces `a`. The groups of `b` reach `d`,
//! so the client learns of `d`. Later it learns from `d` of the hosts that replace `b` and `c`.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, Once},
    time::Duration,
};

use tokio::time::{Instant, sleep};

use crate::{
    host::mux::{HostProbe, Mux},
    threads::lock,
};

/// The interval between refreshes while no request looks for its group.
const INTERVAL: Duration = Duration::from_secs(2);
/// The shortest interval between refreshes.
const INTERVAL_MIN: Duration = Duration::from_millis(50);
/// How long a request for an absent group waits for the first response from a new address. That
/// takes four round trips with TLS.
const FIRST_RESPONSE: Duration = Duration::from_millis(1_700);
/// A host is forgotten once it has been silent and unlisted for this long.
const FORGET_AFTER: Duration = Duration::from_secs(600);
/// The most addresses that a client contacts besides the given ones.
const LEARNED_MAX: usize = 1024;

/// What all groups of a client know about the hosts.
pub(super) struct Discovery {
    mux: Arc<Mux>,
    cluster: String,
    given: Vec<String>,
    started: Once,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    hosts: BTreeMap<String, Contact>,
    refreshed_at: Option<Instant>,
}

struct Contact {
    probe: HostProbe,
    is_given: bool,
    /// The address that the host advertises, once it has responded.
    advertised: Option<String>,
    added_at: Instant,
    /// When the host last responded, or another host listed it.
    seen_at: Instant,
}

impl Discovery {
    pub(super) fn new(mux: Arc<Mux>, cluster: String, given: Vec<String>) -> Arc<Self> {
        Arc::new(Self { mux, cluster, given, started: Once::new(), state: Mutex::default() })
    }

    /// Starts the periodic refresh, which ends with the client. Further calls do nothing.
    pub(super) fn start(self: &Arc<Self>) {
        self.started.call_once(|| {
            for address in &self.given {
                self.add(&mut lock(&self.state), address.clone());
            }
            let discovery = Arc::downgrade(self);
            tokio::spawn(async move {
                loop {
                    sleep(INTERVAL).await;
                    let Some(discovery) = discovery.upgrade() else { return };
                    discovery.refresh();
                }
            });
        });
    }

    /// The learned addresses, without the given ones.
    pub(super) fn learned(&self) -> Vec<String> {
        let state = lock(&self.state);
        let learned = state.hosts.iter().filter(|(_, it)| !it.is_given && it.advertised.is_some());
        learned.map(|(address, _)| address.clone()).collect()
    }

    /// Whether a further address may be learned in a moment.
    pub(super) fn is_pending(&self) -> bool {
        lock(&self.state).hosts.values().any(|it| {
            !it.is_given && it.advertised.is_none() && it.added_at.elapsed() < FIRST_RESPONSE
        })
    }

    /// Evaluates the hellos that have arrived, and requests new ones.
    pub(super) fn refresh(&self) {
        let now = Instant::now();
        let mut state = lock(&self.state);
        if state.refreshed_at.is_some_and(|at| now < at + INTERVAL_MIN) {
            return;
        }
        state.refreshed_at = Some(now);
        let mut listed = BTreeSet::new();
        for host in state.hosts.values_mut() {
            if let Some(reply) = host.probe.poll().filter(|it| it.hello.cluster == self.cluster) {
                host.seen_at = now;
                host.advertised = Some(reply.hello.address);
                listed.extend(reply.info.neighbours);
            }
        }
        // A client that is cut off must not forget the only hosts that still exist.
        if listed.is_empty() {
            return;
        }
        // A given host may advertise another address, which needs no second connection.
        let given = state.hosts.values().filter(|it| it.is_given);
        let aliases: BTreeSet<_> = given.filter_map(|it| it.advertised.clone()).collect();
        for address in listed.difference(&aliases) {
            match state.hosts.get_mut(address) {
                Some(host) => host.seen_at = now,
                None => self.add(&mut state, address.clone()),
            }
        }
        state.hosts.retain(|address, it| {
            it.is_given || (now < it.seen_at + FORGET_AFTER && !aliases.contains(address))
        });
    }

    fn add(&self, state: &mut State, address: String) {
        if state.hosts.len() < self.given.len() + LEARNED_MAX
            && let Ok(probe) = self.mux.probe(&address, &self.cluster)
        {
            let now = Instant::now();
            let is_given = self.given.contains(&address);
            let host = Contact { probe, is_given, advertised: None, added_at: now, seen_at: now };
            state.hosts.insert(address, host);
        }
    }
}
