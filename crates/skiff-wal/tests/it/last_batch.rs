//! Tells a corrupt last batch from a torn one, after a crash that left no other evidence of it.

use std::ops::Range;

use skiff_core::{Entry, Payload, Position, Write};
use skiff_storage::StoreError;
use skiff_wal::{
    Opened,
    disk::sim::{CrashOutcome, PAGE, SECTOR, SimDisk},
};

use crate::common::*;

const SIZE: u64 = 64 << 10;
const HEADER: usize = 160;
/// The offset of the flag in a segment's header.
const RECYCLED: usize = 48;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Segment {
    New,
    Recycled,
}

/// A log that is ready for its last write.
struct Fixture {
    disk: SimDisk,
    opened: Opened<SimDisk>,
    /// The index of the last entry.
    last: u64,
}

impl Fixture {
    fn new(kind: Segment) -> Self {
        let disk = SimDisk::new();
        let opened = open(&disk, SIZE);
        let mut fixture = Self { disk, opened, last: 0 };
        fixture.put(&[vec![1]]);
        while kind == Segment::Recycled && !fixture.is_recycled() {
            let base = Position::new(1, fixture.last);
            let write = fixture.write(&[noise(fixture.last, 11_000)]);
            put(&mut fixture.opened.log, Write { compact_to: Some(base), ..write });
            fixture.last += 1;
        }
        fixture
    }

    /// A recycled segment whose old and new batches each hold one value of the same size.
    fn recycled_with(value: impl Fn(u64) -> Vec<u8>) -> Self {
        let mut fixture = Self::new(Segment::New);
        while last_batch(&fixture.disk).0 < segment(5) {
            fixture.put(&[value(fixture.last)]);
            if last_batch(&fixture.disk).1.start == PAGE {
                let base = Position::new(1, fixture.last);
                let write = fixture.write(&[value(fixture.last)]);
                put(&mut fixture.opened.log, Write { compact_to: Some(base), ..write });
                fixture.last += 1;
            }
        }
        assert!(fixture.is_recycled());
        fixture
    }

    fn is_recycled(&self) -> bool {
        self.disk.content(&last_batch(&self.disk).0).unwrap()[RECYCLED] == 1
    }

    fn write(&self, values: &[Vec<u8>]) -> Write {
        let command = |(index, value): (u64, &Vec<u8>)| Entry {
            payload: Payload::Command(value.clone().into()),
            ..entry(1, index, 0)
        };
        Write { entries: (self.last + 1..).zip(values).map(command).collect(), ..append(1, 0, 0) }
    }

    fn put(&mut self, values: &[Vec<u8>]) {
        let write = self.write(values);
        put(&mut self.opened.log, write);
        self.last += values.len() as u64;
    }

    /// Cuts the power in many ways while `values` are written. The log must open after each.
    fn tear(mut self, values: &[Vec<u8>]) {
        let write = self.write(values);
        self.disk.halt_after(1);
        try_put(&mut self.opened.log, write).unwrap_err();
        let sectors = self.disk.unsynced()[0].sectors();
        let check = |disk: &SimDisk| {
            let last = open(disk, SIZE).recovered.last.index.0;
            assert!([self.last, self.last + values.len() as u64].contains(&last));
        };
        for lost in 0..sectors {
            let disk = self.disk.fork();
            disk.crash(|write| write.tear(SECTOR, |sector| sector != lost));
            check(&disk);
            let disk = self.disk.fork();
            disk.crash(|write| write.tear(SECTOR, |sector| sector < lost));
            check(&disk);
        }
        for lost in 0..sectors / 8 {
            let disk = self.disk.fork();
            let destroy = |_: &_, page| (page == lost).then_some(0xa5);
            disk.crash_destroying_pages(|_| CrashOutcome::Keep, destroy);
            check(&disk);
        }
    }
}

fn noise(mut seed: u64, length: usize) -> Vec<u8> {
    (0..length).map(|_| random(&mut seed).to_le_bytes()[0]).collect()
}

/// The file of the last batch, and the bytes of its header and records.
fn last_batch(disk: &SimDisk) -> (String, Range<usize>) {
    let place = batches(disk).pop().unwrap();
    let name = segment(place.segment);
    let start = usize::try_from(place.offset).unwrap();
    let content = disk.content(&name).unwrap();
    let length = u32::from_le_bytes(*content[start + 12..].first_chunk().unwrap());
    (name, start..start + HEADER + length as usize)
}

