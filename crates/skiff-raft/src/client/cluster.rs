//! A client's connections, and its choice of the node to contact next.
//!
//! The client does not know in advance which node leads. It keeps one *preferred* address, which
//! its requests for the leader try first, and corrects it when a request is rejected: it follows
//! the node's hint about the leader, or else *rotates* to the next of the given addresses.
//!
//! A *link* is the connection to one address. It is *up* once the node has sent its *hello*, unless
//! that shows a shutdown, or another cluster or instance. The hello has the address that the node
//! *advertises* to the cluster. Hints name that address. The client may know the node by another
//! one, such as that of a load balancer, where a *redial* (a new connection) can reach a different
//! node.
//!
//! The addresses could also lead to two *instances* of the cluster, with separate data, for example
//! after a recovery. The client keeps to the first instance that it meets, and fails its requests
//! while one of the given addresses leads to another, except those that name a node.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, PoisonError, Weak,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use skiff_replica::{
    Outcome, Refused,
    transport::{Ask, ConnectionError, Transport, TransportError},
};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout_at},
};

use super::{
    balancer::Redials,
    discovery::Discovery,
    instances::Instances,
    link::{Attempt, FAILURE_POLL, Link, OTHER_INSTANCE, Presence, TLS_FAILED, TOO_OLD, refusal},
};
use crate::{error::StartError, random::random_u64, threads::lock};

/// The delay before a retry.
pub(super) const RETRY_DELAY: Duration = Duration::from_millis(20);
/// The code of a read on a member whose state differs from that of the leader.
const DIVERGED: &str = "EDIVERGED";
/// The longest that the first call waits for nodes that have neither answered nor refused.
const SURVEY_TIMEOUT: Duration = Duration::from_millis(500);
/// A failed connection attempt sends no signal, so the survey polls.
const SURVEY_INTERVAL: Duration = Duration::from_millis(1);
/// How long the links of a search for a group stay open. A request needs them for long enough to
/// conclude that no host has the group.
const SEARCH_LINGER: Duration = Duration::from_secs(2);

type Links = Mutex<BTreeMap<String, Arc<Link>>>;

/// The state that all clones of a client share.
pub(super) struct Cluster {
    pub(super) name: String,
    pub(super) transport: Arc<dyn Transport>,
    pub(super) addresses: Vec<String>,
    /// The source of further addresses, if this is a group.
    discovery: Option<Arc<Discovery>>,
    links: Arc<Links>,
    /// Whether a task will close the links of a search. It changes only while `links` is locked.
    is_cleanup_due: Arc<AtomicBool>,
    pub(super) instances: Arc<Instances>,
    /// Notified whenever a node completes its handshake.
    up: watch::Sender<()>,
    /// The address to try first: the last known leader, or the next in rotation.
    first: Mutex<String>,
    /// The next key for a single-command session. Starts at a random value.
    keys: Arc<AtomicU64>,
    /// Whether every address has been contacted once.
    surveyed: AtomicBool,
    /// Whether all further requests fail. It changes only while `links` is locked.
    is_retired: AtomicBool,
}

impl Cluster {
    pub(super) fn new(
        transport: Arc<dyn Transport>,
        name: String,
        addresses: Vec<String>,
    ) -> Result<Self, StartError> {
        addresses.first().ok_or_else(|| TransportError::Address {
            address: String::new(),
            reason: "a client needs the address of at least one node".to_owned(),
        })?;
        let keys = Arc::new(random_u64()?.into());
        Ok(Self::with_keys(transport, name, addresses, Instances::default(), keys, None))
    }

    /// Another *group* at the same addresses: one of many clusters whose nodes share processes,
    /// called *hosts*.
    pub(super) fn sibling(
        &self,
        group: u64,
        transport: Arc<dyn Transport>,
        discovery: Arc<Discovery>,
    ) -> Self {
        Self::with_keys(
            transport,
            self.name.clone(),
            self.addresses.clone(),
            Instances::of_group(group),
            Arc::clone(&self.keys),
            Some(discovery),
        )
    }

