//! Refuses the requests of clients while the node [serves only members](MembersOnly).
//!
//! Each chunk of a backup is a request of its own. A download that began before a login became
//! required therefore gets no data that was written afterwards.

use super::Replica;
use crate::{error::Refused, peers::Peer, policy::MembersOnly, requests::Operation, types::LinkId};

const DENIED: &str = "permission denied: the cluster's clients need credentials, which this port \
    cannot check, so it serves only the status. Use the etcd port, as in `etcdctl snapshot save`, \
    `member add` or `member remove`, or give the peers certificates that only members and \
    administrators have";

impl Replica {
    /// The refusal of a request that has arrived on `link`, unless its sender may make it.
    pub(super) fn refusal_for_client(
        &self,
        link: LinkId,
        operation: &Operation,
    ) -> Option<Refused> {
        let local = &self.cx.local;
        let is_member = || self.cx.links().peer(link).is_some_and(Peer::is_member);
        if matches!(operation, Operation::LeaderCall(_)) && !is_member() {
            let message = "permission denied: only members may call the leader's application";
            return Some(Refused::denied(message.to_owned()));
        }
        if local.members_only == MembersOnly::Never
            || matches!(operation, Operation::Status)
            || is_member()
        {
            return None;
        }
        if local.serves_only_members() {
            return Some(Refused::denied(DENIED.to_owned()));
        }
        // The rest of the log may require a login. Until that is known, a client neither changes
        // anything nor gets data. It repeats its request after this refusal.
        let must_wait = match operation {
            Operation::Backup(read) => read.position.is_some(),
            Operation::Command(_)
            | Operation::Change(_)
            | Operation::Transfer(_)
            | Operation::Snapshot => true,
            _ => false,
        };
        (must_wait && self.is_replaying()).then_some(Refused::NotLeader { leader: None })
    }
}
