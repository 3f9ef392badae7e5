//! Sends requests to nodes and looks up their answers.

use bytes::Bytes;
use skiff_replica::{Call, Consistency, Encoded, Input, Token};

use super::{Answer, CallId, Happening, TIMEOUT, World};

impl World {
    pub(crate) fn command(&mut self, name: &str, by: i64) -> CallId {
        self.command_within(name, by, TIMEOUT)
    }

    pub(crate) fn command_within(&mut self, name: &str, by: i64, timeout: u64) -> CallId {
        let command = by.encode().expect("a number can be encoded");
        self.call(name, Call::Command(command), timeout)
    }

    /// Submits an ordered command.
    pub(crate) fn submit(&mut self, name: &str, command: Bytes) -> CallId {
        let id = self.number_call(name, &Call::Command(command.clone()));
        let token = id.2;
        let deadline = self.now.after(TIMEOUT);
        self.happen(name, 0, Happening::Submit { token, command, deadline });
        id
    }

    pub(crate) fn ask(&mut self, name: &str, ask: skiff_transport::Ask) -> CallId {
        // Its response is not decoded, like that of any request other than a command.
        let id = self.number_call(name, &Call::Time);
        let token = id.2;
        let deadline = self.now.after(TIMEOUT);
        self.happen(name, 0, Happening::Ask { token, ask, deadline });
        id
    }

    pub(crate) fn read(&mut self, name: &str, consistency: Consistency) -> CallId {
        self.call(name, Call::Read(consistency), TIMEOUT)
    }

    pub(crate) fn call(&mut self, name: &str, call: Call, timeout: u64) -> CallId {
        let deadline = self.now.after(timeout);
        let id = self.number_call(name, &call);
        let token = id.2;
        self.happen(name, 0, Happening::Input(Input::Call { token, call, deadline }));
        id
    }

    pub(super) fn number_call(&mut self, name: &str, call: &Call) -> CallId {
        let node = self.node_mut(name);
        let running = node.running.as_mut().expect("the node runs");
        running.tokens += 1;
        let id = (name.to_owned(), node.run, Token(running.tokens));
        if !matches!(call, Call::Command(_) | Call::Session(_) | Call::Read(_)) {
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
