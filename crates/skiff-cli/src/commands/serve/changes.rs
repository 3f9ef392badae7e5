//! Turns successive statuses of a node into lines that describe the changes.

use skiff::{NodeStanding, Role, Snapshots, Status};

/// The library names the other state machine's codec, but does not know the flag that selects it.
const ETCD_HINT: &str = "set --etcd on all nodes or on none";

/// The state that was last reported.
#[derive(Debug, Default)]
pub(crate) struct ChangeTracker {
    member: bool,
    leader: Option<(Option<String>, u64)>,
    waiting_for: Vec<String>,
    connected: Vec<String>,
}

impl ChangeTracker {
    /// Returns one line per change since the previous call.
    pub(crate) fn update(&mut self, status: &Status) -> Vec<String> {
        let mut lines = Vec::new();
        self.diff_membership(status, &mut lines);
        self.diff_waiting(status, &mut lines);
        self.diff_connections(status, &mut lines);
        self.diff_leader(status, &mut lines);
        lines
    }

    fn diff_membership(&mut self, status: &Status, lines: &mut Vec<String>) {
        // A member that has just started reports no voters yet.
        let member = status.standing() == NodeStanding::Member && status.voters > 0;
        if member && !self.member {
            let instance = status.instance.as_deref().unwrap_or_default();
            let short = instance.get(..8).unwrap_or(instance);
            let voters = status.voters;
            lines.push(format!("member of a cluster of {voters}, instance {short}"));
        }
        self.member = member;
    }

    fn diff_waiting(&mut self, status: &Status, lines: &mut Vec<String>) {
        if status.waiting_for != self.waiting_for {
            let new = status.waiting_for.iter().filter(|reason| !self.waiting_for.contains(reason));
            lines.extend(new.map(|reason| describe_waiting(reason)));
            self.waiting_for.clone_from(&status.waiting_for);
        }
    }

    fn diff_connections(&mut self, status: &Status, lines: &mut Vec<String>) {
        let connected = status.peers.iter().filter(|peer| peer.connected);
        let connected: Vec<String> = connected
            .map(|peer| match &peer.id {
                Some(id) => format!("`{id}` at {}", peer.address),
                None => peer.address.clone(),
            })
            .collect();
        let removed = self.connected.iter().filter(|peer| !connected.contains(peer));
        lines.extend(removed.map(|peer| format!("disconnected: {peer}")));
        let added = connected.iter().filter(|peer| !self.connected.contains(peer));
        lines.extend(added.map(|peer| format!("connected: {peer}")));
        self.connected = connected;
    }

    fn diff_leader(&mut self, status: &Status, lines: &mut Vec<String>) {
        if status.standing() != NodeStanding::Member {
            return;
        }
        let leader = (status.leader.clone(), status.term);
        let known_before = self.leader.as_ref().is_some_and(|(leader, _)| leader.is_some());
        match &leader.0 {
            _ if self.leader.as_ref() == Some(&leader) => {}
            Some(_) if status.role() == Role::Leader => {
                lines.push(format!("leads in term {}", status.term));
            }
            Some(name) => lines.push(format!(
                "follows `{name}` at {} in term {}",
                status.leader_address.as_deref().unwrap_or("an unknown address"),
                status.term
            )),
            // Every election attempt has a new term; report only the loss of the leader.
            None if known_before || self.leader.is_none() => {
                lines.push("no known leader".to_owned());
            }
            None => {}
        }
        self.leader = Some(leader);
    }
}

/// The line for one item of `Status::waiting_for`.
fn describe_waiting(reason: &str) -> String {
    // The status holds only text. The library may reword a mismatch of codecs as long as it names
    // both, which a test checks with real nodes.
    if reason.contains(skiff_etcd::Store::CODEC) {
        format!("waiting: {reason}; {ETCD_HINT}")
    } else {
        format!("waiting: {reason}")
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use skiff::{Node, transport::MemoryNetwork};
    use skiff_kv::Kv;

    use super::*;

    /// The default status with these JSON fields replaced.
    fn status(changes: &serde_json::Value) -> Status {
        let mut value = serde_json::to_value(Status::default()).unwrap();
        for (name, changed) in changes.as_object().unwrap() {
            value[name] = changed.clone();
        }
        serde_json::from_value(value).unwrap()
    }

    /// Starts two nodes of a new cluster, and waits until the second one reports the hint. The
    /// first node has the lower name, so it bootstraps the cluster and sends its state.
    async fn expect_etcd_hint(first: impl Snapshots, second: impl Snapshots) {
        const NAMES: [&str; 2] = ["a", "b"];
        let network = MemoryNetwork::new();
        let builder = Node::builder().state_machine(first).id("a");
        let first = builder.transport(network.transport()).peers(NAMES).start().await.unwrap();
        let builder = Node::builder().state_machine(second).id("b");
        let second = builder.transport(network.transport()).peers(NAMES).start().await.unwrap();

        let mut tracker = ChangeTracker::default();
        let mut lines = Vec::new();
        let mut watch = second.watch();
        let hinted = watch.wait_for(|status| {
            lines.extend(tracker.update(status));
            lines.iter().any(|line| line.ends_with(ETCD_HINT))
        });
        let hinted = tokio::time::timeout(Duration::from_secs(30), hinted).await;
        assert!(matches!(hinted, Ok(Some(_))), "{lines:?}");
        second.stop().await.unwrap();
        first.stop().await.unwrap();
    }

    #[tokio::test]
    async fn a_node_that_differs_in_the_etcd_flag_gets_a_hint() {
        expect_etcd_hint(Kv::new(), skiff_etcd::Store::new()).await;
        expect_etcd_hint(skiff_etcd::Store::new(), Kv::new()).await;
    }

    #[test]
    fn each_status_change_is_reported_once() {
        let mut tracker = ChangeTracker::default();
        let waiting = serde_json::json!({
            "standing": "fresh", "waiting_for": ["no response from 127.0.0.1:2"],
        });
        assert_eq!(tracker.update(&status(&waiting)), ["waiting: no response from 127.0.0.1:2"]);
        assert!(tracker.update(&status(&waiting)).is_empty());
        let peer = |connected| {
            serde_json::json!([{
                "id": "b", "address": "127.0.0.1:2", "connected": connected, "voter": true,
                "matched": null, "trails_by": null,
            }])
        };
        let formed = serde_json::json!({
            "standing": "member", "instance": "0123456789abcdef", "voters": 3, "term": 1,
            "peers": peer(true),
        });
        assert_eq!(
            tracker.update(&status(&formed)),
            [
                "member of a cluster of 3, instance 01234567",
                "connected: `b` at 127.0.0.1:2",
                "no known leader"
            ]
        );
        let follows = serde_json::json!({
            "standing": "member", "term": 2, "state": "follower", "leader": "b",
            "leader_address": "127.0.0.1:2", "peers": peer(true),
        });
        assert_eq!(tracker.update(&status(&follows)), ["follows `b` at 127.0.0.1:2 in term 2"]);
        let alone =
            |term| serde_json::json!({ "standing": "member", "term": term, "peers": peer(false) });
        assert_eq!(
            tracker.update(&status(&alone(2))),
            ["disconnected: `b` at 127.0.0.1:2", "no known leader"]
        );
        assert!(tracker.update(&status(&alone(3))).is_empty(), "a new term alone is not reported");
        let leads = serde_json::json!({
            "standing": "member", "term": 3, "state": "leader", "leader": "a", "peers": peer(false),
        });
        assert_eq!(tracker.update(&status(&leads)), ["leads in term 3"]);
    }
}
