//! Nodes on a network that tests can partition, and clients that can always reach every node.

use std::{
    fs,
    path::PathBuf,
    process,
    sync::{Arc, Mutex},
    time::Duration,
};

use rustix::process::Signal;
use skiff::{
    ChangeError, Client, Consistency, MemberChange, Status, Tls, TransferError, TransferFailure,
};
use skiff_kv::{Answer, Command, Kv, Query};
use tokio::{
    runtime::{self, Runtime},
    task::{JoinHandle, JoinSet},
};

use crate::{
    clients::{ATTEMPT, Clients, UNHURRIED, client, get},
    clocks::WallClocks,
    common::{self, SKIFF, Server, TIMEOUT, Wait, eventually, free_address, name, such_that},
    history::{End, History},
    proxy::Network,
    store::{Action, Op},
};

const CLIENTS: u64 = 6;
/// The size of the values that fill the log, and the number of them that are written concurrently.
const BULK: usize = 64 << 10;
const AT_ONCE: usize = 16;

pub(crate) struct Cluster {
    pub(crate) history: Arc<History>,
    pub(crate) network: Network,
    /// The first `founders` nodes bootstrap the cluster. The others wait to be invited.
    nodes: common::Cluster,
    founders: usize,
    /// The address of each node's proxy, which the node advertises.
    public: Vec<String>,
    /// The addresses to which clients send requests.
    asked: Arc<Mutex<Vec<String>>>,
    runtime: Runtime,
    /// The binary that nodes are started with.
    pub(crate) program: PathBuf,
    /// The extra options of each node.
    options: fn(usize) -> &'static [&'static str],
    /// The nodes' own wall clocks, if the test uses them.
    clocks: Option<WallClocks>,
    /// The credentials of new clients.
    pub(crate) tls: Option<Tls>,
}

impl Cluster {
    /// Starts `count` nodes, and waits for a leader.
    pub(crate) fn bootstrapped(count: usize) -> Self {
        Self::bootstrapped_with(count, |_| &[])
    }

