//! A node of the 2014 protocol. It runs on JavaScript's thread, and exchanges inputs and jobs as
//! JSON text, which crosses the boundary ten times faster than objects.

mod history;
mod job;

use std::time::Instant as Clock;

use napi::bindgen_prelude::{Error, Result};
use napi_derive::napi;
use skiff_core::Instant;
use skiff_original::{Answer, Entry, Input, Log, Node, Question, Saved, Settings};

use self::history::History;

/// The options of an [`Original`] node. Durations are in milliseconds.
#[napi(object)]
#[derive(Debug)]
pub struct OriginalOptions {
    /// The node's ID.
    pub id: String,
    /// The interval between a leader's heartbeats.
    pub heartbeat_interval: f64,
    /// The minimum election timeout.
    pub min_election_timeout: f64,
    /// The maximum election timeout.
    pub max_election_timeout: f64,
    /// The maximum number of outstanding calls per connection.
    pub calls_at_once: u32,
    /// Whether the node has a transport.
    pub may_have_peers: bool,
    /// The seed for randomised timeouts.
    pub seed: f64,
    /// Whether to keep committed commands for feeds, with their log times.
    pub keeps_history: bool,
}

/// A node that uses the 2014 protocol. Each input method returns the resulting jobs as JSON, or
/// `None` if there are none.
#[napi]
#[derive(Debug)]
pub struct Original {
    node: Option<Node>,
    settings: Settings,
    /// As it was saved, until the node begins with it.
    log: Log,
    origin: Clock,
    history: Option<History>,
}

#[napi]
impl Original {
    /// Creates a node. Load its saved state with `recover` and `start`.
    #[napi(constructor)]
    #[must_use]
    pub fn new(options: OriginalOptions) -> Self {
        let settings = Settings {
            id: options.id,
            heartbeat_interval: nanos(options.heartbeat_interval),
            min_election_timeout: nanos(options.min_election_timeout),
            max_election_timeout: nanos(options.max_election_timeout),
            calls_at_once: options.calls_at_once.try_into().unwrap_or(usize::MAX),
            may_have_peers: options.may_have_peers,
            seed: options.seed.to_bits(),
        };
        let history = options.keeps_history.then(History::default);
        Self { node: None, settings, log: Log::default(), origin: Clock::now(), history }
    }

    /// Loads the next chunk of the saved log from a JSON array.
    ///
    /// # Errors
    ///
    /// Fails if `entries` is not an array of entries.
    #[napi]
    pub fn recover(&mut self, entries: String) -> Result<()> {
        let entries: Vec<Entry> = serde_json::from_str(&entries)
            .map_err(|error| Error::from_reason(format!("invalid saved log: {error}")))?;
        self.log.extend(entries);
        Ok(())
    }

    /// Starts the node with its saved term, vote and applied index.
    ///
    /// # Errors
    ///
    /// Fails if the saved state is inconsistent.
    #[napi]
    pub fn start(
        &mut self,
        term: f64,
        voted_for: Option<String>,
        applied: f64,
    ) -> Result<Option<String>> {
        let log = std::mem::take(&mut self.log);
        let saved = Saved { term: whole(term), voted_for, log, applied: whole(applied) };
        let node = Node::new(self.now(), self.settings.clone(), saved)
            .map_err(|error| Error::from_reason(error.to_string()))?;
        self.node = Some(node);
        Ok(self.jobs())
    }

    /// Adds a peer.
    #[napi]
    pub fn joined(&mut self, name: String) -> Option<String> {
        self.step(Input::Joined { name })
    }

    /// Proposes a JSON-encoded command.
    #[napi]
    pub fn command(&mut self, token: f64, command: String) -> Option<String> {
        self.step(Input::Command { token: whole(token), command: command.into() })
    }

    /// Reports that the caller stopped waiting for a command.
    #[napi]
    pub fn cancelled(&mut self, token: f64) -> Option<String> {
        self.step(Input::Cancelled { token: whole(token) })
    }

    /// Delivers a peer's call, with JSON arguments.
    ///
    /// # Errors
    ///
    /// Fails if the call type is unknown or the arguments are invalid.
    #[napi]
    pub fn called(
        &mut self,
        peer: u32,
        call: f64,
        kind: String,
        arguments: String,
    ) -> Result<Option<String>> {
        let question = Question::read(&kind, &arguments)
            .map_err(|error| Error::from_reason(error.to_string()))?;
        let peer = peer.try_into().unwrap_or(usize::MAX);
        Ok(self.step(Input::Called { peer, call: whole(call), question }))
    }

