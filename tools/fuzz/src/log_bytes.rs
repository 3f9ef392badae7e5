//! Fuzzes a log directory with arbitrary file contents. The log is either rejected or opened, with
//! bounded resources, and an opened log is usable.

use skiff_wal::disk::sim::{SECTOR, SimDisk};

use crate::{
    directory::{self, IDENTITY, segment_name, snapshot_name},
    source::Source,
};

/// The maximum length of a generated file.
const FILE_MAX: usize = 32 << 10;

/// Adds files to an empty directory, or mutates those of a valid one. The input chooses whether
/// each file's checksums are recomputed.
pub fn target(data: &[u8]) {
    let mut source = Source::new(data);
    let disk = if source.flag() { directory::example() } else { SimDisk::new() };
    for _ in 0..8 {
        if source.is_empty() {
            break;
        }
        let name = name(&mut source);
        let fixes_checksums = source.flag();
        let mut content = disk.content(&name).unwrap_or_default();
        mutate(&mut content, &mut source);
        if fixes_checksums {
            directory::seal(&mut content);
        }
        disk.put(&name, content);
    }
    directory::check(&disk);
}

fn name(source: &mut Source<'_>) -> String {
    match source.byte() {
        number @ 0..160 => segment_name(u64::from(number % 5) + 1),
        160..190 => IDENTITY.to_owned(),
        190..195 => "SYNCED".to_owned(),
        195..200 => "TAIL".to_owned(),
        200..230 => snapshot_name(u64::from(source.byte() % 4), u64::from(source.byte() % 4)),
        230..240 => segment_name(source.number()),
        240..245 => snapshot_name(source.number(), source.number()),
        245..250 => format!("{}.tmp", snapshot_name(1, 1)),
        _ => source.text(40),
    }
}

/// Overwrites `content` with short chunks at offsets chosen by the input.
fn mutate(content: &mut Vec<u8>, source: &mut Source<'_>) {
    for _ in 0..=source.pick(6) {
        let sector = usize::from(source.byte() % 8) * SECTOR;
        let at =
            directory::page_offset(sector + usize::from(source.short()) % SECTOR, content.len());
        let chunk = match source.byte() {
            0..150 => source.bytes(FILE_MAX),
            150..170 => b"SKIFFSEG",
            170..190 => b"SKIFFBAT",
            190..196 => b"SKIFFIDE",
            196..198 => b"SKIFFSYN",
            198..200 => b"SKIFFTAI",
            200..210 => b"SKIFFSNA",
            210..230 => &[0; SECTOR],
            _ => {
                content.truncate(at);
                continue;
            }
        };
        let end = (at + chunk.len()).min(FILE_MAX);
        content.resize(content.len().max(end), 0);
        content[at..end].copy_from_slice(&chunk[..end - at]);
    }
}
