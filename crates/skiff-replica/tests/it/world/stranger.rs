//! A mock peer whose messages the test writes.

use skiff_core::{Append, Index, Membership, Message, NodeId, Position, Round, Term};
use skiff_replica::LinkId;
use skiff_transport::{Body, Envelope, Genesis, Hello, Standing};

use super::{MS, Spec, World, bytes};

/// A mock peer that speaks the node protocol but is not a node of the `World`.
pub(crate) struct Stranger {
    pub(crate) node: u128,
    pub(crate) boot: u64,
    pub(crate) hello: Hello,
}

impl Stranger {
    pub(crate) fn new(node: u128, name: &str) -> Self {
        let hello = Hello {
            cluster: "orders".into(),
            name: name.into(),
            address: format!("{name}:9"),
            nonce: 77,
            feature_level: skiff_replica::FEATURE_LEVEL,
            // The maximum index, so that no node finds this peer's log shorter than before.
            durable: Index(u64::MAX),
            ..Hello::default()
        };
        Self { node, boot: 1, hello }
    }

    /// Starts a node `b` as a follower of a mock leader in `term`. Returns the world, the leader
    /// and their connection. `timeout` is the time that `b` gets to adopt the genesis.
    pub(crate) fn leads(b: Spec, term: Term, timeout: u64) -> (World, Self, LinkId) {
        let mut world = World::new();
        world.add("b", b);
        world.run(10 * MS);
        let me = world.status("b").node;
        let mut leader = Self::new(5, "a");
        leader.hello.standing = Standing::Member;
        leader.hello.instance = Some(9);
        let link = leader.meets(&mut world, "b");
        let genesis = Genesis {
            cluster: "orders".into(),
            instance: 9,
            position: Position::new(1, 1),
            membership: Membership::of([NodeId(5), me]),
            machine_version: 0,
            codec: "own".into(),
            content: bytes(""),
        };
        world.strange("b", link, leader.wrap(Body::Genesis(Box::new(genesis))));
        world.run(timeout);
        let append = Append {
            seq: 1,
            round: Round(1),
            prev: Position::new(1, 1),
            entries: Vec::new(),
            commit: Index(1),
        };
        let message = Message::Append(append);
        world.strange("b", link, leader.wrap(Body::Raft { term, message }));
        world.run(timeout / 2);
        (world, leader, link)
    }

    pub(crate) fn wrap(&self, body: Body) -> Envelope {
        let from = NodeId(self.node);
        let boot = self.boot;
        Envelope { group: 0, from, to: NodeId(0), boot, body }
    }

    /// Connects to a node and sends a hello.
    pub(crate) fn meets(&self, world: &mut World, name: &str) -> LinkId {
        let link = world.stranger(name);
        self.send_hello(world, name, link);
        link
    }

    pub(crate) fn send_hello(&self, world: &mut World, name: &str, link: LinkId) {
        world.strange(name, link, self.wrap(Body::Hello(Box::new(self.hello.clone()))));
        world.run(5 * MS);
    }
}
