//! The listeners, outgoing connections and established wires of an in-memory network.
//!
//! One lock protects the topology, and is never held during a callback: signals are queued in order
//! at each end and delivered after the lock is released. Sending bypasses the topology.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{
    endpoint::{Closed, Endpoint, Wire},
    losses::Losses,
};
use crate::transport::Accepted;

/// The ID of a transport in this network.
pub(super) type Owner = u64;

#[derive(Default)]
pub(super) struct Topology {
    last_owner: Owner,
    owners: BTreeSet<Owner>,
    last_wire: u64,
    listeners: BTreeMap<String, Listener>,
    dials: Vec<Dial>,
    wires: BTreeMap<u64, Ends>,
    partitions: BTreeSet<(String, String)>,
    losses: BTreeMap<(String, String), Arc<Losses>>,
}

struct Listener {
    owner: Owner,
    accepted: Accepted,
}

/// An outgoing connection, whether or not it is currently established.
struct Dial {
    owner: Owner,
    address: String,
    end: Arc<Endpoint>,
}

struct Ends {
    dialling: Arc<Endpoint>,
    accepting: Arc<Endpoint>,
    /// The dialling transport, then the accepting one.
    owners: [Owner; 2],
    /// The dialling transport's listen address, or empty if it has none. Partitions and loss rules
    /// name nodes by their listen addresses.
    from: String,
    /// The accepting transport's listen address.
    to: String,
}

/// A new connection that its listener has not received yet.
pub(super) struct Incoming {
    /// The listener's callback.
    pub(super) accepted: Accepted,
    /// The accepting end of the connection.
    pub(super) end: Arc<Endpoint>,
}

/// Callbacks and drops that are deferred until the lock is released.
#[derive(Default)]
#[must_use]
pub(super) struct Deferred {
    pub(super) accepted: Vec<Incoming>,
    pub(super) ends: Vec<Arc<Endpoint>>,
    closed: Vec<Closed>,
    _listener: Option<Listener>,
}

impl Topology {
    pub(super) fn new_owner(&mut self) -> Owner {
        self.last_owner += 1;
        self.owners.insert(self.last_owner);
        self.last_owner
    }

    /// Returns the transport's listen address, or an empty string if it does not listen.
    fn name_of(&self, owner: Owner) -> &str {
        let mut listeners = self.listeners.iter();
        listeners.find(|(_, it)| it.owner == owner).map_or("", |(address, _)| address.as_str())
    }

    /// Registers a listener. Returns `false` if the address is already in use.
    pub(super) fn listen(&mut self, owner: Owner, address: &str, accepted: Accepted) -> bool {
        if self.listeners.contains_key(address) {
            return false;
        }
        self.listeners.insert(address.to_owned(), Listener { owner, accepted });
        true
    }

    /// Registers an outgoing connection. Returns `false` if the transport is shut down.
    pub(super) fn dial(&mut self, owner: Owner, address: &str, end: Arc<Endpoint>) -> bool {
        let is_open = self.owners.contains(&owner);
        if is_open {
            self.dials.push(Dial { owner, address: address.to_owned(), end });
        }
        is_open
    }

    /// Closes `end` permanently and queues `Down` at the other end.
    pub(super) fn close(&mut self, end: &Arc<Endpoint>) -> Deferred {
        self.dials.retain(|dial| !Arc::ptr_eq(&dial.end, end));
        let closed = end.close();
        let mut deferred = match closed.wire {
            Some(wire) => self.break_wire(wire, "closed by the peer"),
            None => Deferred::default(),
        };
        deferred.closed.push(closed);
        deferred
    }

    /// Establishes every outgoing connection that is down and whose peer is reachable.
    pub(super) fn establish(&mut self) -> Deferred {
        let mut deferred = Deferred::default();
        for at in 0..self.dials.len() {
            if self.dials[at].end.is_free() {
                self.establish_one(at, &mut deferred);
            }
        }
        deferred
    }

