//! Sends requests to nodes and looks up their answers.

use bytes::Bytes;
use skiff_replica::{Consistency, Encoded, LocalRequest, Token};

use super::{Answer, CallId, Happening, TIMEOUT, World};

impl World {
    pub(crate) fn command(&mut self, name: &str, by: i64) -> CallId {
        self.command_within(name, by, TIMEOUT)
    }

    pub(crate) fn command_within(&mut self, name: &str, by: i64, timeout: u64) -> CallId {
        let command = by.encode().expect("a number can be encoded");
        self.call(name, LocalRequest::Command(command), timeout)
    }

    /// Submits an ordered command.
    pub(crate) fn submit(&mut self, name: &str, command: Bytes) -> CallId {
        self.call(name, LocalRequest::OrderedCommand(command), TIMEOUT)
    }

    pub(crate) fn read(&mut self, name: &str, consistency: Consistency) -> CallId {
        self.call(name, LocalRequest::Read(consistency), TIMEOUT)
    }

    pub(crate) fn call(&mut self, name: &str, call: LocalRequest, timeout: u64) -> CallId {
        let deadline = self.now.after(timeout);
        let id = self.number_call(name, &call);
        let token = id.2;
        self.happen(name, 0, Happening::Request { token, call, deadline });
        id
    }

    pub(super) fn number_call(&mut self, name: &str, call: &LocalRequest) -> CallId {
        let node = self.node_mut(name);
        let running = node.running.as_mut().expect("the node runs");
        running.tokens += 1;
        let id = (name.to_owned(), node.run, Token(running.tokens));
        if !matches!(
            call,
            LocalRequest::Command(_)
                | LocalRequest::OrderedCommand(_)
                | LocalRequest::Session(_)
                | LocalRequest::Read(_)
        ) {
            self.orders.insert(id.clone());
        }
        id
    }

    /// Returns the answer to a request, if any. Panics if the request was answered more than once.
    pub(crate) fn answer(&self, call: &CallId) -> Option<Answer> {
        let answers = self.answers.get(call)?;
        assert_eq!(answers.len(), 1, "{call:?} was answered more than once: {answers:?}");
        answers.first().cloned()
    }
}
