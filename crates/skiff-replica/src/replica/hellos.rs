//! Sends the node's hellos. The `messages` module explains their purpose, and receives them.

use skiff_transport::{Body, Hello};

use super::{Replica, report};
use crate::{
    membership::shutdown::Shutdown,
    peers::repetition::{Announcement, needs_no_repetition},
    types::LinkId,
};

impl Replica {
    /// Runs once per `max_election_timeout`: does the periodic work, and sends a hello and a
    /// profile on every connection that needs them.
    pub(super) fn hello_interval(&mut self) {
        if let Some(member) = self.phase.member().filter(|_| self.cx.local.settings.sleep) {
            self.cx.peers.presume_members_alive(&member.raft, &self.cx.local);
        }
        self.periodic_work();
        if let Some(member) =
            self.phase.member().filter(|_| self.cx.local.settings.tracks_staleness())
        {
            member.refresh(self.cx.local.now);
        }
        self.wake_peers_if_leaderless();
        let mut links = self.cx.peers.restart_hello_interval(&self.cx.local);
        let announcement = self.omit_repetitions(&mut links);
        for link in links {
            self.send_hello(link);
            // During a shutdown, `send_hello` has sent the profile already.
            if self.shutdown.is_none() {
                self.send_profile(link);
            }
        }
        // This comes last, so that the periodic messages do not count as extra ones.
        self.cx.peers.set_announced(announcement);
    }

    /// In a group, removes the links whose peers need no hello now. Returns the announcement that
    /// those peers have once the remaining links are served.
    fn omit_repetitions(&self, links: &mut Vec<LinkId>) -> Option<Announcement> {
        let local = &self.cx.local;
        let raft = self.raft().filter(|_| local.settings.sleep)?;
        let may_omit = |link: &LinkId| needs_no_repetition(*link, raft, self.cx.links());
        // The hello is the same on all such links.
        let link = links.iter().copied().find(may_omit)?;
        let mut announcement = Announcement::new(
            self.hello_for(link),
            self.profile(),
            raft.leader_commit(),
            local.now,
        );
        if let Some(previous) = self.cx.peers.announced()
            && announcement.follow(previous, local)
        {
            links.retain(|link| !may_omit(link));
        }
        Some(announcement)
    }

    /// Sends an extra hello on every connection. It must not postpone the periodic work.
    pub(super) fn broadcast_hello(&mut self) {
        for link in self.cx.links().open().collect::<Vec<_>>() {
            self.send_hello(link);
        }
    }

    pub(super) fn send_hello(&mut self, link: LinkId) {
        // Without the cause, the peer would take the hello's `full` for a lack of space.
        if self.cx.space().is_blocked() {
            self.send_profile(link);
        }
        self.cx.peers.repeat_announcement();
        self.cx.send(link, Body::Hello(Box::new(self.hello_for(link))));
        // A node that shuts down withdraws its priority at once.
        if self.shutdown.is_some() {
            self.send_profile(link);
        }
    }

    fn hello_for(&self, link: LinkId) -> Hello {
        let is_leaving = self.shutdown.is_some_and(Shutdown::is_announced);
        report::hello(link, is_leaving, &self.phase, &self.bootstrap, &self.cx)
    }
}