/// Applies `mask` to one byte of the last batch at a time, and passes the result of opening to
/// `check`. Beyond the first sector it takes a sample, which includes the last byte.
fn corrupt_each_byte(
    disk: &SimDisk,
    mask: fn(usize) -> u8,
    check: impl Fn(usize, Result<Opened<SimDisk>, StoreError>),
) {
    let (name, bytes) = last_batch(disk);
    for at in (0..bytes.len()).filter(|at| *at < 220 || (bytes.len() - 1 - at) % 101 == 0) {
        let disk = disk.fork();
        disk.kill();
        let mut content = disk.content(&name).unwrap();
        content[bytes.start + at] ^= mask(at);
        disk.put(&name, content);
        check(at, try_open_with_gaps(&disk, SIZE));
    }
}

fn one_bit(at: usize) -> u8 {
    1 << (at % 8)
}

fn assert_corrupt(at: usize, opened: Result<Opened<SimDisk>, StoreError>) {
    let opened = opened.map(|opened| opened.recovered.remarks);
    assert!(matches!(opened, Err(StoreError::Corrupt { .. })), "byte {at}: {opened:?}");
}

#[test]
fn flipped_bit_is_corruption() {
    for kind in [Segment::New, Segment::Recycled] {
        for values in [
            vec![noise(1, 20)],
            vec![noise(2, 10_000)],
            vec![vec![0; 10_000]],
            vec![vec![b'x'; 10_000]],
            vec![noise(3, 700); 6],
        ] {
            let mut fixture = Fixture::new(kind);
            fixture.put(&values);
            corrupt_each_byte(&fixture.disk, one_bit, assert_corrupt);
        }
    }
}

#[test]
fn overwritten_byte_is_corruption_in_a_sector_that_is_known_to_be_written() {
    for (kind, values) in [
        (Segment::New, vec![noise(1, 10_000)]),
        (Segment::New, vec![noise(2, 700); 6]),
        (Segment::Recycled, vec![noise(3, 300)]),
        (Segment::Recycled, vec![noise(4, 700)]),
    ] {
        let mut fixture = Fixture::new(kind);
        fixture.put(&values);
        corrupt_each_byte(&fixture.disk, |_| 0x5b, assert_corrupt);
    }
}

#[test]
fn links_show_which_sectors_of_a_recycled_segment_were_written() {
    let mut fixture = Fixture::new(Segment::Recycled);
    fixture.put(&vec![noise(1, 100); 20]);
    let (name, bytes) = last_batch(&fixture.disk);
    fixture.disk.kill();
    let mut content = fixture.disk.content(&name).unwrap();
    // The payload of the tenth entry. Each record has 144 bytes.
    let at = bytes.start + HEADER + 9 * 144 + 44;
    content[at..at + 100].fill(7);
    fixture.disk.put(&name, content);
    assert_corrupt(at, try_open_with_gaps(&fixture.disk, SIZE));
}

#[test]
fn corrupt_vote_or_truncation_is_not_taken_for_a_marker() {
    for write in [vote(2, 9), truncate(1, append(1, 0, 0))] {
        let mut fixture = Fixture::new(Segment::New);
        put(&mut fixture.opened.log, write);
        corrupt_each_byte(&fixture.disk, one_bit, assert_corrupt);
    }
}

#[test]
fn corrupt_marker_is_harmless() {
    for kind in [Segment::New, Segment::Recycled] {
        let Fixture { disk, opened, last } = Fixture::new(kind);
        let check = |at, opened: Result<Opened<SimDisk>, StoreError>| {
            assert_eq!(opened.map(|it| it.recovered.last.index.0).ok(), Some(last), "byte {at}");
        };
        close(opened);
        corrupt_each_byte(&disk, one_bit, check);
        drop(open(&disk, SIZE));
        corrupt_each_byte(&disk, one_bit, check);
    }
}

#[test]
fn torn_batch_is_dropped() {
    // The loss of this value's only sector with data looks like a flipped bit.
    let mut sparse = vec![0; 10_000];
    sparse[5_000] = 4;
    for kind in [Segment::New, Segment::Recycled] {
        Fixture::new(kind).tear(&[noise(1, 10_000)]);
        Fixture::new(kind).tear(&vec![noise(2, 100); 60]);
        Fixture::new(kind).tear(&[sparse.clone()]);
    }
}

