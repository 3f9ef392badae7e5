//! Changes of the membership and of members' addresses.

use skiff_replica::{LocalRequest, MemberChange, Standing};

use crate::{
    plan::{Action, Fault, MS},
    world::{
        clients::Clients,
        cluster::Cluster,
        context::Step,
        node::{Crash, FOREVER},
        queue::Event,
    },
};

/// Sends a request for a membership change, or restarts a member at a new address.
pub(super) fn inject(
    cluster: &mut Cluster<'_>,
    clients: &mut Clients,
    number: usize,
    action: Action,
) -> Step<bool> {
    // The member keeps running for `stays`. `end` then restarts it if it knows of its removal.
    if let Action::Fault(Fault::Remove { who, stays, .. } | Fault::Replace { who, stays, .. }) =
        action
        && stays < FOREVER
    {
        cluster.cx.queue.after(stays, cluster.find(who), Event::ActionEnds(number));
    }
    let name = |target| format!("n{}", cluster.find(target));
    let address = |target| cluster.cx.network.address(cluster.find(target));
    let (receiver, change) = match action {
        Action::Fault(Fault::Remove { asked, who, .. }) => {
            (asked, MemberChange::Remove { name: name(who) })
        }
        Action::Fault(Fault::Replace { asked, who, by, .. }) => {
            (asked, MemberChange::Replace { name: name(who), address: address(by) })
        }
        Action::Fault(Fault::Invite { asked, who, voter }) => match voter {
            true => (asked, MemberChange::AddVoter { address: address(who) }),
            false => (asked, MemberChange::AddLearner { address: address(who) }),
        },
        Action::Demote { receiver, target } => {
            let change = LocalRequest::Change(MemberChange::Demote { name: name(target) });
            clients.change(cluster, cluster.find(receiver), change)?;
            return Ok(true);
        }
        Action::Fault(Fault::Move { who, down }) => {
            let have_started = cluster.nodes.iter().all(|node| node.history().starts > 0);
            let number = cluster.find(who);
            let (node, cx) = cluster.target(who);
            if have_started && node.is(Standing::Member) {
                node.crash(cx, Crash::PowerCut, down);
                cx.network.change_address(number);
            }
            return Ok(true);
        }
        _ => return Ok(false),
    };
    clients.change(cluster, cluster.find(receiver), LocalRequest::Change(change)).map(|()| true)
}

/// Restarts a removed member, which then rejoins as a new node.
pub(super) fn end(cluster: &mut Cluster<'_>, node: usize, action: Action) {
    let (node, cx) = cluster.node(node);
    let is_removal = matches!(action, Action::Fault(Fault::Remove { .. } | Fault::Replace { .. }));
    if is_removal && cx.is_fault_phase() && node.is(Standing::Removed) {
        node.crash(cx, Crash::PowerCut, 10 * MS);
    }
}
