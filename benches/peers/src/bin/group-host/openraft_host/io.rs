//! The thread that writes the messages and the journal of all groups.

use std::{io, iter, mem, sync::mpsc, thread};

use anyhow::Result;
use openraft::{
    storage::IOFlushed,
    type_config::alias::{EntryOf, VoteOf},
};
use serde::Serialize;
use tokio::sync::{mpsc::UnboundedSender, oneshot};

use super::{Types, link::Message, log::Disk};
use crate::{frame::Record, journal::Journal, network::Network};

struct MessagePack<'a, T>(&'a T);

impl<T: Serialize> Record for MessagePack<'_, T> {
    fn append_to(&self, bytes: &mut Vec<u8>) -> Result<()> {
        Ok(rmp_serde::encode::write(bytes, self.0)?)
    }
}

enum Work {
    Send { to: usize, message: Message },
    Append { entries: Vec<EntryOf<Types>>, flushed: IOFlushed<Types> },
    SaveVote { vote: VoteOf<Types>, saved: oneshot::Sender<()> },
}

/// If the thread fails, it drops its work, and so fails the groups that wait for it.
#[derive(Clone)]
pub(super) struct Writer(mpsc::Sender<(usize, Work)>);

impl Writer {
    pub(super) fn start(network: Network, journal: Journal) -> Self {
        let (sender, inbox) = mpsc::channel();
        // The runtime completes a round's appends, so that the round wakes it only once.
        let (synced, mut rounds) = tokio::sync::mpsc::unbounded_channel::<Vec<IOFlushed<Types>>>();
        tokio::spawn(async move {
            while let Some(appends) = rounds.recv().await {
                appends.into_iter().for_each(|flushed| flushed.io_completed(Ok(())));
            }
        });
        thread::spawn(move || {
            if let Err(error) = run(network, journal, &inbox, &synced) {
                eprintln!("the I/O of the openraft host failed: {error:#}");
            }
        });
        Self(sender)
    }

    pub(super) fn send(&self, to: usize, group: usize, message: Message) {
        _ = self.0.send((group, Work::Send { to, message }));
    }

    pub(super) fn disk_of(&self, group: usize) -> GroupDisk {
        GroupDisk { group, writer: self.clone() }
    }
}

fn run(
    mut network: Network,
    mut journal: Journal,
    inbox: &mpsc::Receiver<(usize, Work)>,
    synced: &UnboundedSender<Vec<IOFlushed<Types>>>,
) -> Result<()> {
    let mut appends = Vec::new();
    let mut votes = Vec::new();
    while let Ok(first) = inbox.recv() {
        for (group, work) in iter::once(first).chain(inbox.try_iter()) {
            match work {
                Work::Send { to, message } => network.enqueue(to, group, &MessagePack(&message))?,
                Work::Append { entries, flushed } => {
                    journal.append(group, &MessagePack(&entries))?;
                    appends.push(flushed);
                }
                Work::SaveVote { vote, saved } => {
                    journal.append(group, &MessagePack(&vote))?;
                    votes.push(saved);
                }
            }
        }
        // The messages leave first, so that leaders and followers sync at the same time.
        network.flush()?;
        journal.sync()?;
        for saved in votes.drain(..) {
            _ = saved.send(());
        }
        if !appends.is_empty() {
            _ = synced.send(mem::take(&mut appends));
        }
    }
    Ok(())
}

/// One group's part of the journal.
#[derive(Clone)]
pub(super) struct GroupDisk {
    group: usize,
    writer: Writer,
}

impl Disk for GroupDisk {
    async fn save_vote(&self, vote: &VoteOf<Types>) -> io::Result<()> {
        let (saved, done) = oneshot::channel();
        _ = self.writer.0.send((self.group, Work::SaveVote { vote: *vote, saved }));
        done.await.map_err(io::Error::other)
    }

    fn append<'a>(
        &self,
        entries: impl Iterator<Item = &'a EntryOf<Types>>,
        flushed: IOFlushed<Types>,
    ) {
        let entries = entries.cloned().collect();
        _ = self.writer.0.send((self.group, Work::Append { entries, flushed }));
    }
}
