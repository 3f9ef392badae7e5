//! One TCP connection in each direction between two hosts.

use std::{
    io::Write,
    net::{TcpListener, TcpStream},
    thread,
};

use anyhow::{Context, Result};

use crate::frame::{self, Frame, Record};
use crate::protocol::Placement;

pub(crate) struct Network {
    peers: Vec<Peer>,
}

struct Peer {
    position: usize,
    stream: TcpStream,
    frame: Frame,
}

impl Network {
    /// All hosts must be listening. A thread per peer passes the received frames to `deliver`.
    pub(crate) fn connect(
        placement: &Placement,
        listener: &TcpListener,
        deliver: impl Fn(Vec<u8>) -> Result<()> + Clone + Send + 'static,
    ) -> Result<Self> {
        let mut peers = Vec::new();
        for (position, address) in placement.peers.iter().enumerate() {
            if position != placement.position {
                let stream = TcpStream::connect(address)?;
                stream.set_nodelay(true)?;
                peers.push(Peer { position, stream, frame: Frame::new() });
            }
        }
        for stream in listener.incoming().take(peers.len()) {
            let stream = stream?;
            let deliver = deliver.clone();
            thread::spawn(move || {
                if let Err(error) = receive(stream, deliver) {
                    eprintln!("a connection failed: {error:#}");
                }
            });
        }
        Ok(Self { peers })
    }

    /// `to` is the position of a host.
    pub(crate) fn enqueue(&mut self, to: usize, group: usize, message: &impl Record) -> Result<()> {
        let peer = self.peers.iter_mut().find(|peer| peer.position == to);
        peer.context("a message has an unknown recipient")?.frame.push(group, message)
    }

    pub(crate) fn flush(&mut self) -> Result<()> {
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
