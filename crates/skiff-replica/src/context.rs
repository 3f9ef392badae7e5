//! Bundles the lower components for the upper ones.

mod drain;

use std::collections::BTreeMap;

use bytes::Bytes;
use skiff_core::{NodeId, Token};
use skiff_transport::Body;

use self::drain::Drain;
use crate::{
    error::Refused,
    local::Local,
    log_io::{LogIo, Space},
    peers::{Links, Peers},
    requests::{Operation, Reply, Requests},
    types::LinkId,
};

/// The components through which the others emit jobs, send messages and answer requests.
#[derive(Debug)]
pub(crate) struct Context {
    pub(crate) local: Local,
    pub(crate) peers: Peers,
    pub(crate) log: LogIo,
    pub(crate) requests: Requests,
    pub(crate) drain: Drain,
    /// The learner that each of these learners was added to replace. The log has no such record.
    pub(crate) learner_successors: BTreeMap<NodeId, NodeId>,
}

impl Context {
    pub(crate) fn new(local: Local, log: LogIo) -> Self {
        Self {
            peers: Peers::new(&local),
            local,
            log,
            requests: Requests::default(),
            drain: Drain::default(),
            learner_successors: BTreeMap::new(),
        }
    }

    pub(crate) const fn links(&self) -> &Links {
        self.peers.links()
    }

    pub(crate) const fn space(&self) -> &Space {
        self.log.space()
    }

    pub(crate) fn send(&mut self, link: LinkId, body: Body) {
        self.peers.send(link, body, &mut self.local);
    }

    pub(crate) fn respond(&mut self, token: Token, response: Bytes) {
        let reply = self.requests.respond(token, response);
        self.deliver(reply);
    }

    pub(crate) fn refuse(&mut self, token: Token, reason: Refused) {
        let reply = self.requests.refuse(token, reason);
        self.deliver(reply);
    }

    /// Refuses a request because the node stops serving, with what is known of its effect.
    pub(crate) fn refuse_stopped(&mut self, token: Token) {
        let (outcome, position) = self.requests.outcome(token, &self.local);
        self.refuse(token, Refused::Stopped { outcome, position });
    }

    /// Defers a request until there is a leader, or refuses it if too many are deferred.
    pub(crate) fn defer(&mut self, token: Token, operation: Operation) {
        if let Err(reason) = self.requests.defer(token, operation, &self.local) {
            self.refuse(token, reason);
        }
    }

    /// Asks the leader tasks to end for a planned change of leader, and returns whether that change
    /// must still wait for them.
    pub(crate) fn awaits_leader_tasks(&mut self, request: Option<Token>) -> bool {
        let deadline = request.and_then(|token| self.requests.deadline_of(token));
        self.drain.delays(deadline, &self.local)
    }

    fn deliver(&mut self, reply: Option<Reply>) {
        match reply {
            Some(Reply::Local(job)) => self.local.push(job),
            Some(Reply::Remote(link, answer)) if self.links().peer(link).is_some() => {
                self.send(link, Body::Answer(Box::new(answer)));
            }
            Some(Reply::Remote(..)) | None => {}
        }
    }
}
