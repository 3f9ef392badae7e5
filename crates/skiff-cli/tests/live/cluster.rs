//! Nodes that reach each other through a network that can be cut, and clients that reach them all.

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
    common::{self, PATIENCE, SKIFF, Server, Wait, eventually, free_address, name, such_that},
    history::{End, History},
    proxy::Network,
    store::{Act, Op},
};

const CLIENTS: u64 = 6;
/// How large the values are that make a log long, and how many of them are written at a time.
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
    /// Those that clients are to ask.
    asked: Arc<Mutex<Vec<String>>>,
    runtime: Runtime,
    /// The binary that nodes are started with.
    pub(crate) program: PathBuf,
    /// What each node is started with besides.
    options: fn(usize) -> &'static [&'static str],
    /// Wall clocks of their own, if they have such.
    clocks: Option<WallClocks>,
    /// The credentials of new clients.
    pub(crate) tls: Option<Tls>,
}

impl Cluster {
    /// So many nodes, one of which leads.
    pub(crate) fn formed(count: usize) -> Self {
        Self::formed_with(count, |_| &[])
    }

    /// Likewise, each started with these options besides.
    pub(crate) fn formed_with(count: usize, options: fn(usize) -> &'static [&'static str]) -> Self {
        Self::formed_by(count, options, None)
    }

    /// Likewise, each by its own wall clock.
    pub(crate) fn formed_by(
        count: usize,
        options: fn(usize) -> &'static [&'static str],
        clocks: Option<WallClocks>,
    ) -> Self {
        Self::formed_from(SKIFF.into(), count, options, clocks)
    }

    /// Likewise, from another build of the program.
    pub(crate) fn formed_from(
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

    /// Starts a node more, which waits to be invited; which.
    pub(crate) fn add(&mut self) -> usize {
        let node = self.add_proxied();
        self.start(node);
        self.server(node).hear("listens on");
        node
    }

    /// From now on clients ask this node too.
    pub(crate) fn ask(&self, node: usize) {
        self.asked.lock().unwrap().push(self.address(node).to_owned());
    }

    /// From now on clients do not ask this node.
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
        self.run(self.client().with_timeout(PATIENCE).change(change))
    }

    pub(crate) fn transfer(&self, to: usize) {
        let client = self.client().with_timeout(PATIENCE);
        eventually("a leadership transfer", || {
            match self.run(client.transfer_leadership(Some(&name(to)))) {
                // A leader aborts a transfer after one election timeout, which a busy machine can
                // exceed.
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

    /// Has one node asked for a change, which goes on by itself until it is aborted.
    pub(crate) fn begin(&self, at: usize, change: MemberChange) -> JoinHandle<()> {
        let one = self.client_of(at);
        self.runtime.spawn(async move { drop(one.change(change).await) })
    }

    /// Writes so many bytes, in values of 64 KiB, to a few keys that nobody else uses.
    pub(crate) fn write(&self, bytes: usize) {
        let client = self.client().with_timeout(PATIENCE);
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

    /// Where the others reach the nodes that founded it.
    pub(crate) fn founders(&self) -> Vec<&str> {
        self.public[..self.founders].iter().map(String::as_str).collect()
    }

    pub(crate) fn server(&mut self, node: usize) -> &mut Server {
        self.nodes.server(node)
    }

    /// Waits until one leads by whose word these are the members, voters all of them.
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

    /// Empties the directory of a node that does not run.
    pub(crate) fn wipe(&self, node: usize) {
        assert!(self.nodes.servers[node].is_none(), "it runs");
        fs::remove_dir_all(self.nodes.dir(node)).unwrap();
    }

    /// Lets a node stop as it wants to.
    pub(crate) fn stop(&mut self, node: usize) {
        self.signal(node, Signal::TERM);
        let mut server = self.nodes.servers[node].take().unwrap();
        server.hear("stopped");
        assert!(server.ended().success());
        self.network.set_pid(node, None);
    }

    pub(crate) fn clients(&self) -> Clients {
        self.clients_within(ATTEMPT)
    }

    /// Clients that are to see no failed call, however slow this machine is.
    pub(crate) fn patient_clients(&self) -> Clients {
        self.clients_within(UNHURRIED)
    }

    fn clients_within(&self, patience: Duration) -> Clients {
        Clients::start(
            self.runtime.handle(),
            &self.history,
            &self.asked,
            (CLIENTS, patience),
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
            command.arg("--wait");
        }
        if let Some(clocks) = &self.clocks {
            clocks.give(node, &mut command);
        }
        self.nodes.start_as(node, command);
        self.network.set_pid(node, Some(self.nodes.server(node).pid()));
    }

    /// `kill -9` for all of them before any is waited for.
    pub(crate) fn kill(&mut self, nodes: &[usize]) {
        self.nodes.kill_at_once(nodes);
        nodes.iter().for_each(|node| self.network.set_pid(*node, None));
    }

    pub(crate) fn signal(&self, node: usize, signal: Signal) {
        self.nodes.signal(node, signal);
    }

    /// How much memory a node's process has at the moment, in bytes.
    pub(crate) fn resident(&self, node: usize) -> usize {
        let pid = self.nodes.servers[node].as_ref().unwrap().pid();
        let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap();
        line.trim().trim_end_matches(" kB").parse::<usize>().unwrap() << 10
    }

    /// How many bytes of the log a node lacks, as the leader has it.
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

    /// Waits until one leads that a majority follows; which.
    pub(crate) fn leader(&self) -> usize {
        let read = self.client().with_timeout(PATIENCE);
        let query = Query::Get { key: String::new() };
        self.runtime.block_on(read.query(Consistency::Linearizable, query)).unwrap();
        self.leader_among(|_| true)
    }

    /// Waits until another than this one says that it leads; which.
    pub(crate) fn until_another_leads(&self, than: usize) -> usize {
        self.leader_among(|node| *node != than)
    }

    fn leader_among(&self, may: impl Fn(&usize) -> bool) -> usize {
        let leads = |node: &usize| self.status(*node).is_some_and(|it| it.state == "leader");
        // Tests resume or reconnect the old leader right after the election.
        let wait = Wait::within(PATIENCE).max_pause_ms(5);
        wait.eventually("a leader", || self.nodes.running().filter(&may).find(leads))
    }

    pub(crate) fn run<T>(&self, it: impl Future<Output = T>) -> T {
        self.runtime.block_on(it)
    }

    pub(crate) fn client(&self) -> Client<Kv> {
        let _inside = self.runtime.enter();
        client(self.asked.lock().unwrap().clone(), self.tls.as_ref())
    }

    /// A patient client that is told of this node only.
    pub(crate) fn client_of(&self, node: usize) -> Client<Kv> {
        let _inside = self.runtime.enter();
        client(vec![self.address(node).to_owned()], self.tls.as_ref()).with_timeout(PATIENCE)
    }

    /// How a node stands, if it answers in time.
    pub(crate) fn status(&self, node: usize) -> Option<Status> {
        self.nodes.servers[node].as_ref()?;
        self.runtime.block_on(self.client().with_timeout(ATTEMPT).status(self.address(node))).ok()
    }

    /// Ends the load, waits until all nodes have applied the same, and judges what the clients saw.
    pub(crate) fn judge(self, clients: Clients, what: &str) {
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
        // Whatever was acknowledged last must be there, too.
        let client = self.client().with_timeout(PATIENCE);
        for key in self.history.keys() {
            let invoked = self.history.now();
            let end = self.run(get(&client, None, &key));
            assert!(matches!(end, End::Answered(_)), "{key} cannot be read");
            self.history.note(Op { key, act: Act::Get }, invoked, end);
        }
        self.history.judge(what);
    }
}