    fn with_keys(
        transport: Arc<dyn Transport>,
        name: String,
        addresses: Vec<String>,
        instances: Instances,
        keys: Arc<AtomicU64>,
        discovery: Option<Arc<Discovery>>,
    ) -> Self {
        let first = addresses.first().cloned().unwrap_or_default();
        Self {
            name,
            transport,
            addresses,
            discovery,
            links: Arc::default(),
            is_cleanup_due: Arc::default(),
            instances: Arc::new(instances),
            up: watch::channel(()).0,
            first: Mutex::new(first),
            surveyed: AtomicBool::new(false),
            is_retired: AtomicBool::new(false),
            keys,
        }
    }

    /// Returns a new key for a single-command session, by which the cluster recognises a retry of
    /// that command.
    pub(super) fn next_key(&self) -> u64 {
        self.keys.fetch_add(1, Ordering::Relaxed).max(1)
    }

    /// Fails while a node of another instance is connected. The first call contacts every address,
    /// which is called the *survey*, so that the result does not depend on their order.
    pub(super) async fn check_instances(&self, deadline: Instant) -> Result<(), Refused> {
        if let Some(discovery) = &self.discovery {
            discovery.start();
        }
        // Even a single given host must be able to answer before the learned ones.
        let has_choice = self.addresses.len() > 1 || self.discovery.is_some();
        if !self.surveyed.load(Ordering::Relaxed) && has_choice {
            let now = Instant::now();
            let end = now + SURVEY_TIMEOUT.min(deadline.saturating_duration_since(now) / 4);
            let mut hellos = self.up.subscribe();
            let links: Vec<_> = self.addresses.iter().filter_map(|at| self.open(at).ok()).collect();
            while Instant::now() < end && links.iter().any(|link| link.is_expected()) {
                let _either = timeout_at(Instant::now() + SURVEY_INTERVAL, hellos.changed()).await;
            }
            self.surveyed.store(true, Ordering::Relaxed);
        }
        if !self.instances.has_met_other() {
            return Ok(());
        }
        let links = self.links.lock().unwrap_or_else(PoisonError::into_inner);
        // Only the given addresses count. The address of a former leader may lead to any node.
        let mut given = self.addresses.iter().filter_map(|address| links.get(address));
        given.find_map(|link| link.conflict()).map_or(Ok(()), Err)
    }

    /// Whether this client has met an instance, and is now connected to none of its nodes.
    pub(super) fn has_lost_its_instance(&self) -> bool {
        if self.instances.first().is_none() {
            return false;
        }
        let links = self.links.lock().unwrap_or_else(PoisonError::into_inner);
        !links.values().any(|link| link.presence() == Presence::SameInstance)
    }

    /// What runs at each given or learned address, and whether the instance runs at another.
    pub(super) fn presence(&self) -> Vec<Presence> {
        let mut found = Vec::new();
        for address in &self.candidates() {
            found.push(self.open(address).map_or(Presence::Unreachable, |link| link.presence()));
        }
        // The instance may have moved to a host that is about to be learned.
        if self.discovery.as_ref().is_some_and(|it| it.is_pending()) {
            found.push(Presence::Unreachable);
        }
        if !self.has_lost_its_instance() {
            found.push(Presence::SameInstance);
        }
        found
    }

    /// Fails all further requests. Each link closes when its last request ends, because a host
    /// allows a client only a few channels to one group.
    pub(super) fn retire(&self) {
        let mut links = self.links.lock().unwrap_or_else(PoisonError::into_inner);
        self.is_retired.store(true, Ordering::Relaxed);
        let retired = std::mem::take(&mut *links);
        // Closing a channel may deliver the signals of other groups.
        drop(links);
        drop(retired);
    }

    pub(super) fn is_retired(&self) -> bool {
        self.is_retired.load(Ordering::Relaxed)
    }