    /// Connects the dial with the index `at`, unless its address has no listener or is partitioned
    /// from the dialler.
    fn establish_one(&mut self, at: usize, deferred: &mut Deferred) {
        let dial = &self.dials[at];
        let Some(listener) = self.listeners.get(&dial.address) else { return };
        let from = self.name_of(dial.owner).to_owned();
        let to = dial.address.clone();
        if self.partitions.contains(&pair(&from, &to)) {
            return;
        }
        let dialling = dial.end.clone();
        let accepting = Arc::new(Endpoint::default());
        let owners = [dial.owner, listener.owner];
        let incoming = Incoming { accepted: listener.accepted.clone(), end: accepting.clone() };
        deferred.accepted.push(incoming);
        deferred.ends.push(dialling.clone());
        self.last_wire += 1;
        let id = self.last_wire;
        let back = self.losses(&to, &from);
        let forward = self.losses(&from, &to);
        // Attach the accepting end first: it must know the wire before an envelope can arrive on
        // it.
        accepting.connect(Wire { id, other: dialling.clone(), losses: back });
        dialling.connect(Wire { id, other: accepting.clone(), losses: forward });
        self.wires.insert(id, Ends { dialling, accepting, owners, from, to });
    }

    pub(super) fn losses(&mut self, from: &str, to: &str) -> Arc<Losses> {
        self.losses.entry((from.to_owned(), to.to_owned())).or_default().clone()
    }

    /// Removes a wire and disconnects those of its ends that are not closed.
    fn break_wire(&mut self, id: u64, reason: &str) -> Deferred {
        let mut deferred = Deferred::default();
        if let Some(ends) = self.wires.remove(&id) {
            for end in [ends.accepting, ends.dialling] {
                end.disconnect(id, reason);
                deferred.ends.push(end);
            }
        }
        deferred
    }

    pub(super) fn cut(&mut self, a: &str, b: &str) -> Deferred {
        self.partitions.insert(pair(a, b));
        let cut = pair(a, b);
        let ids = self.ids(|ends| pair(&ends.from, &ends.to) == cut);
        self.break_all(&ids, "network partitioned")
    }

    pub(super) fn heal(&mut self, a: &str, b: &str) -> Deferred {
        self.partitions.remove(&pair(a, b));
        self.establish()
    }

    /// Removes a transport's listener and connections. Its own ends close without a signal.
    pub(super) fn remove(&mut self, owner: Owner) -> Deferred {
        self.owners.remove(&owner);
        let address = self.name_of(owner).to_owned();
        let listener = self.listeners.remove(&address);
        let mut closed = Vec::new();
        for dial in self.dials.extract_if(.., |dial| dial.owner == owner) {
            closed.push(dial.end.close());
        }
        let ids = self.ids(|ends| ends.owners.contains(&owner));
        for ends in ids.iter().filter_map(|id| self.wires.get(id)) {
            if ends.owners[1] == owner {
                closed.push(ends.accepting.close());
            }
        }
        let ends = self.break_all(&ids, "the peer shut down").ends;
        Deferred { ends, closed, _listener: listener, ..Deferred::default() }
    }

    fn ids(&self, which: impl Fn(&Ends) -> bool) -> Vec<u64> {
        self.wires.iter().filter(|(_, ends)| which(ends)).map(|(id, _)| *id).collect()
    }

    fn break_all(&mut self, ids: &[u64], reason: &str) -> Deferred {
        let mut deferred = Deferred::default();
        ids.iter().for_each(|id| deferred.ends.extend(self.break_wire(*id, reason).ends));
        deferred
    }
}

/// Returns the two names in sorted order, as a key that is independent of direction.
fn pair(a: &str, b: &str) -> (String, String) {
    let (a, b) = if a <= b { (a, b) } else { (b, a) };
    (a.to_owned(), b.to_owned())
}
