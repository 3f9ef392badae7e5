//! A cluster without Raft, with the processes, log threads, messages and syncs of a durable command.

use std::{
    env,
    fs::File,
    io::{self, BufRead, BufReader, Seek, Write},
    net::SocketAddr,
    path::Path,
    process::{Child, Command, Stdio},
    sync::mpsc as blocking,
    thread,
    time::Duration,
};

use skiff_wal::portable;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream, tcp::OwnedWriteHalf},
    sync::mpsc,
    time::timeout,
};

use crate::{error::Failure, output};

/// Size of a small command on the wire.
pub(super) const FRAME_BYTES: usize = 128;
/// The number of commands that a node's file has space for.
pub(super) const COMMANDS: usize = 500;
/// Size of the log write for one small command.
const WRITE_BYTES: usize = 4096;
/// A node whose parent was killed before it connected ends after this time.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(60);

/// A node's process, which is killed on drop.
pub(super) struct Process(Child);

impl Process {
    /// Starts a node, and returns its address. Without `followers`, it is a follower.
    pub(super) fn start(
        dir: &Path,
        followers: &[SocketAddr],
    ) -> Result<(Self, SocketAddr), Failure> {
        let mut command = Command::new(env::current_exe()?);
        command.args(["bench", "--durable", "--dir"]).arg(dir).arg("--skeleton");
        command.args(followers.iter().map(ToString::to_string)).stdout(Stdio::piped());
        let mut process = Self(command.spawn()?);
        // The node prints its address once it listens.
        let mut line = String::new();
        if let Some(stdout) = process.0.stdout.take() {
            BufReader::new(stdout).read_line(&mut line)?;
        }
        let address = line.trim().parse();
        Ok((
            process,
            address.map_err(|_| Failure::failed("a process of the latency floor did not start"))?,
        ))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ended = self.0.kill().and_then(|()| self.0.wait());
    }
}

#[derive(Clone, Copy)]
enum Event {
    Request,
    /// This many further requests are durable here.
    Synced(usize),
    /// The follower with this number has stored one more request.
    Acknowledged(usize),
    Closed,
}

/// Serves one connection. A request is answered once it is durable here and on any follower.
pub(super) async fn serve(dir: &Path, followers: &[SocketAddr]) -> io::Result<()> {
    let (events, mut inbox) = mpsc::unbounded_channel();
    let log = start_log(tempfile::tempfile_in(dir)?, events.clone())?;
    let mut peers = Vec::new();
    for (number, address) in followers.iter().enumerate() {
        peers.push(attach(
            TcpStream::connect(address).await?,
            Event::Acknowledged(number),
            events.clone(),
        )?);
    }
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    output::line(listener.local_addr()?);
    let (client, _) = timeout(CONNECT_TIMEOUT, listener.accept()).await??;
    let mut client = attach(client, Event::Request, events)?;
    let mut synced = 0;
    let mut acknowledged = vec![0; peers.len()];
    let mut answered = 0;
    while let Some(event) = inbox.recv().await {
        match event {
            Event::Request => {
                log.send(()).map_err(io::Error::other)?;
                for peer in &mut peers {
                    peer.write_all(&[7; FRAME_BYTES]).await?;
                }
            }
            Event::Synced(count) => synced += count,
            Event::Acknowledged(number) => acknowledged[number] += 1,
            Event::Closed => break,
        }
        // One follower and the leader are a majority of three. A follower has no peers, so it waits
        // only for its own sync.
        let committed = synced.min(acknowledged.iter().copied().max().unwrap_or(synced));
        if client.write_all(&vec![7; (committed - answered) * FRAME_BYTES]).await.is_err() {
            break;
        }
        answered = committed;
    }
    Ok(())
}

/// Reports each frame of `stream` as `event`.
fn attach(
    stream: TcpStream,
    event: Event,
    events: mpsc::UnboundedSender<Event>,
) -> io::Result<OwnedWriteHalf> {
    stream.set_nodelay(true)?;
    let (reader, writer) = stream.into_split();
    tokio::spawn(async move {
        let mut reader = tokio::io::BufReader::new(reader);
        while reader.read_exact(&mut [0; FRAME_BYTES]).await.is_ok() && events.send(event).is_ok() {
        }
        events.send(Event::Closed)
    });
    Ok(writer)
}

/// Starts a thread that overwrites a zeroed page, and syncs, for each batch of requests.
fn start_log(
    mut file: File,
    events: mpsc::UnboundedSender<Event>,
) -> io::Result<blocking::Sender<()>> {
    // Write the whole file first, so that a measured sync never has to allocate space.
    (0..COMMANDS).try_for_each(|_| file.write_all(&[0; WRITE_BYTES]))?;
    portable::sync_all(&file)?;
    file.rewind()?;
    let (log, requests) = blocking::channel();
    thread::Builder::new().spawn(move || {
        for () in &requests {
            let count = 1 + requests.try_iter().count();
            let synced =
                file.write_all(&[7; WRITE_BYTES]).and_then(|()| portable::sync_data(&file));
            let synced = synced.map_err(|error| {
                output::note(format_args!("cannot write a file for the latency floor: {error}"))
            });
            let _ended = events.send(synced.map_or(Event::Closed, |()| Event::Synced(count)));
        }
    })?;
    Ok(log)
}