    /// Delivers a peer's reply.
    #[napi]
    pub fn answered(
        &mut self,
        peer: u32,
        call: f64,
        term: Option<f64>,
        agrees: bool,
    ) -> Option<String> {
        let answer = Some(Answer { term: term.map(whole), agrees });
        let peer = peer.try_into().unwrap_or(usize::MAX);
        self.step(Input::Answered { peer, call: whole(call), answer })
    }

    /// Reports that an outgoing call failed.
    #[napi]
    pub fn failed(&mut self, peer: u32, call: f64) -> Option<String> {
        let peer = peer.try_into().unwrap_or(usize::MAX);
        self.step(Input::Answered { peer, call: whole(call), answer: None })
    }

    /// Reports that a save completed. `done` is `true` if it succeeded.
    #[napi]
    pub fn saved(&mut self, save: f64, done: bool) -> Option<String> {
        self.step(Input::Saved { save: whole(save), done })
    }

    /// Reports that all entries up to `index` are applied.
    #[napi]
    pub fn applied(&mut self, index: f64) -> Option<String> {
        self.step(Input::Applied { index: whole(index) })
    }

    /// Reports that the delay returned by `wait` has elapsed.
    #[napi]
    pub fn timeout(&mut self) -> Option<String> {
        self.step(Input::Timeout)
    }

    /// Returns the milliseconds until `timeout` is due, or a negative number if no timer is set.
    #[napi]
    #[must_use]
    pub fn wait(&self) -> f64 {
        let deadline = self.node.as_ref().and_then(Node::deadline);
        #[expect(clippy::cast_precision_loss, reason = "a span of some milliseconds")]
        deadline.map_or(-1.0, |at| at.since(self.now()) as f64 / 1e6)
    }

    /// Returns the current term.
    #[napi]
    #[must_use]
    pub fn term(&self) -> f64 {
        #[expect(clippy::cast_precision_loss, reason = "JavaScript has no other number")]
        self.node.as_ref().map_or(0.0, |node| node.raft().term().0 as f64)
    }

    /// Returns the leader's ID, if known.
    #[napi]
    #[must_use]
    pub fn leader(&self) -> Option<String> {
        self.node.as_ref()?.leader().map(ToOwned::to_owned)
    }

    /// Returns whether a new leader needs a command to commit the entries of earlier terms.
    #[napi]
    #[must_use]
    pub fn needs_noop(&self) -> bool {
        self.node.as_ref().is_some_and(Node::needs_noop)
    }

    /// Returns the current log time of a node that keeps its history, in whole milliseconds.
    #[napi]
    #[must_use]
    pub fn time(&self) -> i64 {
        self.origin.elapsed().as_millis().try_into().unwrap_or(i64::MAX)
    }

    /// Returns the log time of a committed entry, if the node keeps its history.
    #[napi]
    #[must_use]
    pub fn time_at(&self, index: f64) -> Option<i64> {
        self.history.as_ref()?.time_at(whole(index))
    }

    /// Returns committed entries from `from` to at most `through` as a JSON array.
    #[napi]
    #[must_use]
    pub fn history(&self, from: f64, through: f64) -> Option<String> {
        Some(self.history.as_ref()?.read(whole(from), whole(through)))
    }

    fn now(&self) -> Instant {
        Instant(u64::try_from(self.origin.elapsed().as_nanos()).unwrap_or(u64::MAX))
    }

    fn step(&mut self, input: Input) -> Option<String> {
        let now = self.now();
        self.node.as_mut()?.step(now, input);
        self.jobs()
    }

    fn jobs(&mut self) -> Option<String> {
        let time = self.time();
        let node = self.node.as_mut()?;
        job::write(std::iter::from_fn(|| node.poll()).inspect(|output| {
            if let Some(history) = &mut self.history {
                history.record(output, time);
            }
        }))
    }
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "it saturates, and JavaScript has no other number"
)]
const fn whole(number: f64) -> u64 {
    number as u64
}

const fn nanos(milliseconds: f64) -> u64 {
    whole(milliseconds * 1e6)
}
