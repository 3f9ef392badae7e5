//! The trial of an operator who makes ordinary mistakes with a cluster on default options.
//!
//! The plan's own operator follows the manual, so this one gets a machine and a cluster of its own.
//! The cluster is created with `bootstrap` beside `peers`. The seed then selects a further mistake.
//! None may forget a command, create a second cluster that serves, or admit a foreign node.

use std::{future::pending, path::Path, time::Duration};

use fastrand::Rng;
use skiff::{
    Builder, Consistency, Host, Node, OptionsError, StartError,
    backup::{self, Restore},
    recover::{RecoverError, Recovery},
};
use skiff_kv::{Command, Kv};
use skiff_sim_kernel::Machine;
use tokio::{
    sync::oneshot,
    time::{sleep, timeout},
};

use crate::world::block_on;

const NAMES: [&str; 3] = ["x", "y", "z"];
const ADDRESSES: [&str; 4] =
    ["127.0.0.1:7101", "127.0.0.1:7102", "127.0.0.1:7103", "127.0.0.1:7104"];
const BACKUP: &str = "/data/backup";
/// Bounds the whole trial.
const LIMIT: Duration = Duration::from_secs(300);
/// Long enough for a node to join, or to meet another instance.
const SETTLE: Duration = Duration::from_secs(5);
/// The commands of one call of [`write`].
const WRITES: usize = 20;

pub(super) async fn of_an_operator(rng: &mut Rng) {
    let choice = rng.u32(..4);
    let (sender, ended) = oneshot::channel();
    let main = async move {
        forget_the_directory().await;
        let nodes = bootstrap_beside_peers().await;
        match choice {
            0 => list_a_wrong_address(nodes).await,
            1 => restart_and_read(nodes).await,
            2 => recover_beside_a_leader(nodes).await,
            _ => restore_everywhere(nodes).await,
        }
        let _awaited_below = sender.send(());
        pending().await
    };
    let machine = Machine::new("staging");
    machine.set_capacity(1 << 30);
    let process = machine.spawn("staging", move || block_on(0, Box::pin(main)));
    let has_ended = timeout(LIMIT, ended).await.is_ok();
    require!(has_ended, Liveness, "the operator's mistake {choice} has blocked the cluster");
    process.kill();
}

/// The options of a node, apart from its storage.
fn builder(node: usize) -> Builder<Kv> {
    let builder = Node::builder().state_machine(Kv::default()).listen(ADDRESSES[node]);
    // The plan's disks and threads can be slower than the default timeouts allow.
    let builder = builder.min_election_timeout(Duration::from_millis(500));
    builder.max_election_timeout(Duration::from_secs(1)).forward_commands(true)
}

fn member(node: usize) -> Builder<Kv> {
    let peers = ADDRESSES[..NAMES.len()].iter().copied();
    builder(node).id(NAMES[node]).peers(peers).data_dir(format!("/data/{node}"))
}

async fn start(builder: Builder<Kv>) -> Node<Kv> {
    match builder.start().await {
        Ok(node) => node,
        Err(error) => fail!(NoStop, "a node does not start: {error}"),
    }
}

async fn stop(node: &Node<Kv>) {
    if let Err(error) = node.stop().await {
        fail!(NoStop, "a node does not stop: {error}");
    }
}

/// Writes [`WRITES`] new keys. A repeated put changes nothing, so every failure is retried.
async fn write(node: &Node<Kv>, prefix: &str) {
    for number in 0..WRITES {
        while node.command(Command::put(format!("{prefix}{number}"), "value")).await.is_err() {
            sleep(Duration::from_millis(100)).await;
        }
    }
}

/// Awaits `replayed`, after which the node's own state must have this many keys.
async fn require_current(node: &Node<Kv>, keys: usize) {
    let replayed = node.replayed().await;
    let found = node.read(Consistency::Local, Kv::len).await;
    let is_current = replayed.is_ok() && found == Ok(keys);
    require!(is_current, Reads, "after {replayed:?}, a node has {found:?} of {keys} keys");
}

