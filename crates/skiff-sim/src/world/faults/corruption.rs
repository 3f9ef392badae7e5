//! Corrupts synced files.
//!
//! A log cannot detect the loss of its last batch unless something else shows that the batch was
//! synced. Corruption that would leave no such evidence is skipped. The decision uses only the
//! position of the bytes and the simulator's own bookkeeping, never the recovery code under test.

use std::ops::Range;

use skiff_replica::{Index, Position, Standing, storage::SnapshotStore};
use skiff_wal::disk::{
    Disk,
    sim::{SECTOR, SimDisk, Unsynced},
};

use crate::{
    plan::{Damage, Mode},
    world::{cluster::Cluster, node::gaps},
};

const SEGMENT: &str = "log-";
const SYNCED: &str = "SYNCED";

/// Bytes of a file.
#[derive(Clone, Debug)]
struct Region {
    name: String,
    bytes: Range<usize>,
}

impl Region {
    fn overlaps(&self, other: &Self) -> bool {
        self.name == other.name
            && self.bytes.start < other.bytes.end
            && other.bytes.start < self.bytes.end
    }
}

/// Corrupts the bytes of a node's file that `seed` selects. Returns `false` if it skipped the
/// corruption, for example because it is undetectable or the cluster must stay recoverable.
pub(super) fn inject(cluster: &mut Cluster<'_>, number: usize, kind: Damage, seed: u64) -> bool {
    let disk = &cluster.nodes[number].disk;
    let last = last_batch(disk.files());
    let Some(target) = choose(disk.files(), last.as_ref(), kind, seed) else { return false };
    // A file being written may soon be the only copy, so recoverability cannot be decided yet.
    if cluster.cx.plan.mode == Mode::Recoverable && target.name.ends_with(".tmp") {
        return false;
    }
    // An unsynced write is in the page cache, where corruption of the medium cannot reach it. If
    // reads returned the corrupt bytes and the write later stored the intact ones, a batch that one
    // recovery could not see would appear in the next.
    let changes_segment = kind != Damage::LoseFile && target.name.starts_with(SEGMENT);
    if changes_segment && is_being_written(disk.files(), &target) {
        return false;
    }
    let hits_tail = last.is_some_and(|last| last.overlaps(&target));
    // On an intact disk, the previous segment names the lost one. That batch becomes the last.
    let is_announced = kind == Damage::LoseFile && !disk.is_corrupt();
    let Some(tail) = disk.tail_after(hits_tail && !is_announced, target.name == SYNCED) else {
        cluster.cx.coverage.undetectable_corruptions_skipped += 1;
        return false;
    };
    // A copy is corrupted first, to learn which entries would be lost.
    let corrupted = disk.files().fork();
    corrupt(&corrupted, &target, kind, seed);
    if !record_gaps(cluster, number, &corrupted) {
        return false;
    }
    let (node, cx) = cluster.node(number);
    cx.trace(number, || format!("corrupted: {}, bytes {:?}", target.name, target.bytes));
    if node.is_running() {
        // The node keeps running, and finds out when it reads the bytes.
        corrupt(node.disk.files(), &target, kind, seed);
    } else {
        node.disk.replace(corrupted);
    }
    cx.coverage.tails_corrupted += u64::from(hits_tail);
    cx.coverage.repeated_corruptions += u64::from(node.disk.corrupted(tail));
    true
}

/// Whether an unsynced write covers a part of `target`.
fn is_being_written(disk: &SimDisk, target: &Region) -> bool {
    let covers = |operation: &Unsynced| {
        let Unsynced::Write { name, at, len } = operation else { return false };
        let start = usize::try_from(*at).unwrap_or(usize::MAX);
        let written = Region { name: name.to_string(), bytes: start..start.saturating_add(*len) };
        written.overlaps(target)
    };
    disk.unsynced().iter().any(covers)
}

/// Whether no file shows that the directory ever belonged to a node.
pub(super) fn looks_unused(disk: &SimDisk) -> bool {
    !disk.list().unwrap_or_default().iter().any(|name| {
        let kinds = ["IDENTITY", SYNCED, SEGMENT, "snapshot-"];
        kinds.iter().any(|kind| name.starts_with(kind)) && !name.ends_with(".tmp")
    })
}

/// Records the entries that a node loses if its disk becomes `corrupted`. Returns `false`, and
/// records nothing, if the cluster must stay recoverable and would not.
fn record_gaps(cluster: &mut Cluster<'_>, number: usize, corrupted: &SimDisk) -> bool {
    let (node, cx) = cluster.node(number);
    let opened = node.launcher(cx).open(&corrupted.fork()).ok().filter(|opened| {
        // A rejoining node counts again once it is a voter.
        let is_member =
            opened.identity.standing == Standing::Member && !node.history().is_rejoining;
        is_member && opened.snapshots.newest().is_ok_and(|newest| newest.is_some())
    });
    let before = node.replace_gaps(opened.map(|it| gaps(&it.recovered, &cx.checkers.logs[number])));
    let is_allowed = cx.plan.mode != Mode::Recoverable || is_recoverable(cluster);
    if !is_allowed {
        cluster.nodes[number].replace_gaps(before);
    }
    is_allowed
}

