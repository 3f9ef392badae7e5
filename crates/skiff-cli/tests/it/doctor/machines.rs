//! Faults that need a custom state machine or transport, on library nodes over TCP.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::Duration,
};

use serde::{Deserialize, Serialize};
use skiff::{
    At, Builder, Node, StateMachine,
    tcp::TcpTransport,
    transport::{Accepted, Connection, Local, Transport, TransportError},
};
use tokio::runtime::Runtime;

use super::findings::{healthy, only};
use crate::common::{TIMEOUT, eventually_async, free_address};

const SOUND: u8 = 0;
const STICKS: u8 = 1;
const DIVERGES: u8 = 2;
const UPGRADED: u8 = 3;
const SLOW: u8 = 4;

static IS_STUCK: AtomicBool = AtomicBool::new(true);
static IS_SLOW: AtomicBool = AtomicBool::new(true);

#[derive(Clone, Default, Serialize, Deserialize)]
struct Sum<const KIND: u8>(u64);

impl<const KIND: u8> StateMachine for Sum<KIND> {
    type Command = u64;
    type Response = ();

    const VERSION: u32 = (KIND == UPGRADED) as u32;

    fn apply(&mut self, number: u64, _: At) {
        while (KIND == STICKS && IS_STUCK.load(Ordering::Relaxed))
            || (KIND == SLOW && IS_SLOW.load(Ordering::Relaxed))
        {
            thread::park_timeout(Duration::from_millis(10));
        }
        self.0 += number + u64::from(KIND == DIVERGES);
    }

    fn digest(&self) -> Option<u64> {
        Some(self.0)
    }
}

/// Nodes `n0` and `n1` are sound, and a test starts `n2`.
struct Cluster {
    sound: Vec<Node<Sum<SOUND>>>,
    addresses: [String; 3],
    /// The address that nodes started from now on cannot connect to.
    blocked: String,
    runtime: Runtime,
}

impl Cluster {
    fn new() -> Self {
        let addresses = [(); 3].map(|()| free_address());
        let mut cluster = Self {
            sound: Vec::new(),
            addresses,
            blocked: String::new(),
            runtime: Runtime::new().unwrap(),
        };
        cluster.sound = (0..2).map(|node| cluster.start(node, |builder| builder)).collect();
        cluster
    }

    fn start<const KIND: u8>(
        &self,
        node: usize,
        configure: impl FnOnce(Builder) -> Builder,
    ) -> Node<Sum<KIND>> {
        let _context = self.runtime.enter();
        let listen = self.addresses[node].clone();
        let blocked = self.blocked.clone();
        let transport =
            Firewall { inner: TcpTransport::builder().build().unwrap(), listen, blocked };
        let builder =
            Node::builder().id(format!("n{node}")).transport(transport).forward_commands(true);
        let builder = configure(builder.peers(&self.addresses).command_timeout(TIMEOUT));
        self.runtime.block_on(builder.state_machine(Sum(0)).start()).unwrap()
    }

    fn flags(&self) -> [&str; 2] {
        ["--nodes", &self.addresses[0]]
    }

