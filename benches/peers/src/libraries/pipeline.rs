//! Load from a single task that pipelines commands with `Node::submit`.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use anyhow::Result;
use skiff::{Node, Submitted};

use super::skiff::Machine;
use crate::{load::Acknowledged, payload};

/// Commands between two readings of the clock.
const CLOCK_INTERVAL: u64 = 256;

/// Keeps `depth` commands in flight. Returns commands per second, and all that were acknowledged.
pub(super) async fn run<M: Machine>(
    leader: Node<M>,
    depth: usize,
    duration: Duration,
) -> Result<(f64, Acknowledged)> {
    let (in_flight, acknowledged) = Default::default();
    let mut pipeline = Pipeline { leader, depth, next_id: 0, in_flight, acknowledged };
    pipeline.run_for(duration / 5).await?;
    let per_second = pipeline.run_for(duration).await?;
    while !pipeline.in_flight.is_empty() {
        pipeline.complete_oldest().await?;
    }
    Ok((per_second, pipeline.acknowledged))
}

struct Pipeline<M: Machine> {
    leader: Node<M>,
    depth: usize,
    next_id: u64,
    /// Each with its expected response.
    in_flight: VecDeque<(Submitted<u64>, u64)>,
    acknowledged: Acknowledged,
}

impl<M: Machine> Pipeline<M> {
    async fn run_for(&mut self, duration: Duration) -> Result<f64> {
        let (started, before) = (Instant::now(), self.acknowledged.count);
        while started.elapsed() < duration {
            for _ in 0..CLOCK_INTERVAL {
                if self.in_flight.len() == self.depth {
                    self.complete_oldest().await?;
                }
                let (command, checksum) = M::command(self.next_id);
                self.in_flight.push_back((self.leader.submit(command)?, checksum));
                self.next_id += 1;
            }
        }
        Ok((self.acknowledged.count - before) as f64 / started.elapsed().as_secs_f64())
    }

    async fn complete_oldest(&mut self) -> Result<()> {
        if let Some((response, expected)) = self.in_flight.pop_front() {
            self.acknowledged.add(1, payload::check_response(expected, response.await?)?);
        }
        Ok(())
    }
}
