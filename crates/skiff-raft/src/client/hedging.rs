//! Sends a read to further nodes while the first one is slow to answer.

use std::{future::pending, time::Duration};

use bytes::Bytes;
use skiff_replica::transport::Ask;
use tokio::time::{Instant, sleep};

use super::{
    cluster::Cluster,
    link::{Attempt, Link},
};

/// The longest wait for one node before the next is tried.
const DELAY_MAX: Duration = Duration::from_secs(1);

impl Cluster {
    /// Asks the node at `address`. That request stays open meanwhile, so a query that is slow on
    /// every node still has its whole deadline.
    pub(super) async fn hedged(
        &self,
        address: &str,
        link: &Link,
        ask: Ask,
        deadline: Instant,
    ) -> Attempt {
        tokio::select! {
            biased;
            asked = link.ask(ask.clone(), deadline) => asked,
            answer = self.try_others(address, &ask, deadline) => Attempt::Answered(Ok(answer)),
        }
    }

    /// Completes only with an answer.
    async fn try_others(&self, slow: &str, ask: &Ask, deadline: Instant) -> Bytes {
        let delay = DELAY_MAX.min(deadline.saturating_duration_since(Instant::now()) / 5);
        sleep(delay).await;
        for address in self.candidates().iter().filter(|address| *address != slow) {
            if let Some(link) = self.link(address).ok().filter(|link| link.is_up())
                && !link.may_join_another_instance()
                && let Attempt::Answered(Ok(answer)) =
                    link.ask(ask.clone(), Instant::now() + delay).await
            {
                self.prefer(address.clone());
                return answer;
            }
        }
        pending().await
    }
}
