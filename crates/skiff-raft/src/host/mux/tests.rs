//! Runs the transport's conformance suite on channels, beside another group's on the same trunk.

use std::sync::{Arc, LazyLock, Mutex};

use skiff_replica::{
    core::NodeId,
    transport::{
        Accepted, Ask, Body, Channel, Connection, Envelope, Inbox, Local, NotSent, Request, Signal,
        Transport, TransportError, conformance::Medium, transport_conformance,
    },
};
use skiff_tcp::TcpTransport;
use tokio::runtime::Runtime;

use super::{
    GroupTransport, Mux,
    channels::{Channels, Effect, Listener, Listeners},
};
use crate::threads::lock;

static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| Runtime::new().unwrap());

const fn envelope(group: u64, body: Body) -> Envelope {
    Envelope { group, from: NodeId(0), to: NodeId(0), boot: 0, body }
}

/// Greets as a node does, since a channel is accepted with its first envelope. Each envelope also
/// causes one for the neighbour.
struct Greeter {
    /// The channel under test.
    own: Arc<dyn Connection>,
    /// The other group's channel on the same trunk; `None` on the accepting side.
    neighbour: Option<Arc<dyn Connection>>,
}

impl Connection for Greeter {
    fn send(&self, sent: Envelope) -> Result<(), NotSent> {
        if let Some(neighbour) = &self.neighbour {
            _ = neighbour.send(envelope(0, Body::OldCopy { reason: String::new() }));
        }
        self.own.send(sent)
    }

    fn listen(&self, to: Inbox) {
        let connection = Arc::downgrade(&self.own);
        self.own.listen(Inbox::new(move |signal| {
            if let (Signal::Up, Some(connection)) = (&signal, connection.upgrade()) {
                _ = connection.send(envelope(0, Body::Wake));
            }
            if signal != Signal::Received(envelope(0, Body::Wake)) {
                to.tell(signal);
            }
        }));
    }

    fn close(&self) {
        self.own.close();
    }
}

struct TwoGroups([GroupTransport; 2]);

impl Transport for TwoGroups {
    fn open(&self, local: Local, to: Accepted) -> Result<Option<String>, TransportError> {
        let _entered = RUNTIME.enter();
        let kept = Mutex::new(Vec::new());
        self.0[0].mux.listen(local.clone(), Arc::new(|_, _| {}))?;
        self.0[1].open(local.clone(), Accepted::new(move |it| lock(&kept).push(it)))?;
        self.0[0].open(
            local,
            Accepted::new(move |own| to.accept(Arc::new(Greeter { own, neighbour: None }))),
        )
    }

    fn connect(&self, address: &str) -> Result<Arc<dyn Connection>, TransportError> {
        let _entered = RUNTIME.enter();
        let own = self.0[0].connect(address)?;
        let neighbour = self.0[1].connect(address).ok();
        Ok(Arc::new(Greeter { own, neighbour }))
    }

    fn shutdown(&self) {
        self.0.iter().for_each(Transport::shutdown);
        self.0[0].mux.transport.shutdown();
    }
}

struct Hosts;

impl Medium for Hosts {
    fn transport(&self) -> Arc<dyn Transport> {
        let _entered = RUNTIME.enter();
        let mux = Mux::new(Arc::new(TcpTransport::builder().build().unwrap()));
        Arc::new(TwoGroups([1, 2].map(|group| mux.group(group, true))))
    }

    fn listen(&self, _: &str) -> Option<String> {
        Some(skiff_test_support::free_address())
    }
}

transport_conformance!(Hosts);

fn received(
    channels: &mut Channels,
    listeners: &Listeners,
    envelopes: &[(u64, &Body)],
) -> Vec<Body> {
    envelopes.iter().for_each(|(number, body)| {
        channels.receive(envelope(*number, Body::clone(body)), listeners)
    });
    let body = |effect| match effect {
        Effect::Signal(_, Signal::Received(envelope)) => Some(envelope.body),
        _ => None,
    };
    channels.effects.drain(..).filter_map(body).collect()
}

#[test]
fn a_bulk_request_waits_for_the_hello_that_it_overtook() {
    let listener = Listener { accepted: Accepted::new(drop), client_commands: true };
    let ask = Ask::Command(vec![0; 20_000].into());
    let request = Body::Request(Box::new(Request { id: 1, timeout_ms: 1, hops: 0, ask }));
    let open = Body::Channel(Channel::Open(7));
    let hello = Body::Hello(Box::default());
    let envelopes = [(1, &open), (1, &request), (1, &hello)];
    let listeners = Listeners::default();
    lock(&listeners.running).insert(7, listener);
    assert!(received(&mut Channels::default(), &listeners, &envelopes) == [hello, request]);
}

#[test]
fn a_late_envelope_does_not_reach_a_reopened_channel() {
    let mut channels = Channels::default();
    channels.is_dialler = true;
    channels.open(7);
    let [opened, close] = [Channel::Opened, Channel::Close].map(Body::Channel);
    let late = Body::OldCopy { reason: String::new() };
    let envelopes = [(1, &opened), (1, &close), (2, &opened), (1, &late), (2, &Body::Wake)];
    assert_eq!(received(&mut channels, &Listeners::default(), &envelopes), [Body::Wake]);
}

#[test]
fn a_trunk_has_only_a_few_channels_to_one_group() {
    let mut channels = Channels::default();
    let open = Body::Channel(Channel::Open(7));
    let opens: Vec<_> = (1..100).map(|number| (number, &open)).collect();
    received(&mut channels, &Listeners::default(), &opens);
    assert_eq!((1..100).filter(|number| channels.is_current(*number)).count(), 16);
}

#[test]
fn a_closed_channel_does_not_reach_the_one_in_its_place() {
    let mut channels = Channels::default();
    channels.is_dialler = true;
    let closed = channels.open(7);
    channels.close(closed);
    let next = channels.open(7);
    assert!(channels.status(closed).is_none());
    channels.close(closed);
    assert!(channels.status(next).is_some());
}
