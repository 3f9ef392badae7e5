//! The trial of a cluster that is slow but sound.
//!
//! Other plans end their delays before they require progress, so they accept a node that discards
//! or repeats slow work. Here the plan's [`Slowness`] lasts from the start of the run. Once the
//! groups have leaders, every member gets a steady [load](requests) in three phases:
//!
//! 1. Nothing else happens, so the bound for a request has only round trips, syncs and a pause.
//! 2. Large commands keep a leader's link busy for longer than an election timeout.
//! 3. A new member receives those commands, by log or by snapshot.
//!
//! Every request must succeed within its bound, the [leaders] must stay, and each server must
//! receive each command [about once](traffic). The group's record shows that no command is applied
//! twice.

mod leaders;
mod requests;
mod traffic;

use std::{num::NonZero, time::Duration};

use fastrand::Rng;
use skiff_sim_kernel::now;
use tokio::time::{sleep, timeout};

use self::{leaders::Leaders, requests::Load, traffic::Traffic};
use super::site::Site;
use crate::{
    operator::{Change, Operator, persist},
    plan::{Slowness, Topology},
    world::{Start, TermLeader, World, lock},
};

/// Longer than any run.
const FOR_EVER: Duration = Duration::from_secs(86_400);
/// The hosts have balanced their leaders once none has changed for this long.
const HOSTS_SETTLE_WITHIN: Duration = Duration::from_secs(25);
/// A rival of the first leader has ended its election within this time.
const NODES_SETTLE_WITHIN: Duration = Duration::from_secs(5);
/// Enough for a leader to notice its slow disk, and to transfer leadership.
const QUIET_TIME: Duration = Duration::from_secs(8);
/// A large command keeps the leader's link busy for this long, unless it would exceed this size.
const LARGE_COMMAND_TIME: Duration = Duration::from_secs(3);
const LARGE_COMMAND_BYTES_MAX: usize = 1_000_000;
const LARGE_COMMANDS: usize = 3;

/// Gives the machines the plan's slowness, if it has one.
pub(crate) fn slow_down(world: &World) {
    let Some(slowness) = &world.plan.slowness else { return };
    let rate = NonZero::new(slowness.bytes_per_second()).expect("the plan is valid");
    let distance = |index: usize| Duration::from_millis(slowness.distances_ms[index]);
    for server in &world.servers {
        server.machine.set_send_rate(rate);
        server.machine.slow_disk(FOR_EVER, Duration::from_millis(slowness.sync_ms));
        for peer in world.servers.iter().filter(|peer| peer.index != server.index) {
            server.machine.set_delay(peer.machine, distance(server.index) + distance(peer.index));
        }
        for client in world.clients.iter().chain([&world.console]) {
            server.machine.set_delay(client.machine, distance(server.index));
            client.machine.set_delay(server.machine, distance(server.index));
        }
    }
}

/// The ending's limits do not allow for slow disks, but they do for the distances and the rate.
fn restore_disks(world: &World) {
    for server in &world.servers {
        server.machine.slow_disk(Duration::ZERO, Duration::ZERO);
    }
}

pub(super) async fn cluster(site: Site, rng: &mut Rng) {
    let world = site.world;
    let slowness = world.plan.slowness.as_ref().expect("the trial applies to the plan");
    let sites: Vec<Site> = world.groups.values().map(|group| Site { group, ..site }).collect();
    for site in &sites {
        // The console connects, and finds the leader.
        site.write(1).await;
    }
    let before = wait_for_leaders(world, &sites).await;
    let slow_server = slowness.leader_sync_ms.map(|ms| {
        let server = site.leader().server;
        server.machine.slow_disk(FOR_EVER, Duration::from_millis(ms));
        server.index
    });

    let load = Load::new(world, slowness);
    note!("the quiet phase begins");
    load.during(Duration::ZERO, sleep(QUIET_TIME)).await;
    let large_bytes = send_large_commands(&load, site, slowness, rng).await;
    let new = site.spare();
    let mut operator = Operator { world, group: site.group, rng: rng.fork() };
    add_learner(&load, &mut operator, new, slowness, large_bytes).await;

    for (site, before) in sites.iter().zip(before) {
        let after = persist("find the leader", || leadership(*site)).await;
        let next = lock(&site.group.instance().leaders).get(&(before.term + 1)).copied();
        let leaders = Leaders { before, next, after };
        let group = site.group.id;
        require!(leaders.are_permitted(slow_server), SlowCluster, "group {group} had {leaders:?}");
    }
    restore_disks(world);
    // The ending expects voters. An earlier promotion would have let the hosts move the leader.
    operator.change(Change::Promote(new.server)).await;
}

/// Fails unless all members follow the same leader.
async fn leadership(site: Site) -> Result<TermLeader, String> {
    let leader = site.leader();
    let status = on_node!(leader, node => Ok(node.status().await)).await?;
    let found =
        TermLeader { server: leader.server.index, term: status.term, priority: status.priority };
    for member in site.members() {
        let status = on_node!(member, node => Ok(node.status().await)).await?;
        if status.term != found.term || status.leader.as_ref() != Some(&leader.server.name) {
            return Err(format!("{} does not follow {}", member.server.name, leader.server.name));
        }
    }
    Ok(found)
}

