//! Short log-only scenarios outside the crash point enumeration: a disk that fills up during a
//! write, and corruption of the most recently synced data.

use skiff_replica::{
    core::{Entry, Index, Write},
    storage::{OnLostData, StoreError},
};
use skiff_wal::{
    Opened,
    disk::{
        Disk,
        sim::{CrashOutcome, PAGE, SimDisk},
    },
};

use super::{model::Model, open, open_with};

/// A scenario. Returns a description of the failure, if any.
pub(crate) type Scenario = fn() -> Result<(), String>;

/// All scenarios, with their names.
pub(crate) const SCENARIOS: [(&str, Scenario); 7] = [
    ("disk full during a write", disk_full),
    ("a copy-on-write disk full during a write", overwrite_refused),
    ("corruption of previously recovered data", corruption_after_recovery),
    ("corruption of the last batch", corruption_of_last_batch),
    ("corruption before a torn tail", corruption_before_torn_tail),
    ("truncation within a corrupt range", truncation_in_corrupt_range),
    ("a partial repair of replaced entries", partly_repaired),
];

const SEGMENT: u64 = 4 << 10;
/// A segment size that fits a whole scenario.
const LARGE_SEGMENT: u64 = 64 << 10;
const FIRST_SEGMENT: &str = "log-00000000000000000001";
/// More entries than fit in one segment.
const ENTRIES: u64 = 16;
const ENTRY_BYTES: usize = 700;

fn message(error: StoreError) -> String {
    error.to_string()
}

/// Creates a log with `entries` entries, each in its own batch.
fn log_with(entries: u64, segment_size: u64) -> Result<(SimDisk, Opened<SimDisk>, Model), String> {
    let disk = SimDisk::new();
    let mut model = Model::default();
    let mut opened = open(&disk, segment_size).map_err(message)?;
    for _ in 0..entries {
        append_one(&mut opened, &mut model)?;
    }
    Ok((disk, opened, model))
}

/// Appends one entry to both the log and the model.
fn append_one(opened: &mut Opened<SimDisk>, model: &mut Model) -> Result<(), String> {
    let write = model.append(1, 100);
    apply_write(opened, model, write)
}

fn apply_write(
    opened: &mut Opened<SimDisk>,
    model: &mut Model,
    write: Write,
) -> Result<(), String> {
    *model = model.after(&write);
    opened.log.append(&[write]).error.map_or(Ok(()), |error| Err(message(error)))
}

/// Returns the first offset at which the first segment differs from `before`.
fn first_difference(disk: &SimDisk, before: &[u8]) -> Option<usize> {
    let content = disk.content(FIRST_SEGMENT)?;
    before.iter().zip(&content).position(|(one, other)| one != other)
}

fn flip_bit(disk: &SimDisk, at: usize) {
    let mut content = disk.content(FIRST_SEGMENT).unwrap_or_default();
    content[at] ^= 1;
    disk.put(FIRST_SEGMENT, content);
}

/// Fills the disk at each page of a write in turn. The write can be retried: no part takes effect.
fn disk_full() -> Result<(), String> {
    for free in (0..ENTRIES * 3 * PAGE as u64).step_by(PAGE) {
        let (disk, mut opened, before) = log_with(2, SEGMENT)?;
        let used = |disk: &SimDisk| {
            let names = disk.list().unwrap_or_default();
            let sizes = names.iter().filter_map(|name| disk.content(name)).map(|file| file.len());
            sizes.sum::<usize>() as u64
        };
        disk.limit(Some(used(&disk) + free));
        let Some(error) = write_several_batches(&mut opened, &before) else { continue };
        if !error.is_recoverable() {
            return Err(format!("a write with {free} bytes free stopped the log: {error}"));
        }
        check_unchanged(&disk, opened, &before)
            .map_err(|change| format!("a write rejected with {free} bytes free {change}"))?;
    }
    Ok(())
}

