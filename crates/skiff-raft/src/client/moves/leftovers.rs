//! The last step of a move, which examines the hosts again.
//!
//! An interrupted call, a change of target, or two calls at once can leave an empty replica on a
//! target. A concurrent drain of another host can also have given the source a replica, just before
//! the source was marked as drained.

use std::{collections::BTreeSet, time::Duration};

use futures_util::{StreamExt, stream};
use skiff_replica::transport::Ask;
use tokio::time::sleep;

use super::{
    MOVES_MAX,
    survey::{Host, Survey},
};
use crate::status::{GroupStatus, NodeStanding};

/// A replica refuses its deletion while a leader is still connected to it.
const DISCARD_ATTEMPTS: u32 = 10;
const DISCARD_PAUSE: Duration = Duration::from_millis(300);

/// The host's current replicas; none if it no longer responds.
async fn replicas(survey: &Survey, host: &Host) -> Vec<GroupStatus> {
    survey.client.host_status(&host.address).await.map(|it| it.groups).unwrap_or_default()
}

/// Deletes the host's empty replicas that their group's leader does not list. This is a best effort:
/// a replica that remains harms no group, and the next call tries again.
pub(super) async fn discard_empty_replicas(survey: &Survey, host: &Host) {
    if !host.status.accepts_replicas {
        return;
    }
    let mut groups = Vec::new();
    for replica in replicas(survey, host).await {
        let is_empty = replica.standing == NodeStanding::Fresh.as_str();
        // A group that the survey has not found may be in its creation.
        if is_empty && !replica.outside_supervisor && survey.groups.contains_key(&replica.group) {
            groups.push(replica.group);
        }
    }
    stream::iter(groups).for_each_concurrent(MOVES_MAX, |group| discard(survey, host, group)).await;
}

async fn discard(survey: &Survey, host: &Host, group: u64) {
    for _ in 0..DISCARD_ATTEMPTS {
        let view = survey.view(group, None).await;
        if view.leader.is_none() || view.lists(&host.status.id) {
            return;
        }
        let ask = Ask::DiscardReplica { group };
        if survey.client.ask_host(&host.address, &ask).await.is_ok() {
            return;
        }
        sleep(DISCARD_PAUSE).await;
    }
}

/// The groups that list the source, although they were not among the `attempted` ones.
pub(super) async fn late_arrivals(
    survey: &Survey,
    source: &Host,
    attempted: &BTreeSet<u64>,
) -> Vec<u64> {
    let mut groups = Vec::new();
    for replica in replicas(survey, source).await {
        let group = replica.group;
        if !attempted.contains(&group)
            && replica.standing != NodeStanding::Removed.as_str()
            && survey.view(group, Some(source)).await.lists(&source.status.id)
        {
            groups.push(group);
        }
    }
    groups
}
