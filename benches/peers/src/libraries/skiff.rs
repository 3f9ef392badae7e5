//! Skiff with default options, called through `Node::command`.

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use skiff::{
    At, Consistency, Node, Options, Raw, Snapshots, StateMachine, transport::MemoryNetwork,
};

use super::Cluster;
use crate::{
    load::Caller,
    payload::{self, Deposit, Tally},
    wait,
};

const NAMES: [&str; 3] = ["n1", "n2", "n3"];

pub(crate) trait Machine: Snapshots + StateMachine<Response = u64> + Default {
    /// The command with this ID, and its checksum.
    fn command(id: u64) -> (Self::Command, u64);

    fn tally(&self) -> Tally;
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct RawTally(Tally);

impl StateMachine for RawTally {
    type Command = Raw;
    type Response = u64;

    fn apply(&mut self, command: Raw, _: At) -> u64 {
        self.0.apply(payload::checksum(&command.0))
    }
}

impl Machine for RawTally {
    fn command(id: u64) -> (Raw, u64) {
        let bytes = payload::raw(id);
        let checksum = payload::checksum(&bytes);
        (Raw(bytes), checksum)
    }

    fn tally(&self) -> Tally {
        self.0
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct SerdeTally(Tally);

impl StateMachine for SerdeTally {
    type Command = Deposit;
    type Response = u64;

    fn apply(&mut self, command: Deposit, _: At) -> u64 {
        self.0.apply(command.checksum())
    }
}

impl Machine for SerdeTally {
    fn command(id: u64) -> (Deposit, u64) {
        let deposit = Deposit::new(id);
        let checksum = deposit.checksum();
        (deposit, checksum)
    }

    fn tally(&self) -> Tally {
        self.0
    }
}

pub(crate) struct Nodes<M: Machine> {
    nodes: Vec<Node<M>>,
    leader: Node<M>,
}

impl<M: Machine> Nodes<M> {
    /// Multiplies the default timers by `slowdown`, which is 1 except under Valgrind.
    pub(crate) async fn start(slowdown: u32) -> Result<Self> {
        let (network, defaults) = (MemoryNetwork::new(), Options::default());
        let mut nodes = Vec::new();
        for name in NAMES {
            let builder = Node::builder()
                .state_machine(M::default())
                .id(name)
                .transport(network.transport())
                .peers(NAMES)
                .heartbeat_interval(defaults.heartbeat_interval * slowdown)
                .min_election_timeout(defaults.min_election_timeout * slowdown)
                .max_election_timeout(defaults.max_election_timeout * slowdown)
                .command_timeout(defaults.command_timeout * slowdown);
            nodes.push(builder.start().await?);
        }
        for node in &nodes {
            node.ready().await?;
        }
        let find = async || {
            nodes
                .iter()
                .find(|node| node.role() == skiff::Role::Leader)
                .cloned()
                .context("no leader")
        };
        let leader = wait::until("a leader", find).await?;
        Ok(Self { nodes, leader })
    }
}

impl<M: Machine> Cluster for Nodes<M> {
    type Caller = Node<M>;

    fn caller(&self) -> Node<M> {
        self.leader.clone()
    }

    async fn tallies(&self) -> Result<Vec<Tally>> {
        let mut tallies = Vec::new();
        for node in &self.nodes {
            tallies.push(node.read(Consistency::Local, M::tally).await?);
        }
        Ok(tallies)
    }
}

impl<M: Machine> Caller for Node<M> {
    const TIMED: bool = false;

    async fn call(&mut self, id: u64) -> Result<u64> {
        let (command, checksum) = M::command(id);
        payload::check_response(checksum, self.command(command).await?)
    }
}
