//! The processes of the example.

use std::process::Command;

use rustix::process::Signal;

use super::{http::request, program::PROGRAM, wait_for};
use crate::common::{Server, free_address};

pub(super) struct Service {
    pub(super) http: Vec<String>,
    pub(super) raft: Vec<String>,
    servers: Vec<Server>,
    /// The node and the leadership tokens of each process that was killed.
    ended: Vec<(usize, Vec<u64>)>,
    dir: tempfile::TempDir,
}

impl Service {
    pub(super) fn start(nodes: usize) -> Self {
        let addresses = || (0..nodes).map(|_| free_address()).collect();
        let (http, raft, dir) = (addresses(), addresses(), tempfile::tempdir().unwrap());
        let mut service = Self { http, raft, servers: Vec::new(), ended: Vec::new(), dir };
        service.servers = (0..nodes).map(|node| service.spawn(node)).collect();
        (0..nodes).for_each(|node| service.wait_until_serving(node));
        service
    }

    pub(super) fn kill(&mut self, node: usize) {
        assert!(self.servers[node].runs(), "{:?}", self.servers[node].output());
        self.servers[node].kill();
    }

    pub(super) fn restart(&mut self, node: usize) {
        self.ended.push((node, tokens(&self.servers[node].output())));
        self.servers[node] = self.spawn(node);
    }

    pub(super) fn signal(&self, node: usize, signal: Signal) {
        self.servers[node].signal(signal);
    }

    pub(super) fn wait_until_serving(&mut self, node: usize) {
        wait_for("a read", || {
            assert!(self.servers[node].runs(), "{:?}", self.servers[node].output());
            request(&self.http[node], "/locks/any", None).filter(|reply| reply.status == 200)
        });
    }

    /// The highest leadership token so far, and its node.
    pub(super) fn leader(&mut self) -> (u64, usize) {
        wait_for("a leader", || self.leaderships().into_iter().max())
    }

    /// Every leadership token so far, with its node. Checks that each node's tokens increase, also
    /// across restarts, and that no two nodes had the same.
    pub(super) fn leaderships(&mut self) -> Vec<(u64, usize)> {
        let running = self.servers.iter_mut().map(|server| tokens(&server.all_said())).enumerate();
        let mut all: Vec<(u64, usize)> = Vec::new();
        for (node, tokens) in self.ended.iter().cloned().chain(running) {
            for token in tokens {
                let conflicts = |&(t, n): &(u64, usize)| t == token || (n == node && t > token);
                assert!(!all.iter().any(conflicts), "node {node} got token {token} after {all:?}");
                all.push((token, node));
            }
        }
        all
    }

    fn spawn(&self, node: usize) -> Server {
        let mut command = Command::new(&*PROGRAM);
        command.arg(&self.http[node]).arg(self.dir.path().join(node.to_string()));
        command.args(&self.raft[node..]).args(&self.raft[..node]);
        Server::spawn(command)
    }
}

/// The tokens in the reports of one process.
fn tokens(lines: &[String]) -> Vec<u64> {
    let reports = lines.iter().filter_map(|line| line.strip_prefix("leader token "));
    let mut tokens: Vec<u64> =
        reports.map(|rest| rest.split(':').next().unwrap().parse().unwrap()).collect();
    tokens.dedup();
    tokens
}