/// Whether the cluster can recover unaided. Only a minority may have a rejected directory, or have
/// lost entries of which no intact copy exists.
fn is_recoverable(cluster: &Cluster<'_>) -> bool {
    let is_repairable = |node: &usize| {
        let Some(gaps) = &cluster.nodes[*node].history().gaps else { return false };
        gaps.iter().flat_map(|gap| gap.first.0..=gap.last.0).map(Index).all(|index| {
            let Some(entry) = cluster.cx.checkers.logs[*node].at(index) else {
                return false;
            };
            let at = Position { term: entry.term, index };
            cluster.all().any(|other| other != *node && cluster.has_intact_entry(other, at))
        })
    };
    // Bootstrap needs all initial members. A node with the genesis entry in its log may not yet know
    // that it is a member.
    let is_bootstrapped = cluster.nodes.iter().all(|node| node.history().has_been_member);
    is_bootstrapped && cluster.all().filter(is_repairable).count() * 2 > cluster.nodes.len()
}

/// The last batch whose header is on the medium, located as docs/disk-format.md describes.
fn last_batch(disk: &SimDisk) -> Option<Region> {
    disk.synced_files().into_iter().rev().find_map(|(name, _)| {
        let number: u64 = name.strip_prefix(SEGMENT)?.parse().ok()?;
        let content = disk.synced_content(&name)?;
        // A batch header has the length of its records at byte 12, and its segment's number at byte
        // 48.
        let is_header = |sector: &[u8]| {
            sector.starts_with(b"SKIFFBAT") && sector[48..56] == number.to_le_bytes()
        };
        let start = content.chunks_exact(SECTOR).rposition(is_header)? * SECTOR;
        let length = u32::from_le_bytes(*content[start + 12..].first_chunk()?) as usize;
        let end = length.saturating_add(start + 160).min(content.len());
        Some(Region { name: name.to_string(), bytes: start..end })
    })
}

/// The bytes that `seed` selects. A uniform choice would mostly hit padding in old segments, so
/// three of its high bits aim at the last batch, at other files, or at data.
fn choose(disk: &SimDisk, last: Option<&Region>, kind: Damage, seed: u64) -> Option<Region> {
    let pick = |number: u64, count: usize| usize::try_from(number.checked_rem(count as u64)?).ok();
    let aim = seed >> 41 & 7;
    let Region { name, bytes } = if let Some(last) = last.filter(|_| aim >= 6) {
        last.clone()
    } else {
        let mut names = disk.list().ok()?;
        names.retain(|name| !(4..6).contains(&aim) || !name.starts_with(SEGMENT));
        names.sort();
        let name = names.swap_remove(pick(seed, names.len())?);
        let content = disk.content(&name)?;
        // The range of a sector up to its last byte that is not zero.
        let data = |(sector, start): (&[u8], usize)| {
            Some(start..start + 1 + sector.iter().rposition(|byte| *byte != 0)?)
        };
        let sectors = content.chunks(SECTOR).zip((0..).step_by(SECTOR));
        let used: Vec<_> = sectors.filter_map(data).collect();
        let chosen = pick(seed / 7 / SECTOR as u64, used.len()).filter(|_| aim != 3);
        Region { name, bytes: chosen.map_or(0..content.len(), |nth| used[nth].clone()) }
    };
    if kind == Damage::LoseFile {
        return Some(Region { name, bytes: 0..usize::MAX });
    }
    let at = bytes.start + pick(seed / 7, bytes.len())?;
    let unit = if kind == Damage::FlipBit { 1 } else { SECTOR };
    Some(Region { name, bytes: at / unit * unit..(at / unit + 1) * unit })
}

fn corrupt(disk: &SimDisk, target: &Region, kind: Damage, seed: u64) {
    if kind == Damage::LoseFile {
        return disk.take_away(&target.name);
    }
    let Some(mut content) = disk.content(&target.name) else { return };
    for byte in content.iter_mut().take(target.bytes.end).skip(target.bytes.start) {
        *byte = if kind == Damage::FlipBit { *byte ^ 1 << (seed % 8) } else { 0 };
    }
    disk.put(&target.name, content);
}

#[cfg(test)]
mod tests {
    use skiff_wal::disk::DiskFile;

    use super::*;

    #[test]
    fn bytes_are_being_written_until_their_sync() {
        let disk = SimDisk::new();
        let file = disk.create("log-1").expect("the disk has no faults");
        file.write_at(&[1; SECTOR], SECTOR as u64).expect("the disk has no faults");
        let sector = |nth: usize| Region {
            name: "log-1".to_owned(),
            bytes: nth * SECTOR..(nth + 1) * SECTOR,
        };
        assert!(!is_being_written(&disk, &sector(0)));
        assert!(is_being_written(&disk, &sector(1)));
        assert!(!is_being_written(&disk, &sector(2)));

        // The page cache outlives the process.
        let killed = disk.fork();
        killed.kill();
        assert!(is_being_written(&killed, &sector(1)));

        file.sync().expect("the disk has no faults");
        assert!(!is_being_written(&disk, &sector(1)));
    }
}
