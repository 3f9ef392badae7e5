//! Lower bounds on command latency on this machine, measured in the same run.

use std::{
    fs::File,
    io::{self, Read, Seek, Write},
    net::{TcpListener, TcpStream},
    path::Path,
    sync::Barrier,
    thread,
    time::{Duration, Instant},
};

use tokio::sync::{mpsc, oneshot};

use crate::error::Failure;

/// Files that are synced concurrently: one per node.
const FILES: usize = 3;
/// Size of the log write for one small command.
const WRITE_BYTES: usize = 4096;
const FILE_BYTES: usize = 4 << 20;
const SYNCS: usize = 400;
const ROUND_TRIPS: usize = 2_000;
/// Size of a small command on the wire.
const FRAME_BYTES: usize = 128;
const WAKES: usize = 100_000;

/// The floor of a durable command: one `fdatasync` (of three concurrent ones) and one round trip.
pub(crate) fn durable_command(dir: &Path) -> Result<Duration, Failure> {
    Ok(sync(dir)? + round_trip()?)
}

fn sync(dir: &Path) -> Result<Duration, Failure> {
    let dir = tempfile::Builder::new().prefix("floor-").tempdir_in(dir)?;
    let files: Vec<File> = (0..FILES)
        .map(|number| zeroed(&dir.path().join(number.to_string())))
        .collect::<Result<_, _>>()?;
    let barrier = Barrier::new(FILES);
    let samples = thread::scope(|scope| {
        let writers: Vec<_> =
            files.iter().map(|file| scope.spawn(|| time_syncs(file, &barrier))).collect();
        writers.into_iter().map(thread::ScopedJoinHandle::join).collect::<Vec<_>>()
    });
    let mut all = Vec::new();
    for result in samples {
        all.extend(result.map_err(|_| Failure::failed("a sync benchmark thread panicked"))??);
    }
    Ok(median(all))
}

/// Creates a zero-filled, synced file, so that overwriting it needs no allocation.
fn zeroed(path: &Path) -> io::Result<File> {
    let mut file = File::options().read(true).write(true).create_new(true).open(path)?;
    file.write_all(&vec![0; FILE_BYTES])?;
    file.sync_all()?;
    file.rewind()?;
    Ok(file)
}

fn time_syncs(mut file: &File, barrier: &Barrier) -> io::Result<Vec<Duration>> {
    let block = [7; WRITE_BYTES];
    let mut samples = Vec::with_capacity(SYNCS);
    for number in 0..SYNCS {
        barrier.wait();
        let started = Instant::now();
        let written = file.write_all(&block);
        let synced = written.and_then(|()| file.sync_data());
        samples.push(started.elapsed());
        if synced.is_err() {
            // Keep meeting the barrier, or the other threads would block forever.
            for _ in number + 1..SYNCS {
                barrier.wait();
            }
            return synced.map(|()| samples);
        }
    }
    Ok(samples)
}

pub(crate) fn round_trip() -> io::Result<Duration> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let mut client = TcpStream::connect(listener.local_addr()?)?;
    let (mut server, _) = listener.accept()?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let echo = thread::spawn(move || {
        let mut frame = [0; FRAME_BYTES];
        // Ends when the client disconnects.
        while server.read_exact(&mut frame).and_then(|()| server.write_all(&frame)).is_ok() {}
    });
    let mut samples = Vec::with_capacity(ROUND_TRIPS);
    let mut frame = [7; FRAME_BYTES];
    for _ in 0..ROUND_TRIPS {
        let started = Instant::now();
        client.write_all(&frame)?;
        client.read_exact(&mut frame)?;
        samples.push(started.elapsed());
    }
    drop(client);
    let _ended = echo.join();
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
