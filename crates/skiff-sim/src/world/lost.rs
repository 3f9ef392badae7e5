//! Nodes that have lost what nobody can mend: they wait until the others can do without it, and begin anew.

use skiff_replica::{
    Event as Told, Start,
    storage::{Identity, StoreError},
};
use skiff_wal::Lost;

use super::{
    Step, World,
    node::{Folder, Process},
};
use crate::{failure::must, plan::Mode};

impl World<'_, '_> {
    /// A folder cannot be opened: if it is damaged, its node takes part in nothing, and waits.
    pub(super) fn start_lost(&mut self, node: usize, error: StoreError) -> Step {
        let words = error.to_string();
        if !error.is_damage() || (self.nodes[node].may_stop && !self.nodes[node].is_damaged) {
            return self.cannot_open(node, &words, true);
        }
        let disk = self.nodes[node].disk.clone();
        let lost = match Lost::keep(disk, &self.opening(node), error) {
            Ok(lost) => lost,
            Err(error) => return self.cannot_open(node, &error, false),
        };
        let applier = match self.workload.open(self.store_of(node)) {
            Ok(applier) => applier,
            Err(error) => return self.cannot_open(node, &error, false),
        };
        let (identity, snapshots) = (lost.identity().clone(), lost.snapshots());
        let opened = applier.opened_at();
        let start = Start::of(identity, lost.recovered(), &snapshots, opened);
        let replica = start.map_err(|error| error.to_string());
        let replica = match replica.and_then(|start| self.replica_of(node, start)) {
            Ok(replica) => replica,
            Err(error) => return self.cannot_open(node, &error, false),
        };
        self.trace(node, |_| format!("has lost its data: {words}"));
        self.reached.damage_found += 1;
        self.loses(node);
        let folder = (Folder::Lost(lost), self.options(node));
        self.nodes[node].process = Some(Process::new(replica, folder, snapshots, applier));
        self.begin(node)
    }

    /// From now on the others must do without what this node had.
    pub(super) fn loses(&mut self, node: usize) {
        (self.nodes[node].returns, self.nodes[node].lost) = (true, None);
        if self.calm {
            // So long must it be gone before it may take its own place.
            self.healing.wait_for_place(self.now);
        }
    }

    /// A node is about to set all it has aside: nothing of it may be all that there is.
    pub(super) fn judge_setting_aside(&self, node: usize) -> Step {
        let at = self.judges.newest();
        let rafts = self.nodes.iter().filter_map(|node| node.process.as_ref()?.replica.raft());
        let Some(raft) = rafts.max_by_key(|raft| raft.committed_membership().0) else {
            return self.judges.named(
                "set_aside",
                Err("a node quarantined its files while no other member was running".to_owned()),
            );
        };
        let members = &raft.committed_membership().1;
        let ledgers = &self.judges.ledgers;
        let others = || (0..self.nodes.len()).filter(|other| *other != node);
        let is_intact = |other: usize, at| {
            // A running node has its log, whatever a start would say of the rest of its directory.
            let state = &self.nodes[other];
            let has_log = state.lost.is_none() && state.process.is_some();
            self.has_whole(other, at) || (has_log && ledgers[other].holds(at))
        };
        // Corruption of the last batch before a crash looks like an unfinished write.
        let may_forget =
            |other: usize| self.plan.mode == Mode::Unlimited && self.nodes[other].is_damaged;
        let holds = |id| {
            others().any(|other| {
                ledgers[other].node == id && (is_intact(other, at) || may_forget(other))
            })
        };
        // An entry that this node never had was committed without it. Disks of that quorum may have
        // been corrupted since, which no node can know. An intact copy must still exist, of that
        // entry and of every committed entry that this node holds.
        let stored = |id| ledgers.iter().any(|ledger| ledger.node == id && ledger.holds(at));
        let is_superseded = !ledgers[node].holds(at)
            && members.has_quorum(stored)
            && self
                .judges
                .committed_at(node)
                .chain([at])
                .all(|at| others().any(|other| is_intact(other, at)));
        self.judges.if_honest(
            "set_aside",
            must(is_superseded || members.has_quorum(holds), || {
                format!(
                    "n{node} quarantined its files, but no quorum of other nodes has entry {at}"
                )
            }),
        )
    }

    /// A folder is that of a new node from now on.
    pub(super) fn began_anew(&mut self, node: usize, identity: &Identity) {
        self.judges.wiped(node);
        self.judges.ledgers[node].node = identity.node;
        self.nodes[node].is_damaged = false;
        self.watch_wiped(node);
        self.reached.begun_after_loss += 1;
    }

    /// A node is a voter: if it had lost its data it has its place back.
    pub(super) fn has_returned(&mut self, node: usize, told: &Told) {
        let Told::MemberPromoted { node: id, .. } = told else { return };
        let process = self.nodes[node].process.as_ref();
        let is_it = process.is_some_and(|process| process.replica.identity().node == *id);
        if is_it && std::mem::take(&mut self.nodes[node].returns) {
            self.nodes[node].lost = Some(Vec::new());
            self.reached.back_after_loss += 1;
        }
    }
}
