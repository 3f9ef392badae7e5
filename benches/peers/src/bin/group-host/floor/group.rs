//! One raft-rs replica, with its state machine and its waiting callers.

use std::{collections::VecDeque, mem};

use anyhow::Result;
use bytes::Bytes;
use protobuf::CodedOutputStream;
use raft::{
    Config, INVALID_ID, NO_LIMIT, RawNode, Ready, StateRole,
    eraftpb::{Entry, Message, MessageType},
};
use tokio::sync::oneshot;

use crate::{
    frame::Record,
    journal::Journal,
    network::Network,
    payload::{self, Tally},
    raft_log::Log,
};

struct Protobuf<'a, M>(&'a M);

impl<M: protobuf::Message> Record for Protobuf<'_, M> {
    fn append_to(&self, bytes: &mut Vec<u8>) -> Result<()> {
        let start = bytes.len();
        bytes.resize(start + self.0.compute_size() as usize, 0);
        let mut output = CodedOutputStream::bytes(&mut bytes[start..]);
        Ok(self.0.write_to_with_cached_sizes(&mut output)?)
    }
}

pub(super) struct Status {
    pub(super) has_leader: bool,
    pub(super) term: u64,
    pub(super) tally: Tally,
}

pub(super) struct Group {
    number: usize,
    raw: RawNode<Log>,
    /// The commands that the next round proposes in one message.
    proposals: Vec<Entry>,
    /// In log order. That suffices because the leader never changes; callers check the response.
    waiting: VecDeque<oneshot::Sender<u64>>,
    /// The work that waits for this round's sync.
    unsynced: Option<Ready>,
    tally: Tally,
}

impl Group {
    pub(super) fn new(number: usize, host: usize, is_candidate: bool) -> Result<Self> {
        let config = Config {
            max_size_per_msg: NO_LIMIT,
            skip_bcast_commit: true,
            ..Config::new(host as u64 + 1)
        };
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let mut raw = RawNode::new(&config, Log::default(), &logger)?;
        if is_candidate {
            raw.campaign()?;
        }
        Ok(Self {
            number,
            raw,
            proposals: Vec::new(),
            waiting: VecDeque::new(),
            unsynced: None,
            tally: Tally::default(),
        })
    }

    pub(super) fn status(&self) -> Status {
        let raft = &self.raw.raft;
        Status { has_leader: raft.leader_id != INVALID_ID, term: raft.term, tally: self.tally }
    }

    pub(super) fn enqueue(&mut self, data: Bytes, reply: oneshot::Sender<u64>) {
        self.proposals.push(Entry { data, ..Entry::default() });
        self.waiting.push_back(reply);
    }

    pub(super) fn step(&mut self, message: Message) -> Result<()> {
        Ok(self.raw.step(message)?)
    }

    /// Does nothing on a follower.
    pub(super) fn send_heartbeat(&mut self) {
        self.raw.ping();
    }

    /// Queues the writes, and the messages that need not wait for them.
    pub(super) fn before_sync(
        &mut self,
        network: &mut Network,
        journal: &mut Journal,
    ) -> Result<()> {
        if !self.proposals.is_empty() {
            self.raw.raft.step(Message {
                msg_type: MessageType::MsgPropose,
                from: self.raw.raft.id,
                entries: mem::take(&mut self.proposals).into(),
                ..Message::default()
            })?;
        }
        if !self.raw.has_ready() {
            return Ok(());
        }
        let mut ready = self.raw.ready();
        self.send(network, &ready.take_messages())?;
        self.apply(&ready.take_committed_entries());
        for entry in ready.entries() {
            journal.append(self.number, &Protobuf(entry))?;
        }
        // A new commit index alone need not be durable.
        if let Some(state) = ready.hs().filter(|_| ready.must_sync()) {
            journal.append(self.number, &Protobuf(state))?;
        }
        self.raw.mut_store().append(ready.take_entries());
        self.unsynced = Some(ready);
        Ok(())
    }

    /// Queues the votes and acknowledgements, and applies what the sync has committed.
    pub(super) fn after_sync(&mut self, network: &mut Network) -> Result<()> {
        let Some(mut ready) = self.unsynced.take() else { return Ok(()) };
        self.send(network, &ready.take_persisted_messages())?;
        let light = self.raw.advance(ready);
        self.send(network, light.messages())?;
        self.apply(light.committed_entries());
        self.raw.advance_apply();
        self.compact();
        Ok(())
    }

    fn send(&self, network: &mut Network, messages: &[Message]) -> Result<()> {
        for message in messages {
            network.enqueue(message.to as usize - 1, self.number, &Protobuf(message))?;
        }
        Ok(())
    }

    fn apply(&mut self, entries: &[Entry]) {
        for entry in entries.iter().filter(|entry| !entry.data.is_empty()) {
            let response = self.tally.apply(payload::checksum(&entry.data));
            if let Some(reply) = self.waiting.pop_front() {
                _ = reply.send(response);
            }
        }
    }

    /// Removes applied entries that no follower needs.
    fn compact(&mut self) {
        let raft = &self.raw.raft;
        let mut index = raft.raft_log.applied;
        if raft.state == StateRole::Leader {
            index = raft.prs().iter().fold(index, |low, (_, peer)| low.min(peer.matched));
        }
        self.raw.mut_store().compact(index);
    }
}
