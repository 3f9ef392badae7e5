//! The processes of the example.

use std::process::Command;

use super::http::request;
use crate::common::{Cluster, eventually, example, free_address};

pub(super) struct Service {
    pub(super) http: Vec<String>,
    pub(super) nodes: Cluster,
    /// The node and the leadership tokens of each process that was killed.
    ended: Vec<(usize, Vec<u64>)>,
}

impl Service {
    pub(super) fn start(count: usize) -> Self {
        let http = (0..count).map(|_| free_address()).collect();
        let mut service = Self { http, nodes: Cluster::of(count), ended: Vec::new() };
        (0..count).for_each(|node| service.spawn(node));
        (0..count).for_each(|node| service.wait_until_serving(node));
        service
    }

    pub(super) fn kill(&mut self, node: usize) {
        self.nodes.server(node).assert_runs();
        self.nodes.server(node).kill();
    }

    pub(super) fn restart(&mut self, node: usize) {
        self.ended.push((node, tokens(&self.nodes.server(node).output())));
        self.spawn(node);
    }

    pub(super) fn wait_until_serving(&mut self, node: usize) {
        eventually("a read", || {
            self.nodes.server(node).assert_runs();
            request(&self.http[node], "/locks/any", None).filter(|reply| reply.status == 200)
        });
    }

    /// The highest leadership token so far, and its node.
    pub(super) fn leader(&mut self) -> (u64, usize) {
        eventually("a leader", || self.leaderships().into_iter().max())
    }

    /// Every leadership token so far, with its node. Checks that each node's tokens increase, also
    /// across restarts, and that no two nodes had the same.
    pub(super) fn leaderships(&mut self) -> Vec<(u64, usize)> {
        let running = self.nodes.servers.iter_mut().flatten();
        let running = running.map(|server| tokens(&server.lines_so_far())).enumerate();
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

    fn spawn(&mut self, node: usize) {
        let mut command = Command::new(example("lock_service"));
        let raft = &self.nodes.addresses;
        command.arg(&self.http[node]).arg(self.nodes.dir(node));
        command.args(&raft[node..]).args(&raft[..node]);
        self.nodes.start_as(node, command);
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
