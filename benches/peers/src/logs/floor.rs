//! The least that any durable log must do: overwrite bytes that are allocated already, and sync.
//!
//! It writes the payloads alone: no header, no checksum, no index.

use std::{
    fs::File,
    io,
    os::unix::fs::FileExt,
    path::Path,
    sync::mpsc::{self, Receiver, Sender},
    thread,
};

use anyhow::Result;
use bytes::Bytes;

use super::appender::{Appender, Load};

struct Floor {
    file: File,
    at: u64,
    batch: Vec<u8>,
}

impl Floor {
    fn new(dir: &Path, load: &Load) -> io::Result<Self> {
        const CHUNK: usize = 1 << 20;
        let file = File::create(dir.join("floor"))?;
        let zeros = vec![0; CHUNK];
        for chunk in 0..((load.bytes * load.entries * load.batches) as u64).div_ceil(CHUNK as u64) {
            file.write_all_at(&zeros, chunk * CHUNK as u64)?;
        }
        file.sync_all()?;
        Ok(Self { file, at: 0, batch: Vec::new() })
    }

    fn write(&mut self, payloads: &[Bytes]) -> io::Result<()> {
        self.batch.clear();
        payloads.iter().for_each(|payload| self.batch.extend_from_slice(payload));
        self.file.write_all_at(&self.batch, self.at)?;
        self.file.sync_data()?;
        self.at += self.batch.len() as u64;
        Ok(())
    }
}

pub(super) fn open(dir: &Path, load: &Load) -> Result<Box<dyn Appender>> {
    Ok(Box::new(Floor::new(dir, load)?))
}

impl Appender for Floor {
    fn append(&mut self, _: u64, payloads: &[Bytes]) -> Result<()> {
        Ok(self.write(payloads)?)
    }
}

/// The same, on a separate thread, to show the cost of two wake-ups.
struct Threaded {
    batches: Sender<Vec<Bytes>>,
    written: Receiver<io::Result<()>>,
}

pub(super) fn open_threaded(dir: &Path, load: &Load) -> Result<Box<dyn Appender>> {
    let mut floor = Floor::new(dir, load)?;
    let (batches, to_write) = mpsc::channel::<Vec<Bytes>>();
    let (sender, written) = mpsc::channel();
    thread::spawn(move || {
        for batch in to_write {
            // The receiver is gone once the trial has ended.
            let _ = sender.send(floor.write(&batch));
        }
    });
    Ok(Box::new(Threaded { batches, written }))
}

impl Appender for Threaded {
    fn append(&mut self, _: u64, payloads: &[Bytes]) -> Result<()> {
        self.batches.send(payloads.to_vec())?;
        Ok(self.written.recv()??)
    }
}