    /// Like [`Self::bootstrapped`], with extra options for each node.
    pub(crate) fn bootstrapped_with(
        count: usize,
        options: fn(usize) -> &'static [&'static str],
    ) -> Self {
        Self::bootstrapped_by(count, options, None)
    }

    /// Like [`Self::bootstrapped_with`], with an optional wall clock for each node.
    pub(crate) fn bootstrapped_by(
        count: usize,
        options: fn(usize) -> &'static [&'static str],
        clocks: Option<WallClocks>,
    ) -> Self {
        Self::bootstrapped_from(SKIFF.into(), count, options, clocks)
    }

    /// Like [`Self::bootstrapped_by`], with another build of the program.
    pub(crate) fn bootstrapped_from(
        program: PathBuf,
        count: usize,
        options: fn(usize) -> &'static [&'static str],
        clocks: Option<WallClocks>,
    ) -> Self {
        let runtime = runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.unwrap();
        let mut cluster = Self {
            history: Arc::new(History::new()),
            network: Network::new(runtime.handle()),
            nodes: common::Cluster::of(0),
            founders: count,
            public: Vec::new(),
            asked: Arc::default(),
            runtime,
            program,
            options,
            clocks,
            tls: None,
        };
        for _ in 0..count {
            let node = cluster.add_proxied();
            cluster.ask(node);
        }
        (0..count).for_each(|node| cluster.start(node));
        cluster.leader();
        cluster
    }

    fn add_proxied(&mut self) -> usize {
        let node = self.nodes.add();
        let public = free_address();
        self.network.stand_before(node, self.nodes.address(node), &public);
        self.public.push(public);
        node
    }

    /// Starts another node, which waits to be invited, and returns its index.
    pub(crate) fn add(&mut self) -> usize {
        let node = self.add_proxied();
        self.start(node);
        self.server(node).wait_for_line("listens on");
        node
    }

    /// Adds the node to the clients' address list.
    pub(crate) fn ask(&self, node: usize) {
        self.asked.lock().unwrap().push(self.address(node).to_owned());
    }

    /// Removes the node from the clients' address list.
    pub(crate) fn ask_no_more(&self, node: usize) {
        self.asked.lock().unwrap().retain(|at| at != self.address(node));
    }

    pub(crate) fn invite(&self, node: usize) -> MemberChange {
        MemberChange::AddVoter { address: self.public[node].clone() }
    }

    pub(crate) fn replace(&self, node: usize, new: usize) -> MemberChange {
        MemberChange::Replace { name: name(node), address: self.public[new].clone() }
    }

    pub(crate) fn change(&self, change: MemberChange) -> Result<(), ChangeError> {
        self.run(self.client().with_timeout(TIMEOUT).change(change))
    }

    pub(crate) fn transfer(&self, to: usize) {
        let client = self.client().with_timeout(TIMEOUT);
        eventually("a leadership transfer", || {
            match self.run(client.transfer_leadership(Some(&name(to)))) {
                // Each step of a transfer has one election timeout, which a busy machine can exceed.
                Err(TransferError::NotTransferred {
                    why: why @ (TransferFailure::NotTaken | TransferFailure::Behind),
                }) => Err(why),
                result => {
                    result.unwrap();
                    Ok(())
                }
            }
        });
    }

    /// Requests a membership change from node `at`, in a background task that the caller may abort.
    pub(crate) fn begin(&self, at: usize, change: MemberChange) -> JoinHandle<()> {
        let one = self.client_of(at);
        self.runtime.spawn(async move { drop(one.change(change).await) })
    }

    /// Writes `bytes` bytes, in values of 64 KiB, to a few keys that no other client uses.
    pub(crate) fn write(&self, bytes: usize) {
        let client = self.client().with_timeout(TIMEOUT);
        let count = bytes / BULK;
        self.run(async {
            for first in (0..count).step_by(AT_ONCE) {
                let mut writes = JoinSet::new();
                for number in first..count.min(first + AT_ONCE) {
                    let put = Command::put(format!("bulk-{}", number % 64), vec![7; BULK]);
                    let client = client.clone();
                    writes.spawn(async move { client.command(put).await });
                }
                writes.join_all().await.into_iter().for_each(|done| drop(done.unwrap()));
            }
        });
    }

    /// The advertised addresses of the nodes that bootstrapped the cluster.
    pub(crate) fn founders(&self) -> Vec<&str> {
        self.public[..self.founders].iter().map(String::as_str).collect()
    }

    pub(crate) fn server(&mut self, node: usize) -> &mut Server {
        self.nodes.server(node)
    }

    /// Waits until the leader reports exactly these members, all of them voters.
    #[track_caller]
    pub(crate) fn until_voters(&self, wanted: &[usize]) {
        let mut wanted: Vec<String> = wanted.iter().map(|node| name(*node) + " voter").collect();
        wanted.sort();
        eventually(&format!("{wanted:?}"), || {
            let members = self.status(self.leader()).unwrap_or_default().members;
            let mut members: Vec<String> =
                members.iter().map(|one| format!("{} {}", one.name, one.role)).collect();
            members.sort();
            such_that(members, |members| *members == wanted)
        });
    }

    /// Deletes the data directory of a stopped node.
    pub(crate) fn wipe(&self, node: usize) {
        assert!(self.nodes.servers[node].is_none(), "it runs");
        fs::remove_dir_all(self.nodes.dir(node)).unwrap();
    }

    /// Shuts a node down gracefully.
    pub(crate) fn stop(&mut self, node: usize) {
        self.signal(node, Signal::TERM);
        let mut server = self.nodes.servers[node].take().unwrap();
        server.wait_for_line("stopped");
        assert!(server.ended().success());
        self.network.set_pid(node, None);
    }

    pub(crate) fn clients(&self) -> Clients {
        self.clients_within(ATTEMPT)
    }

    /// Starts clients with a longer timeout, so that a slow host causes no failed request.
    pub(crate) fn clients_with_long_timeout(&self) -> Clients {
        self.clients_within(UNHURRIED)
    }

    fn clients_within(&self, timeout: Duration) -> Clients {
        Clients::start(
            self.runtime.handle(),
            &self.history,
            &self.asked,
            (CLIENTS, timeout),
            self.tls.clone(),
        )
    }

    pub(crate) fn start(&mut self, node: usize) {
        let mut command = process::Command::new(&self.program);
        command.args(self.nodes.serve_args(node, (self.options)(node)));
        command.args(["--advertise", &self.public[node]]);
        if node < self.founders {
            command.args(["--peers", &self.founders().join(",")]);
        } else {
            command.arg("--no-bootstrap");
        }
        if let Some(clocks) = &self.clocks {
            clocks.give(node, &mut command);
        }
        self.nodes.start_as(node, command);
        self.network.set_pid(node, Some(self.nodes.server(node).pid()));
    }

    /// Sends `SIGKILL` to all of `nodes` before it waits for any of them.
    pub(crate) fn kill(&mut self, nodes: &[usize]) {
        self.nodes.kill_at_once(nodes);
        nodes.iter().for_each(|node| self.network.set_pid(*node, None));
    }

    pub(crate) fn signal(&self, node: usize, signal: Signal) {
        self.nodes.signal(node, signal);
    }

    /// The current resident memory of a node's process, in bytes.
    pub(crate) fn resident(&self, node: usize) -> usize {
        let pid = self.nodes.servers[node].as_ref().unwrap().pid();
        let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap();
        line.trim().trim_end_matches(" kB").parse::<usize>().unwrap() << 10
    }

    /// A node's replication lag in bytes, according to the leader.
    pub(crate) fn trails(&self, node: usize) -> usize {
        let peers = self.status(self.leader()).unwrap().peers;
        let peer = peers.into_iter().find(|peer| peer.id.as_ref() == Some(&name(node)));
        usize::try_from(peer.unwrap().trails_by_bytes.unwrap()).unwrap()
    }

    pub(crate) fn address(&self, node: usize) -> &str {
        self.nodes.address(node)
    }

    pub(crate) fn clocks(&self) -> &WallClocks {
        self.clocks.as_ref().unwrap()
    }

    /// Waits for a leader that a majority follows, and returns its index.
    pub(crate) fn leader(&self) -> usize {
        let read = self.client().with_timeout(TIMEOUT);
        let query = Query::Get { key: String::new() };
        self.runtime.block_on(read.query(Consistency::Linearizable, query)).unwrap();
        self.leader_among(|_| true)
    }

    /// Waits until a node other than `than` reports that it is the leader, and returns its index.
    pub(crate) fn until_another_leads(&self, than: usize) -> usize {
        self.leader_among(|node| *node != than)
    }

    fn leader_among(&self, may: impl Fn(&usize) -> bool) -> usize {
        let leads = |node: &usize| self.status(*node).is_some_and(|it| it.state == "leader");
        // Tests resume or reconnect the old leader right after the election.
        let wait = Wait::within(TIMEOUT).max_pause_ms(5);
        wait.eventually("a leader", || self.nodes.running().filter(&may).find(leads))
    }

    pub(crate) fn run<T>(&self, it: impl Future<Output = T>) -> T {
        self.runtime.block_on(it)
    }

    pub(crate) fn client(&self) -> Client<Kv> {
        let _inside = self.runtime.enter();
        client(self.asked.lock().unwrap().clone(), self.tls.as_ref())
    }

    /// A client with a long timeout and only this node's address.
    pub(crate) fn client_of(&self, node: usize) -> Client<Kv> {
        let _inside = self.runtime.enter();
        client(vec![self.address(node).to_owned()], self.tls.as_ref()).with_timeout(TIMEOUT)
    }

    /// The node's status, or `None` if the node is stopped or does not respond in time.
    pub(crate) fn status(&self, node: usize) -> Option<Status> {
        self.nodes.servers[node].as_ref()?;
        self.runtime.block_on(self.client().with_timeout(ATTEMPT).status(self.address(node))).ok()
    }

    /// Stops the load, waits until all nodes have the same state, and checks the clients' history.
    pub(crate) fn verify(self, clients: Clients, what: &str) {
        self.network.heal();
        clients.stop();
        self.leader();
        let committed = |node| self.status(node).map(|status| status.committed);
        let all = || self.nodes.running();
        let wanted = all().filter_map(committed).max().unwrap();
        for node in all() {
            eventually(&format!("node {node} to apply entry {wanted}"), || {
                such_that(self.status(node).map(|it| it.applied), |index| *index >= Some(wanted))
            });
        }
        let digest = |node: usize| {
            let client = self.client();
            let at = self.address(node);
            self.run(client.query_at(Some(at), Consistency::Local, Query::Digest)).unwrap()
        };
        let digests: Vec<Answer> = all().map(digest).collect();
        assert!(digests.windows(2).all(|pair| pair[0] == pair[1]), "{digests:?}");
        // A final read of each key checks that the last acknowledged writes survived too.
        let client = self.client().with_timeout(TIMEOUT);
        for key in self.history.keys() {
            let invoked = self.history.now();
            let end = self.run(get(&client, None, &key));
            assert!(matches!(end, End::Answered(_)), "{key} cannot be read");
            self.history.note(Op { key, action: Action::Get }, invoked, end);
        }
        self.history.verify(what);
    }
}
