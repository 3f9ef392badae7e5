//! One TCP connection in each direction between two hosts.

use std::{
    io::Write,
    net::{TcpListener, TcpStream},
    thread,
};

use anyhow::{Context, Result};
use raft::eraftpb::Message;

use super::frame::{self, Frame};
use crate::protocol::Placement;

pub(super) struct Network {
    peers: Vec<Peer>,
}

struct Peer {
    id: u64,
    stream: TcpStream,
    frame: Frame,
}

impl Network {
    /// All hosts must be listening. A thread per peer passes the received frames to `deliver`.
    pub(super) fn connect(
        placement: &Placement,
        listener: &TcpListener,
        deliver: impl Fn(Vec<u8>) -> Result<()> + Clone + Send + 'static,
    ) -> Result<Self> {
        let mut peers = Vec::new();
        for (position, address) in placement.peers.iter().enumerate() {
            if position != placement.position {
                let stream = TcpStream::connect(address)?;
                stream.set_nodelay(true)?;
                peers.push(Peer { id: position as u64 + 1, stream, frame: Frame::new() });
            }
        }
        for stream in listener.incoming().take(peers.len()) {
            let stream = stream?;
            let deliver = deliver.clone();
            thread::spawn(move || {
                if let Err(error) = receive(stream, deliver) {
                    eprintln!("a raft-rs connection failed: {error:#}");
                }
            });
        }
        Ok(Self { peers })
    }

    pub(super) fn enqueue(&mut self, group: usize, messages: &[Message]) -> Result<()> {
        for message in messages {
            let peer = self.peers.iter_mut().find(|peer| peer.id == message.to);
            peer.context("a message has an unknown recipient")?.frame.push(group, message)?;
        }
        Ok(())
    }

    pub(super) fn flush(&mut self) -> Result<()> {
        for Peer { stream, frame, .. } in &mut self.peers {
            frame.flush(|bytes| Ok(stream.write_all(bytes)?))?;
        }
        Ok(())
    }
}

fn receive(mut stream: TcpStream, deliver: impl Fn(Vec<u8>) -> Result<()>) -> Result<()> {
    while let Some(records) = frame::read(&mut stream)? {
        deliver(records)?;
    }
    Ok(())
}