/// Refuses each disk write of one log write in turn, although its segment is allocated. Either the
/// log reports an unrecoverable error, or no part of the write takes effect.
fn overwrite_refused() -> Result<(), String> {
    for nth in 1..=ENTRIES {
        let (disk, mut opened, before) = log_with(2, SEGMENT)?;
        disk.refuse_write(nth);
        let Some(error) = write_several_batches(&mut opened, &before) else { continue };
        // After an unrecoverable error the node stops, so the log promises nothing about the write.
        if error.is_recoverable() {
            check_unchanged(&disk, opened, &before)
                .map_err(|change| format!("a write rejected at disk write {nth} {change}"))?;
        }
    }
    Ok(())
}

/// Returns the write's error, if any.
fn write_several_batches(opened: &mut Opened<SimDisk>, before: &Model) -> Option<StoreError> {
    // The truncation makes a partial write worse than none.
    let write = before.overwrite(1, ENTRIES, ENTRY_BYTES);
    opened.log.append(&[write]).error
}

/// Restarts the log, and compares it with its state before a rejected write.
fn check_unchanged(disk: &SimDisk, opened: Opened<SimDisk>, before: &Model) -> Result<(), String> {
    drop(opened);
    disk.kill();
    let opened = open(disk, SEGMENT).map_err(|error| format!("prevents a start: {error}"))?;
    let found = Model::of(&opened).map_err(|error| format!("prevents a read: {error}"))?;
    if found != *before {
        return Err(format!("changed the log from {before:?} to {found:?}"));
    }
    Ok(())
}

/// Reopens a log, then flips a bit in its last batches or zeroes them from some offset on. Recovery
/// must not mistake this for a torn tail: the identity records the log's end at the reopening.
fn corruption_after_recovery() -> Result<(), String> {
    let (disk, opened, model) = log_with(3, LARGE_SEGMENT)?;
    drop(opened);
    disk.kill();
    drop(open(&disk, SEGMENT).map_err(message)?);
    disk.kill();
    let names = disk.list().unwrap_or_default();
    let logs = names.iter().filter(|name| name.starts_with("log-"));
    for name in logs {
        let content = disk.content(name).unwrap_or_default();
        let end = content.iter().rposition(|byte| *byte != 0).map_or(0, |at| at + 1);
        let starts = [0, PAGE].map(|back| (end / PAGE * PAGE).saturating_sub(back));
        for at in starts.into_iter().flat_map(|start| start..start + 300).step_by(7) {
            let mut flipped = content.clone();
            flipped[at] ^= 0x10;
            let mut zeroed = content.clone();
            zeroed[at..].fill(0);
            for (change, content) in
                [("flipped", flipped), ("zeroed along with all later bytes", zeroed)]
            {
                let corrupt_disk = disk.fork();
                corrupt_disk.put(name, content);
                // A refusal to open the log is correct. Only a silently different log is a failure.
                let Ok(opened) = open(&corrupt_disk, SEGMENT) else { continue };
                let found = Model::of(&opened);
                if found.as_ref().is_ok_and(|found| *found != model) {
                    return Err(format!(
                        "byte {at} of {name} was {change}, and recovery returned {found:?}"
                    ));
                }
            }
        }
    }
    Ok(())
}

/// Flips a bit in the last batch, before anything else records that the batch was synced.
fn corruption_of_last_batch() -> Result<(), String> {
    let (disk, mut opened, mut model) = log_with(1, LARGE_SEGMENT)?;
    let intact = disk.content(FIRST_SEGMENT).unwrap_or_default();
    let write = model.append(2, ENTRY_BYTES);
    apply_write(&mut opened, &mut model, write)?;
    let start = first_difference(&disk, &intact).ok_or("nothing was written")?;
    drop(opened);
    disk.kill();
    for at in (start..start + 2 * ENTRY_BYTES).step_by(23) {
        let corrupt_disk = disk.fork();
        flip_bit(&corrupt_disk, at);
        if open(&corrupt_disk, LARGE_SEGMENT).is_ok() {
            return Err(format!("byte {at} was flipped, and recovery accepted the log"));
        }
    }
    Ok(())
}

