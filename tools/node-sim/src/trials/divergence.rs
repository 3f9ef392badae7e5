//! The trials of "Divergence" in `docs/operating.md`.
//!
//! One member diverges, and no operator asks for a comparison. All other members must report that
//! member. It must stop, and the reports must end once it has rejoined. While a third member is
//! down, no majority agrees, and at most one of the other two may serve reads.
//!
//! A report of a divergence that no step or trial has planted fails any plan.

use std::time::Duration;

use skiff::{Comparison, ComparisonSubject, Consistency};
use tokio::time::sleep;

use super::{Site, site::text};
use crate::{
    engine::DISPUTED_KEY,
    operator::{hold, persist, readmit, release},
    plan::Topology,
    world::lock,
};

const REPORTED_WITHIN: Duration = Duration::from_secs(10);

pub(super) async fn of_rejections(site: Site) {
    catch_up(site).await;
    plant(site, ComparisonSubject::Rejections);
    // No further command follows, so a group falls asleep.
    site.put(DISPUTED_KEY, 4).await;
    sleep(REPORTED_WITHIN).await;
    let reports = reports(site, ComparisonSubject::Rejections);
    for found in reports.unwrap_or_else(|problem| fail!(EqualStates, "{problem}")) {
        require!(found.agreed == Some(found.index.0 - 1), EqualStates, "no exact index: {found}");
    }
    repair(site).await;
}

pub(super) async fn of_digests(site: Site) {
    catch_up(site).await;
    // The stop of a host would concern its other groups too.
    let is_standalone = site.world.plan.topology == Topology::Nodes;
    if is_standalone && site.world.plan.voters == 3 && site.members().len() == 3 {
        without_a_majority(site).await;
    } else {
        plant(site, ComparisonSubject::State);
    }
    let attempt = || async {
        // A sleeping group is not compared.
        let _may_fail = site.try_write(100).await;
        reports(site, ComparisonSubject::State)
    };
    persist("report the diverged digest", attempt).await;
    repair(site).await;
}

async fn without_a_majority(site: Site) {
    let mut others = site.members();
    others.retain(|member| member.server.index != site.server.index);
    let [other, absent] = others[..] else { unreachable!("the group has three members") };
    hold(absent.server).await;
    plant(site, ComparisonSubject::State);
    let is_undecided = || async {
        let _may_fail = site.try_write(100).await;
        let all = lock(&site.group.instance().divergence_reports).clone().unwrap_or_default();
        let has_report = |member: &Site| all.contains_key(&member.server.index);
        if [site, other].iter().all(has_report) { Ok(()) } else { Err("no report".to_owned()) }
    };
    persist("report the difference without a majority", is_undecided).await;
    for member in [site, other] {
        let serves_as_follower = on_node!(member, node => {
            let before = node.status().await;
            node.read(Consistency::Linearizable, |_| ()).await.map_err(text)?;
            let is_follower = before.leader.is_some_and(|leader| leader != before.id);
            Ok(is_follower && node.status().await.term == before.term)
        });
        require!(
            serves_as_follower.await != Ok(true),
            EqualStates,
            "{} serves reads, although it differs from the leader",
            member.server.name
        );
    }
    release(absent.server);
}

/// A member that lags could install the diverged member's snapshot, and so give it a majority.
async fn catch_up(site: Site) {
    for member in site.members() {
        member.cursor().await;
    }
}

fn plant(site: Site, subject: ComparisonSubject) {
    // This excuses the replica's stop.
    lock(&site.server.state).has_lost_files = true;
    site.group.instance().plant_divergence(site.server.index, subject);
}

/// The other members' reports, if each of them names exactly the site's member.
fn reports(site: Site, subject: ComparisonSubject) -> Result<Vec<Comparison>, String> {
    let all = lock(&site.group.instance().divergence_reports).clone().unwrap_or_default();
    let name = site.server.name.as_str();
    let report_of = |server| match all.get(&server) {
        Some(found) if found.subject == subject && found.different == [name] => Ok(found.clone()),
        other => Err(format!("{name} has diverged, but server {server} reports {other:?}")),
    };
    site.group.servers().into_iter().filter(|it| *it != site.server.index).map(report_of).collect()
}

async fn repair(site: Site) {
    let has_stopped = || async {
        // The program clears this when the replica refuses to start.
        let diverging = *lock(&site.group.instance().diverging);
        if diverging.is_none() { Ok(()) } else { Err("it still runs".to_owned()) }
    };
    site.promptly("stop the diverged replica", has_stopped).await;
    readmit(site.world, site.group, site.server).await;
    for member in site.members() {
        let is_clear = || {
            on_node!(member, node => match node.status().await.divergence {
                Some(found) => Err(found.to_string()),
                None => Ok(()),
            })
        };
        member.promptly("end the report", is_clear).await;
    }
}
