//! Operators' requests that leave the membership unchanged.

use skiff_replica::{FeedHold, HoldChange, Index, LocalRequest};

use crate::{
    plan::{Action, Fault},
    world::{clients::Clients, cluster::Cluster, context::Step},
};

pub(super) fn inject(
    cluster: &mut Cluster<'_>,
    clients: &mut Clients,
    action: Action,
) -> Step<bool> {
    match action {
        Action::Fault(Fault::Transfer { ask, to }) => {
            clients.transfer(cluster, cluster.find(ask), to)?;
        }
        Action::Fault(Fault::Snapshot { who }) => {
            clients.snapshot(cluster, cluster.find(who))?;
        }
        Action::Fault(Fault::BackUp { who, piece }) => {
            clients.back_up(cluster, cluster.find(who), piece)?
        }
        Action::Fault(Fault::Leave { who, down }) => {
            clients.shut_down(cluster, cluster.find(who), down)?
        }
        Action::Fault(Fault::Read { who, how }) => {
            let node = cluster.find(who);
            let is_deposed = cluster.nodes[node].is_leader() && cluster.leader() != Some(node);
            cluster.cx.reached.reads_at_deposed += u64::from(is_deposed);
            clients.request(cluster, node, LocalRequest::Read(how.into()))?;
        }
        Action::HoldFeed { receiver, consumer, lag } => {
            let number = cluster.find(receiver);
            let name = consumer.to_string();
            let node = &cluster.nodes[number];
            let instance = node.replica().and_then(|replica| replica.identity().instance);
            let change = match (lag, instance, node.applied()) {
                (Some(lag), Some(instance), Some(Index(applied))) => HoldChange::Hold(
                    FeedHold::new(name, instance, Index(applied.saturating_sub(lag))),
                ),
                _ => HoldChange::Release(name),
            };
            clients.request(cluster, number, LocalRequest::Hold(Box::new(change)))?;
        }
        _ => return Ok(false),
    }
    Ok(true)
}
