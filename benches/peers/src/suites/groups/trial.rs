//! One trial under full load, and its checks.

use std::time::Duration;

use anyhow::{Result, ensure};

use super::{
    hosts::{Hosts, SETTLE, worst},
    protocol::{CALLERS, Load},
};
use crate::{load::Acknowledged, payload::Tally, wait};

pub(super) struct Trial {
    pub(super) load: Load,
    /// The growth of the trial's counter per command. Both include the warm-up.
    pub(super) cost: f64,
}

/// Runs the callers, and combines the results of all hosts.
pub(super) async fn unchecked(hosts: &mut Hosts, groups: u32, duration: Duration) -> Result<Load> {
    let command = format!("load {groups} {CALLERS} {}", duration.as_millis());
    let loads: Vec<Load> = hosts.ask(&command).await?;
    Ok(Load {
        per_second: loads.iter().map(|load| load.per_second).sum(),
        p99_ms: worst(&loads, |load| load.p99_ms),
        callers: loads.iter().map(|load| load.callers).sum(),
        acknowledged: loads.iter().map(|load| load.acknowledged).sum(),
    })
}

/// Reads `counter` before and after the load. Fails if a command fails, if a group holds an
/// election, or unless the replicas have applied exactly the acknowledged commands.
pub(super) async fn checked(
    hosts: &mut Hosts,
    groups: u32,
    duration: Duration,
    counter: impl Fn(&Hosts) -> Result<f64>,
) -> Result<Trial> {
    hosts.run(SETTLE).await?;
    let mut expected = agreed_commands(hosts).await?;
    let terms = hosts.terms(groups).await?;

    let before = counter(hosts)?;
    let load = unchecked(hosts, groups, duration).await?;
    let cost = (counter(hosts)? - before) / load.acknowledged.count as f64;

    // Groups that are still awake would take CPU time from the next system's trial.
    hosts.run(SETTLE).await?;
    let elections = hosts.terms(groups).await? - terms;
    ensure!(elections == 0, "the groups held {elections} elections; use an idle machine");
    ensure!(load.callers == CALLERS, "{} callers ran instead of {CALLERS}", load.callers);
    expected.add(load.acknowledged.count, load.acknowledged.checksum);
    let applied = agreed_commands(hosts).await?;
    ensure!(applied == expected, "the replicas hold {applied:?} instead of {expected:?}");
    Ok(Trial { load, cost })
}

/// Waits until the replicas of each group agree. Returns the commands of all groups.
async fn agreed_commands(hosts: &mut Hosts) -> Result<Acknowledged> {
    let agree = async || {
        let tallies: Vec<Vec<Tally>> = hosts.ask("tallies").await?;
        for other in &tallies[1..] {
            for (group, (first, other)) in (1..).zip(tallies[0].iter().zip(other)) {
                ensure!(first == other, "group {group} has the replicas {first:?} and {other:?}");
            }
        }
        Ok(tallies[0].iter().map(Tally::commands).sum())
    };
    wait::until("the replicas to agree", agree).await
}
