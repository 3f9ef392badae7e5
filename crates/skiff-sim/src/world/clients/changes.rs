//! Operators' requests to change the membership or the leader.

use std::collections::BTreeMap;

use skiff_replica::{
    Index, LocalRequest, MemberChange, Term, Token, TransferError,
    core::{NodeId, Raft, TransferFailure},
};

use super::attempts::Purpose;
use crate::{
    plan::Successor,
    world::{
        cluster::Cluster,
        context::{Context, Response, Step},
    },
};

#[derive(Default)]
pub(super) struct Changes {
    /// The latest request with each node and token.
    requests: BTreeMap<(usize, Token), Change>,
    /// The demotions that succeeded.
    demotions: Vec<Target>,
    /// The removals that succeeded.
    removals: Vec<Target>,
}

#[derive(Clone, Copy)]
pub(super) enum Change {
    Other,
    Remove(Target),
    Replace,
    Demote(Demotion),
}

/// The node that a change names, and the part of the log in which the change must be in effect.
#[derive(Clone, Copy)]
pub(super) struct Target {
    node: usize,
    /// The node's ID at the request and at the response. It may have rejoined in between.
    ids: [NodeId; 2],
    /// The commit index at the request.
    from: Index,
    /// The commit index at the response.
    to: Index,
}

#[derive(Clone, Copy)]
pub(super) struct Demotion {
    target: Target,
    was_leader: bool,
    voters: usize,
}

impl Target {
    fn at_request(name: &str, cx: &Context<'_>) -> Self {
        let node: usize = name[1..].parse().expect("nodes are named by number");
        let id = cx.checkers.logs[node].node;
        let committed = cx.checkers.last_committed().index;
        Self { node, ids: [id; 2], from: committed, to: committed }
    }

    /// `committed` is the commit index of the responding node.
    fn at_response(mut self, committed: Index, cx: &Context<'_>) -> Self {
        self.to = cx.checkers.last_committed().index.max(committed);
        self.ids[1] = cx.checkers.logs[self.node].node;
        self
    }
}

impl Change {
    pub(super) fn of(cluster: &Cluster<'_>, request: &LocalRequest) -> Self {
        let target = match request {
            LocalRequest::Change(MemberChange::Demote { name }) => {
                Target::at_request(name, &cluster.cx)
            }
            LocalRequest::Change(MemberChange::Remove { name }) => {
                return Self::Remove(Target::at_request(name, &cluster.cx));
            }
            LocalRequest::Change(MemberChange::Replace { .. }) => {
                return Self::Replace;
            }
            _ => return Self::Other,
        };
        let leader = cluster.leader();
        let members = leader.and_then(|leader| cluster.raft(leader)).map(Raft::membership);
        let voters =
            members.filter(|it| it.is_voter(target.ids[0])).map_or(0, |it| it.voters.len());
        Self::Demote(Demotion { target, was_leader: leader == Some(target.node), voters })
    }
}

impl Changes {
    pub(super) fn requested(&mut self, node: usize, token: Token, change: Change) {
        self.requests.insert((node, token), change);
    }

    pub(super) fn process_ended(&mut self, node: usize) {
        self.requests.retain(|(other, _), _| *other != node);
    }

    /// Handles the response to a membership change; `is_done` if it succeeded. A removal or
    /// demotion is checked at the end of the run, because its entries may not be applied yet.
    pub(super) fn responded(
        &mut self,
        cluster: &mut Cluster<'_>,
        node: usize,
        token: Token,
        is_done: bool,
    ) -> Step {
        // The checkers have not yet seen the entries that this node committed in its current step.
        let committed = cluster.raft(node).map(Raft::committed).unwrap_or_default();
        let cx = &mut cluster.cx;
        let change = self.requests.get(&(node, token));
        let change = change.ok_or_else(|| format!("response to unknown request {token}"));
        match *cx.check("answers", change)? {
            _ if !is_done => cx.reached.changes_refused += 1,
            Change::Other => cx.reached.changes_done += 1,
            Change::Remove(target) => {
                cx.reached.changes_done += 1;
                self.removals.push(target.at_response(committed, cx));
            }
            Change::Replace => cx.reached.replaced += 1,
            Change::Demote(demotion) => {
                cx.coverage.demotions += u64::from(demotion.voters > 0);
                cx.coverage.leader_demotions += u64::from(demotion.was_leader);
                cx.coverage.demotions_of_two += u64::from(demotion.voters == 2);
                self.demotions.push(demotion.target.at_response(committed, cx));
                return Ok(());
            }
        }
        let is_partitioned = cx.network.partitions().next().is_some();
        cx.reached.changes_under_partition += u64::from(is_done && is_partitioned);
        Ok(())
    }

    /// Once all memberships are known, checks that each successful demotion or removal took effect.
    pub(super) fn check(&self, cx: &Context<'_>) -> Step {
        let members = &cx.checkers.members;
        for Target { ids, from, to, .. } in &self.demotions {
            cx.checkers.strict("members", members.demoted(*ids, *from, *to))?;
        }
        for Target { ids, from, to, .. } in &self.removals {
            cx.checkers.strict("members", members.removed(*ids, *from, *to))?;
        }
        Ok(())
    }
}

/// Builds a request that `node` transfer leadership.
pub(super) fn transfer(
    cluster: &mut Cluster<'_>,
    node: usize,
    to: Successor,
) -> (LocalRequest, Purpose) {
    let term = cluster.raft(node).map(Raft::term).unwrap_or_default();
    let Successor::Node(target) = to else {
        let unknown_name = (to == Successor::Nobody).then(|| "nobody".to_owned());
        return (LocalRequest::Transfer(unknown_name), Purpose::Transfer { to: None, term });
    };
    let (target, (state, cx)) = (cluster.find(target), cluster.target(target));
    let logs = &cx.checkers.logs;
    let is_unreachable = !state.is_responsive() || cx.network.are_separated(node, target);
    cx.reached.transfers_to_lagging += u64::from(logs[target].last() < logs[node].last());
    cx.reached.transfers_to_cut_off += u64::from(target != node && is_unreachable);
    let to = Some(logs[target].node);
    (LocalRequest::Transfer(Some(format!("n{target}"))), Purpose::Transfer { to, term })
}

/// Checks the response to a transfer. A success must have given leadership to another node, unless
/// the request named the node that received it.
pub(super) fn check_transfer(
    cx: &mut Context<'_>,
    node: usize,
    to: Option<NodeId>,
    term: Term,
    response: Response,
) -> Step {
    use TransferFailure::{Behind, NotTaken};
    let by = cx.checkers.logs[node].node;
    match response.map_err(TransferError::from) {
        Ok(_) if to != Some(by) => cx.checkers.transferred(by, to, term)?,
        Ok(_) | Err(TransferError::NotTransferred { why: Behind | NotTaken }) => {}
        Err(_) => cx.reached.transfers_refused += 1,
    }
    Ok(())
}
