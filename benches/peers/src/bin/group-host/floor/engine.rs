//! The loop that steps all groups of a host.

use std::sync::mpsc::Receiver;

use anyhow::Result;
use bytes::Bytes;
use protobuf::Message as _;
use raft::eraftpb::Message;
use tokio::sync::oneshot;

use super::group::{Group, Status};
use crate::{frame, journal::Journal, network::Network};

pub(super) enum Input {
    Propose { group: usize, command: Bytes, reply: oneshot::Sender<u64> },
    Frame(Vec<u8>),
    Status(oneshot::Sender<Vec<Status>>),
}

pub(super) struct Engine {
    groups: Vec<Group>,
    /// The group of each input since the last round.
    active: Vec<usize>,
    network: Network,
    journal: Journal,
}

impl Engine {
    pub(super) fn new(groups: Vec<Group>, network: Network, journal: Journal) -> Self {
        // The first round sends the candidates' requests for votes.
        let active = (0..groups.len()).collect();
        Self { groups, active, network, journal }
    }

    pub(super) fn run(mut self, inbox: &Receiver<Input>) -> Result<()> {
        loop {
            self.round()?;
            let Ok(first) = inbox.recv() else { return Ok(()) };
            self.handle(first)?;
            for input in inbox.try_iter() {
                self.handle(input)?;
            }
        }
    }

    fn handle(&mut self, input: Input) -> Result<()> {
        match input {
            Input::Propose { group, command, reply } => {
                self.groups[group].enqueue(command, reply);
                self.active.push(group);
            }
            Input::Frame(records) => {
                let mut rest = &records[..];
                while !rest.is_empty() {
                    let (group, message) = frame::take_record(&mut rest)?;
                    self.groups[group].step(Message::parse_from_bytes(message)?)?;
                    self.active.push(group);
                }
            }
            Input::Status(reply) => {
                // Followers learn of the last commit only from a further message. Without one, the
                // replicas would never agree.
                self.groups.iter_mut().for_each(Group::send_heartbeat);
                self.active.extend(0..self.groups.len());
                _ = reply.send(self.groups.iter().map(Group::status).collect());
            }
        }
        Ok(())
    }

    fn round(&mut self) -> Result<()> {
        self.active.sort_unstable();
        self.active.dedup();
        for group in &self.active {
            self.groups[*group].before_sync(&mut self.network, &mut self.journal)?;
        }
        // The appends leave first, so that leaders and followers sync at the same time.
        self.network.flush()?;
        self.journal.sync()?;
        for group in self.active.drain(..) {
            self.groups[group].after_sync(&mut self.network)?;
        }
        self.network.flush()
    }
}
