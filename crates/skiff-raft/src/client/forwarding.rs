//! Writes through a follower when the client cannot reach the leader.
//!
//! A follower redirects a write to the leader's advertised address. That address may be useless to
//! the client, for example outside a container network or behind a forwarded port. The client then
//! asks the follower to forward the write.
//!
//! But the leader is also unreachable if it has just failed. A command that the follower forwarded
//! then would end with an unknown outcome, although waiting for the election is safe. So the client
//! first has the follower fetch the log time, which proves that a leader responds.
//!
//! A follower that cannot reach the leader either redirects again. The retry then goes to the next
//! address.

use skiff_replica::{Leader, Refused, transport::Ask};
use tokio::time::{Instant, sleep};

use super::{
    cluster::{Cluster, RETRY_DELAY},
    link::{Attempt, Link},
};

impl Cluster {
    /// Sends `ask` through the follower at `address`, which has redirected it to `leader`. `None` if
    /// it was not sent: the client may yet reach a leader itself, or the follower did not reach one.
    pub(super) async fn forward(
        &self,
        address: &str,
        link: &Link,
        leader: &Leader,
        ask: Ask,
        deadline: Instant,
    ) -> Option<Attempt> {
        if link.may_be_balanced() || self.can_reach(&leader.address, deadline).await {
            return None;
        }
        let time = tokio::select! {
            biased;
            time = link.ask(Ask::Forward(Box::new(Ask::Time)), deadline) => time,
            // A request to a leader that has lost power would stay unanswered after the election.
            () = await_change_of_leader(link, leader, deadline) => return None,
        };
        let has_responded = match &time {
            Attempt::Answered(Ok(_)) => true,
            // Such a leader cannot record the time. But it explains its refusal, and with a full
            // disk it accepts commands that free space.
            Attempt::Answered(Err(refused)) => refused.is_by_storage(),
            _ => false,
        };
        // A slow handshake with the leader may have finished meanwhile.
        if !has_responded || self.can_reach(&leader.address, Instant::now()).await {
            return None;
        }
        // A load balancer can choose one node twice, so the search for the leader goes on.
        self.redial(address);
        if ask == Ask::Time {
            return Some(time);
        }
        Some(link.ask(Ask::Forward(Box::new(ask)), deadline).await)
    }
}

/// Returns once the follower on `link` no longer redirects to `leader`.
async fn await_change_of_leader(link: &Link, leader: &Leader, deadline: Instant) {
    loop {
        sleep(RETRY_DELAY).await;
        match link.ask(Ask::Time, deadline).await {
            Attempt::Answered(Err(Refused::NotLeader { leader: Some(hint) }))
                if hint == *leader => {}
            _ => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{
        sync::{Arc, OnceLock},
        time::Duration,
    };

    use skiff_replica::transport::{
        Answer, Body, Connection, Envelope, Hello, Inbox, NotSent, Signal, Transport,
        TransportError,
    };

    use super::*;
    use crate::client::retry::{Policy, Route};

    /// The address `leader` never connects. Of the followers, only `new` forwards.
    struct Network;

    struct Member {
        address: String,
        inbox: OnceLock<Inbox>,
    }

    impl Transport for Network {
        fn connect(&self, address: &str) -> Result<Arc<dyn Connection>, TransportError> {
            Ok(Arc::new(Member { address: address.to_owned(), inbox: OnceLock::new() }))
        }
    }

    impl Connection for Member {
        fn send(&self, sent: Envelope) -> Result<(), NotSent> {
            let body = match sent.body {
                Body::Hello(hello) => {
                    let address = self.address.clone();
                    let feature_level = skiff_replica::FEATURE_LEVEL;
                    Body::Hello(Box::new(Hello { address, feature_level, ..*hello }))
                }
                Body::Request(request) => {
                    let leader = Leader { name: "a".to_owned(), address: "leader".to_owned() };
                    let result = match request.ask {
                        Ask::Forward(_) if self.address == "able" => Ok("done".into()),
                        _ => Err(Refused::NotLeader { leader: Some(leader) }.into()),
                    };
                    Body::Answer(Box::new(Answer { id: request.id, result }))
                }
                _ => return Ok(()),
            };
            self.inbox.get().unwrap().tell(Signal::Received(Envelope { body, ..sent }));
            Ok(())
        }

        fn listen(&self, to: Inbox) {
            if self.address != "leader" {
                self.inbox.get_or_init(|| to).tell(Signal::Up);
            }
        }

        fn close(&self) {}
    }

    #[tokio::test(start_paused = true)]
    async fn a_write_moves_on_to_a_follower_that_can_forward() {
        for list in ["cut,able", "cut,other,able", "leader,cut,able", "cut,able,leader"] {
            let addresses = list.split(',').map(str::to_owned).collect();
            let cluster = Cluster::new(Arc::new(Network), "c".to_owned(), addresses).unwrap();
            let deadline = Instant::now() + Duration::from_secs(3);
            let ask = Ask::Command("write".into());
            let (_, attempt) =
                cluster.retry(&ask, Route::LEADER, Policy::IfNotApplied, deadline).await;
            assert_eq!(attempt.into_result().expect(list), "done");
        }
    }
}