/// A power cut leaves a prefix of a write, and the preceding batch is corrupt. Recovery must detect
/// the loss, unless no surviving part of the torn write shows that the batch existed.
fn corruption_before_torn_tail() -> Result<(), String> {
    for sectors in 1..4 {
        let (disk, mut opened, mut model) = log_with(1, LARGE_SEGMENT)?;
        let intact = disk.content(FIRST_SEGMENT).unwrap_or_default();
        append_one(&mut opened, &mut model)?;
        // The last batch before the torn one starts at the first changed byte.
        let Some(at) = first_difference(&disk, &intact) else { continue };
        disk.halt_after(1);
        let torn = model.append(1, 3 * ENTRY_BYTES);
        let _torn = opened.log.append(std::slice::from_ref(&torn));
        drop(opened);
        disk.crash(|unsynced| {
            CrashOutcome::Tear((0..unsynced.sectors()).map(|sector| sector < sectors).collect())
        });
        flip_bit(&disk, at + 100);
        if let Ok(opened) = open(&disk, LARGE_SEGMENT) {
            let found = Model::of(&opened).map_err(message)?;
            return Err(format!(
                "recovery accepted {found:?} as the complete log, expected {model:?}"
            ));
        }
    }
    Ok(())
}

/// Three entries are corrupt, and the log was later truncated within them. The gap must end at the
/// entry that replaced the first truncated one.
fn truncation_in_corrupt_range() -> Result<(), String> {
    let (disk, mut opened, mut model) = log_with(3, LARGE_SEGMENT)?;
    let intact = disk.content(FIRST_SEGMENT).unwrap_or_default();
    let to_corrupt = model.append(3, 100);
    apply_write(&mut opened, &mut model, to_corrupt)?;
    let at = first_difference(&disk, &intact).ok_or("nothing was written")?;
    append_one(&mut opened, &mut model)?;
    let replaced = model.overwrite(3, 1, 100);
    let last = replaced.entries.last().map(Entry::position).ok_or("nothing was replaced")?;
    apply_write(&mut opened, &mut model, replaced)?;
    append_one(&mut opened, &mut model)?;
    drop(opened);
    disk.kill();
    flip_bit(&disk, at + 200);
    let opened = open_with(&disk, LARGE_SEGMENT, OnLostData::Mend).map_err(message)?;
    let gaps: Vec<_> = opened.recovered.holes.iter().map(|gap| (gap.first, gap.last)).collect();
    if gaps != [(Index(4), last)] {
        return Err(format!("found the gaps {gaps:?}, expected one ending at {last}"));
    }
    Ok(())
}

/// A corrupt batch had replaced two entries, and only the second is repaired. The replaced entry
/// before it must not come back.
fn partly_repaired() -> Result<(), String> {
    let (disk, mut opened, mut model) = log_with(3, LARGE_SEGMENT)?;
    let intact = disk.content(FIRST_SEGMENT).unwrap_or_default();
    let replacing = model.overwrite(2, 2, 100);
    apply_write(&mut opened, &mut model, replacing.clone())?;
    let at = first_difference(&disk, &intact).ok_or("nothing was written")?;
    append_one(&mut opened, &mut model)?;
    disk.kill();
    flip_bit(&disk, at + 200);
    let (first, rest) = replacing.entries.split_first().ok_or("nothing was replaced")?;
    let mut opened = open_with(&disk, LARGE_SEGMENT, OnLostData::Mend).map_err(message)?;
    opened.log.mend(first.position(), rest).map_err(message)?;
    let gaps = opened.log.reload().map_err(message)?.holes;
    if !gaps.iter().map(|gap| gap.last).eq([first.position()]) {
        return Err(format!("expected a gap at {}, found {gaps:?}", first.position()));
    }
    Ok(())
}

#[test]
fn every_log_scenario_passes() {
    for (name, scenario) in SCENARIOS {
        assert_eq!(scenario(), Ok(()), "{name}");
    }
}
