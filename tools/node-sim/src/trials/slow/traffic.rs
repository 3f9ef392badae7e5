//! Checks that a server of a slow cluster receives each large command about once.

use std::time::Duration;

use skiff_sim_kernel::now;

use super::requests::Load;
use crate::world::{Server, World};

/// The most bytes that a server may receive for 100 bytes of large commands.
const PERCENT_MAX: usize = 120;
/// The overhead of a small request at any member: its entry, its forwarding and the replies.
const BYTES_PER_REQUEST: usize = 300;
/// The overhead of heartbeats and keepalives, for each group, and on a leader for each follower.
const BYTES_PER_SECOND: usize = 2_000;

/// The counters at the start of a phase.
pub(super) struct Traffic<'a> {
    load: &'a Load,
    began: Duration,
    requests: usize,
    /// By the index of the server.
    received: Vec<usize>,
}

/// The bytes that all servers have sent to one of them.
fn received_by(world: &World, server: &Server) -> usize {
    world.servers.iter().map(|peer| peer.machine.bytes_sent(server.machine)).sum()
}

impl<'a> Traffic<'a> {
    pub(super) fn begin(load: &'a Load) -> Self {
        let world = load.world;
        let received = world.servers.iter().map(|server| received_by(world, server)).collect();
        Self { load, began: now(), requests: load.requests(), received }
    }

    /// Checks what a server has received since the start, for `needed` bytes of large commands.
    pub(super) fn check(&self, server: &Server, needed: usize) {
        let world = self.load.world;
        let received = received_by(world, server) - self.received[server.index];
        let seconds = usize::try_from((now() - self.began).as_secs()).expect("a phase is short");
        // A leader also receives the replies of all its followers.
        let followers = self.load.groups_led_by(server) * (world.plan.voters - 1);
        let overhead = (self.load.requests() - self.requests) * BYTES_PER_REQUEST
            + seconds * (world.groups.len() + followers) * BYTES_PER_SECOND;
        let limit = needed * PERCENT_MAX / 100 + overhead;
        let summary = format!("{} needed {needed} bytes, and received {received}", server.name);
        note!("{summary} of at most {limit}");
        require!(received <= limit, SlowCluster, "{summary}");
    }
}