    /// The addresses at which to look for a node: the given ones, and then the learned ones.
    pub(super) fn candidates(&self) -> Vec<String> {
        let mut addresses = self.addresses.clone();
        if let Some(discovery) = &self.discovery {
            discovery.refresh();
            if !self.awaits_given_replica() {
                addresses.extend(discovery.learned());
            }
        }
        addresses
    }

    /// Whether a replica on a given host has yet to name the first instance. A learned host must not
    /// do so instead, because its group of that number may be unrelated.
    fn awaits_given_replica(&self) -> bool {
        let is_silent = |at: &String| self.open(at).is_ok_and(|link| link.has_silent_replica());
        self.instances.first().is_none() && self.addresses.iter().any(is_silent)
    }

    fn first(&self) -> String {
        self.first.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(super) fn prefer(&self, address: String) {
        *self.first.lock().unwrap_or_else(PoisonError::into_inner) = address;
    }

    /// Prefers the address after `address` from now on.
    pub(super) fn rotate(&self, address: &str) {
        self.redial(address);
        let addresses = self.candidates();
        let at = addresses.iter().position(|one| one == address);
        let next = at.map_or(0, |at| (at + 1) % addresses.len());
        if let Some(next) = addresses.get(next) {
            self.prefer(next.clone());
        }
    }

    /// Updates the preferred address after the node at `address` has rejected a request, and waits
    /// if that helps. Returns whether to send the request again, which requires that the rejection
    /// had no effect, that it is transient, and that the deadline has not passed.
    pub(super) async fn redirect(
        &self,
        address: &str,
        refused: &Refused,
        deadline: Instant,
    ) -> bool {
        // All waits below end at this one instant, so they do not add up.
        let pause = deadline.min(Instant::now() + RETRY_DELAY);
        match refused {
            // Follow a hint that leads elsewhere. If that link is up, the retry needs no pause.
            Refused::NotLeader { leader: Some(leader) }
                if !leader.address.is_empty() && leader.address != address =>
            {
                let known = self.connected_at(&leader.address);
                self.prefer(known.clone());
                // Wait only briefly: the hint may name a leader that is gone.
                let is_up = match self.link(&known) {
                    Ok(link) => link.wait_up(pause).await,
                    Err(_) => false,
                };
                if !is_up {
                    // An unusable link fails at once. Without this, the retries would spin.
                    tokio::time::sleep_until(pause).await;
                    // The next member may be able to forward the request. Rotating also dials
                    // `address` again, in case it is a load balancer. Keep the link if another
                    // request has reached the leader through it.
                    if self.connected_at(&leader.address) != address {
                        self.rotate(address);
                    }
                }
            }
            // The node has no useful hint, or is shutting down. The pause keeps the client from
            // spinning through the addresses during an election.
            Refused::NotLeader { .. } | Refused::Stopped { outcome: Outcome::NotApplied, .. } => {
                self.rotate(address);
                tokio::time::sleep_until(pause).await;
            }
            // The node differs from the leader, which still serves reads.
            Refused::Other(refusal) if refusal.code == DIVERGED && self.candidates().len() > 1 => {
                self.rotate(address);
                tokio::time::sleep_until(pause).await;
            }
            // The node is overloaded, but it is still the right one.
            Refused::Busy { .. } => tokio::time::sleep_until(pause).await,
            // The node belongs to another instance, or its instance has been replaced. This request
            // fails. Rotating lets the next one avoid a replaced node, but `pick` keeps failing
            // while a given address leads to another instance than the client's.
            Refused::Other(refusal) if refusal.code == OTHER_INSTANCE => {
                self.rotate(address);
                return false;
            }
            // The request may have had an effect, or the caller must handle the rejection.
            _ => return false,
        }
        Instant::now() < deadline
    }

    /// Returns the preferred node if it is connected, or else the next connected one. Waits for a
    /// connection, unless every address is unusable.
    pub(super) async fn pick(&self, deadline: Instant) -> Result<(String, Arc<Link>), Refused> {
        self.check_instances(deadline).await?;
        // The common case, which needs no subscription.
        let first = self.first();
        if let Some(link) = self.open(&first).ok().filter(|link| link.is_up()) {
            return Ok((first, link));
        }
        // Subscribe before checking the links, so that a hello in between is not missed.
        let mut up = self.up.subscribe();
        loop {
            let first = self.first();
            // Checked on both sides of the refresh, which can end one wait and begin another.
            let is_pending = || self.discovery.as_ref().is_some_and(|it| it.is_pending());
            let was_pending = is_pending();
            let addresses = self.candidates();
            let at = addresses.iter().position(|one| *one == first).unwrap_or(0);
            let (before, after) = addresses.split_at(at);
            let is_learned = |at: &String| addresses.contains(at) && !self.addresses.contains(at);
            let mut refused = None;
            let mut may_connect = was_pending || is_pending();
            for address in [&first].into_iter().chain(after).chain(before) {
                match self.link(address) {
                    Ok(link) if link.is_up() => {
                        // A group may never return to the preferred host.
                        if self.discovery.is_some() {
                            self.prefer(address.clone());
                        }
                        return Ok((address.clone(), link));
                    }
                    // A retired host stays learned for minutes. It must not turn the prompt error
                    // for an unknown group into a timeout.
                    Ok(link)
                        if is_learned(address)
                            && link.presence() == Presence::Unreachable
                            && !link.is_expected() => {}
                    Ok(_) => may_connect = true,
                    // Another instance explains more than the group's absence from further hosts.
                    Err(_) if refused.as_ref().is_some_and(|it| has_code(it, OTHER_INSTANCE)) => {}
                    Err(reason) => refused = Some(reason),
                }
            }
            // If the wait times out, either failure at one address explains more than the timeout.
            let cause =
                refused.clone().filter(|it| has_code(it, TLS_FAILED) || has_code(it, TOO_OLD));
            if let (Some(refused), false) = (refused, may_connect) {
                return Err(refused);
            }
            let poll = deadline.min(Instant::now() + FAILURE_POLL);
            if timeout_at(poll, up.changed()).await.is_err() && poll == deadline {
                let timeout = Refused::Timeout { outcome: Outcome::NotApplied, position: None };
                return Err(cause.unwrap_or(timeout));
            }
        }
    }

    /// The transport's failures to connect, and the nodes whose release is too old.
    pub(super) fn connection_errors(&self) -> Vec<ConnectionError> {
        let mut errors = self.transport.connection_errors();
        errors.extend(lock(&self.links).values().filter_map(|link| link.old_release()));
        errors
    }

    /// Whether this client is connected to the node that advertises `address`, or is about to be.
    pub(super) async fn can_reach(&self, address: &str, deadline: Instant) -> bool {
        let Ok(link) = self.link(&self.connected_at(address)) else { return false };
        if link.is_expected() {
            link.wait_up(deadline.min(Instant::now() + RETRY_DELAY)).await;
        }
        // From outside the cluster's network, the address may lead to another node.
        link.is_at(address)
    }

    /// Maps a node's advertised address to the address at which this client is connected to it. The
    /// advertised one may be unreachable from outside the cluster.
    fn connected_at(&self, address: &str) -> String {
        let links = self.links.lock().unwrap_or_else(PoisonError::into_inner);
        let known = links.iter().find(|(_, link)| link.is_at(address)).map(|(at, _)| at.as_str());
        known.unwrap_or(address).to_owned()
    }

    /// Sends one request to the node at this address.
    pub(super) async fn ask_at(&self, address: &str, ask: Ask, deadline: Instant) -> Attempt {
        let link = match self.open(address) {
            Ok(link) => link,
            Err(refused) => return Attempt::Answered(Err(refused)),
        };
        let is_status = matches!(ask, Ask::Status);
        if link.wait_up(deadline).await || (is_status && link.is_status_only()) {
            return link.ask(ask, deadline).await;
        }
        link.refused().map_or(Attempt::NotSent, |refused| Attempt::Answered(Err(refused)))
    }

    /// The link to this address. Fails if the address is invalid, or if its node is refused.
    pub(super) fn link(&self, address: &str) -> Result<Arc<Link>, Refused> {
        let link = self.open(address)?;
        link.refused().map_or(Ok(link), Err)
    }

    pub(super) fn open_links(&self) -> Vec<Arc<Link>> {
        lock(&self.links).values().cloned().collect()
    }

    /// The link to this address, opened on first use.
    fn open(&self, address: &str) -> Result<Arc<Link>, Refused> {
        let mut links = self.links.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(link) = links.get(address) {
            return Ok(Arc::clone(link));
        }
        if self.is_retired() {
            return Err(refusal(OTHER_INSTANCE, self.instances.describe_retirement()));
        }
        // Close unused links to former addresses of members, which would be redialled forever.
        let first = self.first();
        let learned = self.discovery.as_ref().map(|it| it.learned()).unwrap_or_default();
        links.retain(|at, link| {
            // Another reference to the link belongs to a request in flight.
            let is_used = link.is_up() || Arc::strong_count(link) > 1;
            let stays =
                is_used || *at == first || self.addresses.contains(at) || learned.contains(at);
            if !stays {
                link.close();
            }
            stays
        });
        let link = self.dial(address, Redials::first())?;
        links.insert(address.to_owned(), Arc::clone(&link));
        let is_learned = learned.iter().any(|it| it == address);
        if is_learned && !self.is_cleanup_due.swap(true, Ordering::Relaxed) {
            let is_due = Arc::clone(&self.is_cleanup_due);
            tokio::spawn(clean_up(Arc::downgrade(&self.links), self.addresses.clone(), is_due));
        }
        Ok(link)
    }

    /// Replaces the link to an address that may be a load balancer. The old link closes when its
    /// last request ends.
    pub(super) fn redial(&self, address: &str) {
        let mut links = self.links.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(link) = links.get_mut(address) else { return };
        if let Some(Ok(new)) = link.redial().map(|redials| self.dial(address, redials)) {
            *link = new;
        }
    }

    fn dial(&self, address: &str, redials: Redials) -> Result<Arc<Link>, Refused> {
        let instances = Arc::clone(&self.instances);
        let on_hello = self.up.clone();
        Link::open(&*self.transport, address, &self.name, instances, on_hello, redials)
            .map_err(|error| refusal("EADDRESS", error.to_string()))
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        let links = std::mem::take(&mut *lock(&self.links));
        links.values().for_each(|link| link.close());
    }
}

/// Closes the links at which a search has found no replica, except those to the `given` addresses.
/// Each group would otherwise keep a channel to every host. This is a task because the request
/// that searches ends with the first replica, before the other hosts have answered.
async fn clean_up(links: Weak<Links>, given: Vec<String>, is_due: Arc<AtomicBool>) {
    let mut must_repeat = true;
    while must_repeat {
        sleep(SEARCH_LINGER).await;
        let Some(links) = links.upgrade() else { return };
        let mut links = lock(&links);
        must_repeat = false;
        links.retain(|address, link| {
            let has_replica = !matches!(link.presence(), Presence::Absent | Presence::Unreachable);
            if has_replica || given.contains(address) {
                return true;
            }
            // Another reference to the link belongs to a request in flight.
            if link.is_expected() || Arc::strong_count(link) > 1 {
                must_repeat = true;
                return true;
            }
            link.close();
            false
        });
        is_due.store(must_repeat, Ordering::Relaxed);
        drop(links);
    }
}

fn has_code(refused: &Refused, code: &str) -> bool {
    matches!(refused, Refused::Other(refusal) if refusal.code == code)
}