/// Waits until the groups keep their leaders while they are idle.
async fn wait_for_leaders(world: &World, sites: &[Site]) -> Vec<TermLeader> {
    let settles_within = match world.plan.topology {
        Topology::Nodes => NODES_SETTLE_WITHIN,
        Topology::Hosts => HOSTS_SETTLE_WITHIN,
    };
    let observe = || async {
        let mut all = Vec::new();
        for site in sites {
            all.push(leadership(*site).await?);
        }
        Ok::<_, String>(all)
    };
    let attempt = || async {
        let first = observe().await?;
        sleep(settles_within).await;
        let second = observe().await?;
        if first == second { Ok(second) } else { Err(format!("{first:?} became {second:?}")) }
    };
    persist("keep the leaders", attempt).await
}

/// Sends large commands to the site's group, one after the other. Returns their total size.
async fn send_large_commands(load: &Load, site: Site, slowness: &Slowness, rng: &mut Rng) -> usize {
    note!("the large commands begin");
    let followers = site.world.plan.voters - 1;
    let fan_out_per_megabyte = slowness.time_to_send(1_000_000 * followers);
    let length = LARGE_COMMAND_TIME.as_micros() * 1_000_000 / fan_out_per_megabyte.as_micros();
    let length = usize::try_from(length).unwrap_or(usize::MAX).min(LARGE_COMMAND_BYTES_MAX);
    // A follower first forwards the command, and the leader then sends it to each follower.
    let delay = slowness.time_to_send(length * (1 + followers));

    let leaders_before = count_leaders(site);
    let traffic = Traffic::begin(load);
    let commands = async {
        for number in 0..LARGE_COMMANDS {
            let origin = if number == 1 { site.any_follower(rng) } else { site.leader() };
            load.large_command(origin, length, delay).await;
            // The most distant follower may still lag, and no request must wait for two commands.
            sleep(load.latency_max(Duration::ZERO)).await;
        }
    };
    load.during(delay, commands).await;
    let total = LARGE_COMMANDS * length;
    // At most one of the commands is in flight during a transfer.
    let resent = (count_leaders(site) - leaders_before) * length;
    for member in site.members() {
        traffic.check(member.server, total + resent);
    }
    total
}

/// The number of terms in which the site's group has had a leader.
///
/// A transfer that the trial permits may come in any phase. The successor cannot know what its
/// predecessor has in flight, and sends that again.
fn count_leaders(site: Site) -> usize {
    lock(&site.group.instance().leaders).len()
}

/// Adds a learner to a group whose state has about `state_bytes`.
async fn add_learner(
    load: &Load,
    operator: &mut Operator,
    new: Site,
    slowness: &Slowness,
    state_bytes: usize,
) {
    if slowness.joins_by_snapshot {
        for member in new.members() {
            member.snapshot().await;
        }
    }
    note!("a new member joins");
    let end = new.leader().cursor().await.index();
    let leaders_before = count_leaders(new);
    let traffic = Traffic::begin(load);
    operator.place(new.server, Start::Learner).await;
    // The creation of its files takes many syncs, and does not involve the others.
    persist("start the new member", || on_node!(new, _node => Ok(()))).await;

    let limit = join_time_max(slowness, state_bytes);
    let join = async {
        operator.change(Change::AddLearner(new.server)).await;
        while !on_node!(new, node => Ok(node.applied())).await.is_ok_and(|applied| applied >= end) {
            sleep(Duration::from_millis(50)).await;
        }
    };
    let timely_join = async {
        let began = now();
        let has_joined = timeout(limit, Box::pin(join)).await.is_ok();
        require!(has_joined, SlowCluster, "{} has not caught up in {limit:?}", new.server.name);
        note!("the new member has caught up in {:?} of {limit:?}", now() - began);
    };
    // The entries of a host's other groups share a lane with those for the new member.
    let shares_lane = new.world.groups.len() > 1 && !slowness.joins_by_snapshot;
    let delay = if shares_lane { slowness.time_to_send(state_bytes) } else { Duration::ZERO };
    load.during(delay, timely_join).await;
    let senders = 1 + count_leaders(new) - leaders_before;
    traffic.check(new.server, senders * state_bytes);

    let status = new.promptly("report", || on_node!(new, node => Ok(node.status().await))).await;
    // The initial state counts as a snapshot at index 1.
    let is_as_planned = (status.snapshot > 1) == slowness.joins_by_snapshot;
    require!(is_as_planned, Simulator, "the new member has a snapshot at {}", status.snapshot);
}

/// The longest that a running, empty node may take to catch up.
fn join_time_max(slowness: &Slowness, state_bytes: usize) -> Duration {
    // The requests take a part of the link.
    let transfer = slowness.time_to_send(state_bytes) * 3 / 2;
    // The node connects, is added, finds its place in the log, and stores what it receives.
    let round_trips = 12;
    let syncs = 30;
    let retries = Duration::from_secs(3);
    transfer + round_trips * slowness.round_trip_max() + syncs * slowness.sync_max() + retries
}
