//! Handles the events of a link's connection: the handshake, responses and the disconnection.

use std::sync::{PoisonError, atomic::Ordering};

use skiff_replica::{
    InstanceId, MIN_PEER_LEVEL, Refusal,
    transport::{Body, Connection, Envelope, Hello, HostInfo, Signal, Standing},
};

use super::{Node, State, envelope};

impl State {
    /// Classifies a node by its hello. The first member met determines the client's instance.
    fn classify(&self, hello: Hello) -> Node {
        if hello.cluster != self.cluster {
            return Node::OtherCluster(hello.cluster);
        }
        if hello.feature_level < MIN_PEER_LEVEL {
            let refusal = Refusal::OldRelease { name: hello.name, theirs: hello.feature_level };
            return Node::OldRelease(refusal.to_string());
        }
        match instance_of(&hello) {
            Some(theirs) if self.instances.is_other(theirs, &self.address) => {
                Node::OtherInstance(theirs)
            }
            _ if hello.leaving => Node::Leaving,
            _ => Node::Up(hello.address),
        }
    }

    fn send_hello(&self, connection: &dyn Connection, farewell: bool) {
        let hello = Hello {
            cluster: self.cluster.clone(),
            standing: Standing::Client,
            farewell,
            ..Hello::default()
        };
        // If sending fails, the connection reports that it is down.
        let _down = connection.send(envelope(Body::Hello(Box::new(hello))));
    }

    /// Sends the farewell, if the node is shutting down and no request to it is in flight.
    pub(super) fn send_farewell(&self, connection: &dyn Connection) {
        // Hold the lock, so that a concurrent request either sees `Leaving` or is counted here.
        let waiting = self.waiting();
        let leaves = matches!(*self.node.borrow(), Node::Leaving);
        let is_due = leaves && waiting.requests.is_empty();
        // A transport may signal from within `send`, and `on_signal` takes this lock.
        drop(waiting);
        if is_due {
            self.send_hello(connection, true);
        }
    }

    /// Handles the hello of a node or a host.
    fn on_handshake(&self, connection: &dyn Connection, hello: Hello, host: &HostInfo) {
        // These are stored before `node` changes, which releases the requests that check
        // them.
        self.version.store(hello.machine_version, Ordering::Relaxed);
        self.is_removed.store(hello.standing == Standing::Removed, Ordering::Relaxed);
        self.accepts_replicas.store(host.accepts_replicas, Ordering::Relaxed);
        let has_instance = instance_of(&hello).is_some();
        let node = self.classify(hello);
        // `presence` reads both values under the lock of `node`. If they changed
        // separately, a node that has just joined another instance could briefly pass for
        // one of ours.
        self.node.send_modify(|known| {
            *known = node;
            self.has_instance.store(has_instance, Ordering::Relaxed);
        });
        self.on_hello.send_replace(());
        // If the node has just announced its shutdown, there may be no request to wait for.
        self.send_farewell(connection);
    }

    /// Handles an event of the connection. The transport calls it, possibly from within `listen` or
    /// `send`. It must not block.
    pub(super) fn on_signal(&self, connection: &dyn Connection, signal: Signal) {
        match signal {
            // The link accepts no command yet: `node` becomes `Up` only with the node's hello.
            Signal::Up => {
                *self.fails_since.lock().unwrap_or_else(PoisonError::into_inner) = None;
                self.connected.store(true, Ordering::Relaxed);
                self.send_hello(connection, false);
            }
            Signal::Received(Envelope { body: Body::Hello(hello), .. }) => {
                self.on_handshake(connection, *hello, &HostInfo::default());
            }
            Signal::Received(Envelope { body: Body::HostHello(hello, host), .. }) => {
                self.on_handshake(connection, *hello, &host);
            }
            Signal::Received(Envelope { body: Body::Answer(answer), .. }) => {
                let mut waiting = self.waiting();
                // A response that arrives after a timeout or a cancellation finds no entry.
                let reply = waiting.requests.remove(&answer.id);
                let was_last = waiting.requests.is_empty();
                // `send_farewell` takes this lock again.
                drop(waiting);
                if let Some(reply) = reply {
                    // This fails only if the caller has stopped waiting.
                    let _gone = reply.send(answer.result.map_err(Into::into));
                }
                if was_last {
                    self.send_farewell(connection);
                }
            }
            // A client has no use for any other message.
            Signal::Received(_) => {}
            Signal::Down(_) => {
                self.connected.store(false, Ordering::Relaxed);
                // The next connection may reach another node, so forget this one. `OtherCluster`
                // stays: such a node closes the connection itself, and requests must still fail
                // with that reason instead of a timeout.
                self.node.send_if_modified(|node| {
                    let was_up = !matches!(node, Node::Unknown | Node::OtherCluster(_));
                    if was_up {
                        *node = Node::Unknown;
                    }
                    was_up
                });
                // Dropping the reply channels ends the requests in flight with `Attempt::Lost`.
                self.waiting().requests.clear();
            }
        }
    }
}

/// A node that is new or has lost its data may not know its instance.
fn instance_of(hello: &Hello) -> Option<InstanceId> {
    hello.instance.map(InstanceId).filter(|instance| *instance != InstanceId::UNKNOWN)
}