/// Constant text with one digit.
fn text_with_digit(length: usize, at: usize, digit: u8) -> Vec<u8> {
    let mut value: Vec<u8> = b"constant text".iter().copied().cycle().take(length).collect();
    value[at] = b'0' + digit;
    value
}

/// The old content of an unwritten sector then often differs from the new in a single bit.
#[test]
fn torn_batch_over_nearly_equal_commands_is_dropped() {
    // The records of the last three end at a sector's end, shortly before it, and at a page's end.
    for length in [700, 3_000, 10_000, 820, 815, 3_892] {
        for at in [length / 2, length - 1] {
            for digit in [0, 3, 5] {
                let old = |index| text_with_digit(length, at, 1 + u8::from(index % 3 == 0));
                Fixture::recycled_with(old).tear(&[text_with_digit(length, at, digit)]);
            }
        }
    }
}

#[test]
fn flipped_bit_in_the_constant_part_of_nearly_equal_commands_is_corruption() {
    for length in [700, 3_000, 10_000, 820, 815, 3_892] {
        let value = |index| text_with_digit(length, length - 2, u8::from(index % 3 == 0));
        let mut fixture = Fixture::recycled_with(value);
        fixture.put(&[value(0)]);
        corrupt_each_byte(&fixture.disk, one_bit, assert_corrupt);
    }
}

#[test]
fn torn_batch_whose_checksum_points_to_a_bit_by_chance_is_dropped() {
    // The checksum takes the loss of its own polynomial for a flip of the preceding bit.
    const POLYNOMIAL: u32 = 0x82f6_3b78;
    let mut value = vec![0; 2_000];
    let boundary = 2 * SECTOR - HEADER - 44;
    value[..boundary].fill(b'x');
    value[boundary..boundary + 4].copy_from_slice(&POLYNOMIAL.to_le_bytes());
    let Fixture { disk, mut opened, last } = Fixture::new(Segment::New);
    let entry = Entry { payload: Payload::Command(value.into()), ..entry(1, last + 1, 0) };
    disk.halt_after(1);
    try_put(&mut opened.log, Write { entries: vec![entry], ..append(1, 0, 0) }).unwrap_err();
    disk.crash(|write| write.tear(SECTOR, |sector| sector < 2));
    assert_eq!(open(&disk, SIZE).recovered.last.index.0, last);
}

#[test]
fn short_write_that_ends_within_a_sector_is_dropped() {
    for kind in [Segment::New, Segment::Recycled] {
        let mut fixture = Fixture::new(kind);
        let before = fixture.disk.fork();
        fixture.put(&[vec![0xff; 100], vec![0xff; 300]]);
        let (name, bytes) = last_batch(&fixture.disk);
        let written = fixture.disk.content(&name).unwrap();
        // In a recycled segment, old bytes after a part of the header look like corruption.
        let shortest = if kind == Segment::New { 0 } else { HEADER };
        for end in bytes.start + shortest..bytes.end {
            let disk = before.fork();
            let mut content = disk.content(&name).unwrap();
            content[..end].copy_from_slice(&written[..end]);
            disk.put(&name, content);
            let last = try_open(&disk, SIZE).map(|opened| opened.recovered.last.index.0);
            assert_eq!(last.ok(), Some(fixture.last - 2), "{kind:?}, {}", end - bytes.start);
        }
    }
}

#[test]
fn batch_that_is_torn_over_the_remains_of_another_is_dropped() {
    let Fixture { disk, mut opened, last } = Fixture::new(Segment::New);
    disk.halt_after(1);
    let entries = vec![entry(1, last + 1, 15_000)];
    try_put(&mut opened.log, Write { entries, ..append(1, 0, 0) }).unwrap_err();
    drop(opened);
    disk.crash(|write| write.tear(SECTOR, |sector| sector > 0));
    // The last sync of a start is that of the zeros. If it fails, only the page cache has them.
    let trial = disk.fork();
    let before = trial.counts().syncs;
    drop(open(&trial, SIZE));
    disk.fail_sync(trial.counts().syncs - before);
    assert!(try_open(&disk, SIZE).is_err());
    disk.kill();
    let opened = open(&disk, SIZE);
    Fixture { disk, opened, last }.tear(&[noise(1, 6_000)]);
}