async fn forget_the_directory() {
    let is_refusal = |error: Option<StartError>| {
        matches!(error, Some(StartError::Options(OptionsError::ListenWithoutStorage)))
    };
    let node = builder(0).peers(ADDRESSES).start().await;
    require!(is_refusal(node.err()), Mistakes, "a node has started without a directory");
    stop(&start(builder(0).in_memory()).await).await;

    for is_in_memory in [false, true] {
        let builder = Host::builder().listen(ADDRESSES[3]).threads(1);
        let builder = if is_in_memory { builder.in_memory() } else { builder };
        let Ok(host) = builder.start().await else { fail!(NoStop, "a host does not start") };
        let is_refused = is_refusal(host.group(1).start().await.err());
        require!(is_refused != is_in_memory, Mistakes, "a group is refused: {is_refused}");
        require!(host.stop().await.is_ok(), NoStop, "a host does not stop");
    }
}

async fn bootstrap_beside_peers() -> Vec<Node<Kv>> {
    let mut nodes = Vec::new();
    for node in 0..NAMES.len() {
        nodes.push(start(member(node).bootstrap()).await);
    }
    sleep(SETTLE).await;
    let instances: Vec<_> = nodes.iter().filter_map(Node::instance).collect();
    let is_one = instances.windows(2).all(|pair| pair[0] == pair[1]);
    require!(is_one, Instances, "one set of options has created {instances:?}");
    write(&nodes[0], "first").await;
    nodes
}

/// A node of another cluster lists a member. It must wait until it is invited.
async fn list_a_wrong_address(nodes: Vec<Node<Kv>>) {
    let stranger = start(builder(3).peers([ADDRESSES[1]]).data_dir("/data/3")).await;
    sleep(SETTLE).await;
    let status = stranger.status().await;
    require!(status.instance.is_none(), Instances, "a foreign node has joined");
    require!(!status.waiting_for.is_empty(), Mistakes, "a foreign node waits without a reason");
    let invite = async { while nodes[0].add_voter(ADDRESSES[3]).await.is_err() {} };
    tokio::join!(invite, require_current(&stranger, WRITES));
}

/// A program serves local reads as soon as `replayed` returns, on a member that missed commands.
async fn restart_and_read(nodes: Vec<Node<Kv>>) {
    stop(&nodes[2]).await;
    write(&nodes[0], "missed").await;
    require_current(&start(member(2)).await, 2 * WRITES).await;
}

/// A stopped member is recovered, although the others have a leader.
async fn recover_beside_a_leader(nodes: Vec<Node<Kv>>) {
    stop(&nodes[2]).await;
    write(&nodes[0], "missed").await;
    let recovered = Recovery::new("/data/2").plan().and_then(|plan| plan.execute());
    let is_refused = matches!(recovered, Err(RecoverError::LeaderAlive { .. }));
    require!(is_refused, Instances, "beside a leader, a recovery gave {recovered:?}");
}

/// One backup is restored on every member.
async fn restore_everywhere(nodes: Vec<Node<Kv>>) {
    while nodes[0].backup(Path::new(BACKUP)).await.is_err() {
        sleep(Duration::from_millis(100)).await;
    }
    for node in &nodes {
        stop(node).await;
    }
    let mut restored = Vec::new();
    for (node, name) in NAMES.into_iter().enumerate() {
        let dir = format!("/data/restored-{node}");
        let options = Restore { name: name.into(), address: ADDRESSES[node].into(), cluster: None };
        if let Err(error) = backup::restore::<Kv>(Path::new(BACKUP), Path::new(&dir), &options) {
            fail!(Backups, "a backup cannot be restored: {error}");
        }
        restored.push(start(member(node).data_dir(dir)).await);
    }
    sleep(SETTLE).await;
    for node in &restored {
        let command = node.command(Command::put("lock", node.id().to_owned())).await;
        let read = node.read(Consistency::Local, Kv::len).await;
        let is_refused = command.is_err() && read.is_err();
        require!(is_refused, Instances, "beside a rival, a node gave {command:?} and {read:?}");
        let backup = node.backup(Path::new(&format!("{BACKUP}-{}", node.id()))).await;
        require!(backup.is_ok(), Backups, "beside a rival, a backup gave {backup:?}");
    }
}
