//! Members at new addresses that the log does not know yet.
//!
//! One that has moved dials the others, and the leader records where it is. But two that have both moved dial each
//! other where they were; and if one of them leads, or no majority is without them, the log never tells them better.
//! So whoever is connected to such a member says in its hello where that is. It is only an address to try: who answers
//! there is judged like anybody.

use skiff_storage::InstanceId;
use skiff_transport::{Moved, Standing};

use super::Replica;
use crate::{links::Peer, types::LinkId};

/// The leader has so many longest election timeouts to record a new address, before it is passed on.
const PATIENCE: u64 = 4;
/// So many addresses of so many bytes are passed on at most: what others say must not make a hello too large.
const MOVED_MAX: usize = 64;
const ADDRESS_MAX: usize = 1024;

impl Replica {
    /// The members that have been connected for a while, and are not where the log says. Without a leader all of
    /// them: the logs of the others may say anything.
    pub(super) fn moved(&self) -> Vec<Moved> {
        let Some(raft) = self.raft() else { return Vec::new() };
        let patience = PATIENCE * self.settings.core.max_election_timeout;
        let moved = |(link, Peer { node, hello, .. }): (_, &Peer)| {
            let known = raft.leader().and_then(|_| raft.membership().nodes.get(node));
            let is_news = known.is_none_or(|known| known.address != hello.address)
                && (1..=ADDRESS_MAX).contains(&hello.address.len())
                && self.now.since(self.links.get(link)?.since) >= patience;
            is_news.then(|| Moved { node: *node, address: hello.address.clone() })
        };
        self.fellows().filter_map(moved).take(MOVED_MAX).collect()
    }

    /// Dials the members that are not connected where others have met them.
    pub(super) fn seek_moved(&mut self) {
        for address in self.rumoured() {
            if self.links.dials().iter().all(|dial| dial.address != address) {
                // What was heard before must not pile up.
                self.leave_others();
                self.dial(&address, false);
            }
        }
    }

    /// Where members are, whatever the log says: by their own word if they are connected, else by that of others.
    pub(super) fn whereabouts(&self) -> impl Iterator<Item = String> {
        let connected = self.fellows().filter(|(_, peer)| self.is_member(peer.node));
        connected.map(|(_, peer)| peer.hello.address.clone()).chain(self.rumoured())
    }

    /// Where others say at the moment that members are which are not connected; one place for each from each.
    fn rumoured(&self) -> Vec<String> {
        let members = self.raft().into_iter().flat_map(|raft| raft.membership().nodes.keys());
        let absent =
            members.filter(|id| **id != self.identity.node && self.links.path(**id).is_none());
        let heard = absent.flat_map(|id| {
            self.fellows().filter_map(|(_, peer)| peer.hello.moved.iter().find(|it| it.node == *id))
        });
        heard.map(|moved| moved.address.clone()).collect()
    }

    /// Who is connected and says that it is a member of this instance; the log here may not know it yet.
    fn fellows(&self) -> impl Iterator<Item = (LinkId, &Peer)> {
        self.links.peers().filter(|(_, Peer { hello, .. })| {
            hello.standing == Standing::Member
                && hello.instance.map(InstanceId) == self.identity.instance
        })
    }
}