    /// Submits a command, without waiting for a stuck leader to apply it.
    fn write(&self) {
        let node = self.sound[0].clone();
        self.runtime.spawn(async move {
            while node.command(1_u64).await.is_err() {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        });
    }
}

#[test]
fn a_stuck_state_machine_is_named_until_it_resumes() {
    let cluster = Cluster::new();
    let timeout = Some(Duration::from_millis(500));
    let _stuck = cluster.start::<STICKS>(2, |builder| builder.stall_timeout(timeout));
    healthy(&cluster.flags());
    cluster.write();
    assert_eq!(only(&cluster.flags(), "state-machine-stuck").node.as_deref(), Some("n2"));
    IS_STUCK.store(false, Ordering::Relaxed);
    healthy(&cluster.flags());
}

#[test]
fn a_library_node_with_a_long_command_gets_its_own_remedy_and_no_command_of_the_server() {
    let cluster = Cluster::new();
    let timeout = Some(Duration::from_millis(500));
    let slow = cluster.start::<SLOW>(2, |builder| builder.stall_timeout(timeout));
    healthy(&cluster.flags());
    cluster.write();
    let finding = only(&cluster.flags(), "state-machine-stuck");
    let conditions = cluster.runtime.block_on(slow.status()).conditions;
    // The command ends first, so that a failed assertion leaves no blocked thread.
    IS_SLOW.store(false, Ordering::Relaxed);

    let own = conditions.iter().find(|condition| condition.code == finding.code).unwrap();
    assert!(own.remedy.starts_with("let a long command"), "{own:?}");
    assert!(finding.remedy.starts_with(&own.remedy), "{finding:?} disagrees with {own:?}");
    let advice = format!("{}: {}", finding.remedy, finding.command);
    assert!(!advice.contains("skiff serve") && !advice.contains("systemctl"), "{advice}");
}

#[test]
fn a_diverged_replica_is_named_after_it_has_stopped_and_until_it_is_replaced() {
    let cluster = Cluster::new();
    let diverged = cluster.start::<DIVERGES>(2, |builder| builder);
    healthy(&cluster.flags());
    cluster.runtime.block_on(async {
        eventually_async("the diverged node to stop", async || {
            if matches!(diverged.role(), skiff::Role::Idle | skiff::Role::Stopped) {
                return true;
            }
            let _may_lose_its_leader = cluster.sound[0].command(1_u64).await;
            let _likewise = cluster.sound[0].compare().await;
            false
        })
        .await;
        diverged.stopped().await.unwrap_err();
    });
    let finding = only(&cluster.flags(), "replica-diverged");
    assert_eq!((finding.node.as_deref(), &*finding.severity), (Some("n2"), "critical"));
    let _new = cluster.start::<SOUND>(2, |builder| builder);
    super::run(
        &[
            &["member", "replace", "n2", &cluster.addresses[2], "--timeout=30s"],
            &cluster.flags()[..],
        ]
        .concat(),
    );
    healthy(&cluster.flags());
}

#[test]
fn different_state_machine_versions_are_mixed_versions() {
    let cluster = Cluster::new();
    let _upgraded = cluster.start::<UPGRADED>(2, |builder| builder);
    let finding = only(&cluster.flags(), "mixed-versions");
    assert!(finding.remedy.contains("stop `n0`, `n1` "), "{finding:?}");
    assert!(finding.command.starts_with("skiff status"), "{finding:?}");
}

/// Refuses outgoing connections to one address, as a firewall does.
struct Firewall {
    inner: TcpTransport,
    listen: String,
    blocked: String,
}

impl Transport for Firewall {
    fn open(&self, local: Local, accepted: Accepted) -> Result<Option<String>, TransportError> {
        self.inner.open(Local { listen: Some(self.listen.clone()), ..local }, accepted)
    }

    fn connect(&self, address: &str) -> Result<Arc<dyn Connection>, TransportError> {
        self.inner.connect(&if address == self.blocked { free_address() } else { address.into() })
    }

    fn shutdown(&self) {
        self.inner.shutdown();
    }
}

#[test]
fn a_firewall_that_blocks_one_direction_is_a_one_way_partition() {
    let mut cluster = Cluster::new();
    let dir = tempfile::tempdir().unwrap();
    let founder = cluster.start::<SOUND>(2, |builder| builder.data_dir(dir.path()));
    healthy(&cluster.flags());
    cluster.runtime.block_on(founder.stop()).unwrap();
    cluster.blocked = cluster.addresses[1].clone();
    let _blocked = cluster.start::<SOUND>(2, |builder| builder.data_dir(dir.path()));
    let finding = only(&cluster.flags(), "one-way-partition");
    assert!(finding.problem.contains("`n2` cannot connect to `n1`"), "{finding:?}");
}
