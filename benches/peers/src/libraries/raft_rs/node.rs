//! The event loop of one raft-rs node.

use std::{collections::VecDeque, mem};

use anyhow::{Result, ensure};
use bytes::Bytes;
use raft::{
    Config, NO_LIMIT, RawNode, StateRole,
    eraftpb::{Entry, Message, MessageType},
};
use tokio::sync::{mpsc::UnboundedReceiver, oneshot};

use super::{Inbox, Settings, log::Log, send};
use crate::payload::{self, Deposit, Encoding, Tally};

/// The maximum number of inputs per `Ready`.
const BATCH: usize = 4096;

pub(super) enum Input {
    Propose(Bytes, oneshot::Sender<u64>),
    /// Boxed, because a message is several times larger than a proposal.
    Message(Box<Message>),
    Tick,
    IsLeader(oneshot::Sender<bool>),
    Tally(oneshot::Sender<Tally>),
}

pub(super) struct Node {
    raw: RawNode<Log>,
    settings: Settings,
    encoding: Encoding,
    inboxes: Vec<Inbox>,
    proposals: Vec<Entry>,
    /// In log order. That suffices because the leader never changes; callers check the response.
    waiting: VecDeque<oneshot::Sender<u64>>,
    tally: Tally,
}

impl Node {
    pub(super) fn new(
        id: u64,
        settings: Settings,
        encoding: Encoding,
        inboxes: Vec<Inbox>,
    ) -> Result<Self> {
        let config = Config {
            heartbeat_tick: 1,
            election_tick: 100,
            max_size_per_msg: NO_LIMIT,
            max_inflight_msgs: settings.max_inflight,
            batch_append: settings.batch_append,
            skip_bcast_commit: settings.skip_bcast_commit,
            ..Config::new(id)
        };
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let mut raw = RawNode::new(&config, Log::default(), &logger)?;
        if id == 1 {
            raw.campaign()?;
        }
        let (proposals, waiting, tally) = Default::default();
        Ok(Self { raw, settings, encoding, inboxes, proposals, waiting, tally })
    }

    pub(super) async fn run(mut self, mut inbox: UnboundedReceiver<Input>) -> Result<()> {
        let mut inputs = Vec::new();
        while inbox.recv_many(&mut inputs, BATCH).await > 0 {
            for input in inputs.drain(..) {
                self.handle(input)?;
            }
            self.propose()?;
            while self.raw.has_ready() {
                self.process_ready()?;
            }
            self.compact();
        }
        Ok(())
    }

    fn handle(&mut self, input: Input) -> Result<()> {
        match input {
            Input::Propose(data, reply) => {
                self.proposals.push(Entry { data, ..Entry::default() });
                self.waiting.push_back(reply);
                if !self.settings.batch_proposals {
                    self.propose()?;
                }
            }
            Input::Message(message) => self.raw.step(*message)?,
            Input::Tick => _ = self.raw.tick(),
            Input::IsLeader(reply) => _ = reply.send(self.is_leader()),
            Input::Tally(reply) => _ = reply.send(self.tally),
        }
        Ok(())
    }

    fn is_leader(&self) -> bool {
        self.raw.raft.state == StateRole::Leader
    }

    /// Like `RawNode::propose`, for any number of entries.
    fn propose(&mut self) -> Result<()> {
        if self.proposals.is_empty() {
            return Ok(());
        }
        ensure!(self.is_leader(), "leadership was lost");
        Ok(self.raw.raft.step(Message {
            msg_type: MessageType::MsgPropose,
            from: self.raw.raft.id,
            entries: mem::take(&mut self.proposals).into(),
            ..Message::default()
        })?)
    }

    fn process_ready(&mut self) -> Result<()> {
        let mut ready = self.raw.ready();
        self.send(ready.take_messages())?;
        self.apply(ready.take_committed_entries())?;
        self.raw.mut_store().append(ready.take_entries());
        self.send(ready.take_persisted_messages())?;
        let mut light = self.raw.advance(ready);
        self.send(light.take_messages())?;
        self.apply(light.take_committed_entries())?;
        self.raw.advance_apply();
        Ok(())
    }

    fn send(&self, messages: Vec<Message>) -> Result<()> {
        messages.into_iter().try_for_each(|message| {
            send(&self.inboxes[message.to as usize - 1], Input::Message(Box::new(message)))
        })
    }

    fn apply(&mut self, entries: Vec<Entry>) -> Result<()> {
        for entry in entries.into_iter().filter(|entry| !entry.data.is_empty()) {
            let response = self.tally.apply(match self.encoding {
                Encoding::Raw => payload::checksum(&entry.data),
                Encoding::Serde => rmp_serde::from_slice::<Deposit>(&entry.data)?.checksum(),
            });
            if let Some(reply) = self.waiting.pop_front() {
                _ = reply.send(response);
            }
        }
        Ok(())
    }

    /// Removes applied entries that no follower needs.
    fn compact(&mut self) {
        let mut index = self.raw.raft.raft_log.applied;
        if self.is_leader() {
            index = self.raw.raft.prs().iter().fold(index, |low, (_, peer)| low.min(peer.matched));
        }
        self.raw.mut_store().compact(index);
    }
}
