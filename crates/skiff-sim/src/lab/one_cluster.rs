//! Checks that an operator's mistake does not leave two clusters that both look healthy, and that
//! the precautions against it disturb no legitimate cluster.
//!
//! The seed selects a situation: two nodes that were restored or recovered from one cluster, or two
//! new nodes whose peer list has a third address.
//!
//! Two restores of one cluster must both be unready, but a test copy or a stranger must cause no
//! conflict. A bootstrap must wait if two listed names lead to one node, but accept `localhost`.

use skiff_replica::{
    Input, InstanceId, Lineage, Notice,
    core::{Membership, NodeId},
};

use super::network::Lab;
use crate::{
    failure::must,
    random::{pick, stream},
    world::{cluster::Cluster, node::Fallible},
};

/// How the second of two nodes relates to the first, which has taken the place of the member `a`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Second {
    /// Has taken the place of `b`.
    Sibling,
    /// Has taken the place of `b` under another name, as the node of a program that sets none.
    RenamedSibling,
    /// A copy for tests with the name of `b`, to which the address of `b` leads by mistake.
    MovedCopy,
    /// Has the name and address of `b`, but descends from another cluster.
    Stranger,
    /// The old member `b` itself.
    Predecessor,
}

pub(super) fn check(Cluster { cx, nodes, .. }: &Cluster<'_>, healthy: &[usize]) -> Fallible {
    let Some(node) = healthy.first() else { return Ok(()) };
    let random = &mut stream(cx.plan.seed, 158);
    let mut lab = Lab::new(nodes[*node].launcher(cx));
    match random.u8(0..6) {
        0 => check_bootstrap(&mut lab, "c:1", false),
        1 => check_bootstrap(&mut lab, "localhost:1", true),
        2 | 3 => check_instances(&mut lab, Second::Sibling, random),
        _ => {
            let others =
                [Second::RenamedSibling, Second::MovedCopy, Second::Stranger, Second::Predecessor];
            let second = pick(random, &others);
            check_instances(&mut lab, second, random)
        }
    }
}

/// Starts `a` and `b` with a `third` address in their peer lists, which leads to `a`.
fn check_bootstrap(lab: &mut Lab<'_>, third: &str, is_alias: bool) -> Fallible {
    lab.start("a", "a:1", InstanceId(1))?;
    lab.start("b", "b:1", InstanceId(2))?;
    lab.nodes[0].addresses.push(third.to_owned());
    for node in 0..2 {
        for address in ["a:1", "b:1", third] {
            lab.step(node, Input::Join { address: address.to_owned() })?;
        }
        lab.step(node, Input::CloseList)?;
    }
    lab.settle()?;
    let has_cluster = lab.nodes[0].process.replica().identity().instance.is_some();
    Ok(must(has_cluster == is_alias, || {
        format!("with {third} as a second address of `a`, a cluster was created: {has_cluster}")
    })?)
}

/// Two siblings must both be unready until one of them stops. No other pair may have a conflict.
fn check_instances(lab: &mut Lab<'_>, second: Second, random: &mut fastrand::Rng) -> Fallible {
    let old = InstanceId(random.u128(..));
    let instance = match second {
        Second::Stranger => successor_of(InstanceId(random.u128(..)), random),
        Second::Predecessor => old,
        _ => successor_of(old, random),
    };
    let name = if second == Second::RenamedSibling { "generated" } else { "b" };
    let address = if second == Second::MovedCopy { "elsewhere:1" } else { "b:1" };
    lab.start("a", "a:1", successor_of(old, random))?;
    lab.start(name, address, instance)?;
    lab.nodes[1].addresses.push("b:1".to_owned());
    for node in 0..2 {
        // Like a restore, this makes the node the only member of its instance.
        lab.step(node, Input::Bootstrap)?;
        lab.nodes[node].process.notify(Notice::FormerMembers(Box::new(former_members())));
    }
    lab.settle()?;
    for node in 0..2 {
        let conflicts = lab.nodes[node].process.replica().status().conflicts;
        let is_right = match second {
            Second::Sibling | Second::RenamedSibling => {
                conflicts.iter().any(|conflict| conflict.fails_readiness)
            }
            _ => conflicts.is_empty(),
        };
        must(is_right, || format!("{second:?}: node {node} has the conflicts {conflicts:?}"))?;
    }
    lab.nodes[1].addresses.clear();
    lab.settle()?;
    let conflicts = lab.nodes[0].process.replica().status().conflicts;
    Ok(must(conflicts.is_empty(), || format!("a conflict outlasts its cause: {conflicts:?}"))?)
}

fn successor_of(old: InstanceId, random: &mut fastrand::Rng) -> InstanceId {
    let lineage = Lineage::of(old);
    let id = random.u128(..);
    if random.bool() { lineage.restored(id) } else { lineage.recovered(id) }
}

fn former_members() -> Membership {
    let mut members = Membership::of([1, 2, 3].map(NodeId));
    for (node, name) in members.nodes.values_mut().zip(["a", "b", "c"]) {
        node.name = name.to_owned();
        node.address = format!("{name}:1");
    }
    members
}
