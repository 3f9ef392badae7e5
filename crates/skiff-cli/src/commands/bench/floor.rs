//! Lower bounds on command latency on this machine, measured in the same run.

use std::{
    io::{self, Read, Write},
    net::{TcpListener, TcpStream},
    path::Path,
    thread,
    time::{Duration, Instant},
};

use tokio::sync::{mpsc, oneshot};

use super::skeleton::{COMMANDS, FRAME_BYTES, Process};
use crate::error::Failure;

const ROUND_TRIPS: usize = 2_000;
const WAKES: usize = 100_000;

/// The floor of a durable command: its latency in a [skeleton](super::skeleton) cluster.
pub(crate) fn durable_command(dir: &Path) -> Result<Duration, Failure> {
    let (_first, first) = Process::start(dir, &[])?;
    let (_second, second) = Process::start(dir, &[])?;
    let (_leader, leader) = Process::start(dir, &[first, second])?;
    Ok(exchange(TcpStream::connect(leader)?, COMMANDS)?)
}

/// The median round trip between two threads over loopback TCP.
pub(crate) fn round_trip() -> io::Result<Duration> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let client = TcpStream::connect(listener.local_addr()?)?;
    let (mut server, _) = listener.accept()?;
    server.set_nodelay(true)?;
    let echo = thread::spawn(move || {
        let mut frame = [0; FRAME_BYTES];
        // Ends when the client disconnects.
        while server.read_exact(&mut frame).and_then(|()| server.write_all(&frame)).is_ok() {}
    });
    let median = exchange(client, ROUND_TRIPS);
    let _ended = echo.join();
    median
}

/// The median time from sending a frame to receiving one.
fn exchange(mut client: TcpStream, count: usize) -> io::Result<Duration> {
    client.set_nodelay(true)?;
    let mut samples = Vec::with_capacity(count);
    let mut frame = [7; FRAME_BYTES];
    for _ in 0..count {
        let started = Instant::now();
        client.write_all(&frame)?;
        client.read_exact(&mut frame)?;
        samples.push(started.elapsed());
    }
    Ok(median(samples))
}

/// The floor of an in-memory command: one request and response between two tasks.
pub(crate) async fn task_wakeup() -> Result<Duration, Failure> {
    let (sender, mut receiver) = mpsc::unbounded_channel::<oneshot::Sender<()>>();
    let echo = tokio::spawn(async move {
        while let Some(answer) = receiver.recv().await {
            let _gone = answer.send(());
        }
    });
    let mut samples = Vec::with_capacity(WAKES);
    for _ in 0..WAKES {
        let started = Instant::now();
        let (reply, answer) = oneshot::channel();
        sender.send(reply).map_err(Failure::failed)?;
        answer.await.map_err(Failure::failed)?;
        samples.push(started.elapsed());
    }
    drop(sender);
    echo.await.map_err(Failure::failed)?;
    Ok(median(samples))
}

fn median(mut samples: Vec<Duration>) -> Duration {
    let middle = samples.len() / 2;
    if samples.is_empty() { Duration::ZERO } else { *samples.select_nth_unstable(middle).1 }
}
