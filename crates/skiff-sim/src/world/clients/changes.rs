//! Operators' requests to change the membership or the leader.

use std::collections::BTreeMap;

use skiff_replica::{
    Call, Index, LocalRequest, MemberChange, Term, Token, TransferError,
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
    demotions: Vec<Demotion>,
}

#[derive(Clone, Copy)]
pub(super) enum Change {
    AddOrRemove,
    Replace,
    Demote(Demotion),
}

#[derive(Clone, Copy)]
pub(super) struct Demotion {
    node: usize,
    /// The node's ID at the request and at the response. It may have rejoined in between.
    ids: [NodeId; 2],
    /// The commit index at the request and at the response.
    between: (Index, Index),
    was_leader: bool,
    voters: usize,
}

impl Change {
    pub(super) fn of(cluster: &Cluster<'_>, request: &LocalRequest) -> Self {
        let node: usize = match request {
            LocalRequest::Demote(name) => name[1..].parse().expect("nodes are named by number"),
            LocalRequest::Call(Call::Change(MemberChange::Replace { .. })) => return Self::Replace,
            _ => return Self::AddOrRemove,
        };
        let (checkers, leader) = (&cluster.cx.checkers, cluster.leader());
        let (id, committed) = (checkers.logs[node].node, checkers.last_committed().index);
        let members = leader.and_then(|leader| cluster.raft(leader)).map(Raft::membership);
        let voters = members.filter(|it| it.is_voter(id)).map_or(0, |it| it.voters.len());
        let (between, was_leader) = ((committed, committed), leader == Some(node));
        Self::Demote(Demotion { node, ids: [id; 2], between, was_leader, voters })
    }
}

impl Changes {
    pub(super) fn requested(&mut self, node: usize, token: Token, change: Change) {
        self.requests.insert((node, token), change);
    }

    pub(super) fn process_ended(&mut self, node: usize) {
        self.requests.retain(|(other, _), _| *other != node);
    }

    pub(super) fn responded(
        &mut self,
        cluster: &mut Cluster<'_>,
        node: usize,
        token: Token,
        is_done: bool,
    ) -> Step {
        // The checkers have not yet seen the entries that this node committed in its current step.
        let committed = cluster.raft(node).map(Raft::committed).unwrap_or_default();
        let (cx, change) = (&mut cluster.cx, self.requests.get(&(node, token)));
        let change = change.ok_or_else(|| format!("response to unknown request {token}"));
        match *cx.check("answers", change)? {
            _ if !is_done => cx.reached.changes_refused += 1,
            Change::AddOrRemove => cx.reached.changes_done += 1,
            Change::Replace => cx.reached.replaced += 1,
            Change::Demote(mut demotion) => {
                demotion.between.1 = cx.checkers.last_committed().index.max(committed);
                demotion.ids[1] = cx.checkers.logs[demotion.node].node;
                cx.coverage.demotions += u64::from(demotion.voters > 0);
                cx.coverage.leader_demotions += u64::from(demotion.was_leader);
                cx.coverage.demotions_of_two += u64::from(demotion.voters == 2);
                self.demotions.push(demotion);
                return Ok(());
            }
        }
        let is_partitioned = cx.network.partitions().next().is_some();
        cx.reached.changes_under_partition += u64::from(is_done && is_partitioned);
        Ok(())
    }

    /// Once all memberships are known, checks that each successful demotion took effect.
    pub(super) fn check(&self, cx: &Context<'_>) -> Step {
        let check = |it: &Demotion| cx.checkers.members.demoted(it.ids, it.between);
        cx.checkers.strict("members", self.demotions.iter().try_for_each(check))
    }
}

/// Builds a request that `node` transfer leadership.
pub(super) fn transfer(cluster: &mut Cluster<'_>, node: usize, to: Successor) -> (Call, Purpose) {
    let term = cluster.raft(node).map(Raft::term).unwrap_or_default();
    let Successor::Node(target) = to else {
        let unknown_name = (to == Successor::Nobody).then(|| "nobody".to_owned());
        return (Call::Transfer(unknown_name), Purpose::Transfer { to: None, term });
    };
    let (target, (state, cx)) = (cluster.find(target), cluster.target(target));
    let logs = &cx.checkers.logs;
    let is_unreachable = !state.is_responsive() || cx.network.are_separated(node, target);
    cx.reached.transfers_to_lagging += u64::from(logs[target].last() < logs[node].last());
    cx.reached.transfers_to_cut_off += u64::from(target != node && is_unreachable);
    let to = Some(logs[target].node);
    (Call::Transfer(Some(format!("n{target}"))), Purpose::Transfer { to, term })
}

pub(super) fn check_transfer(
    cx: &mut Context<'_>,
    node: usize,
    (to, term): (Option<NodeId>, Term),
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
