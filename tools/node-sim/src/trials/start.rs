//! The trials of "A volume without any free space" in `docs/limits.md`, in which a start creates a
//! segment of the log.
//!
//! That segment competes with the file `START-SPACE`. The file comes first if the segment is only
//! created ahead of time, and the segment comes first if the start needs it. In both trials, a
//! shortage of descriptors keeps the log from creating the segment while the volume has space.

use std::{fs, path::Path, time::Duration};

use tokio::time::sleep;

use super::Site;
use crate::world::{DATA_DIR, PAGE_BYTES};

/// Together over half of a default segment.
const WRITES: usize = 10;
const VALUE_BYTES: usize = 900_000;
const RESTARTS: usize = 4;
/// The documented size of the file `START-SPACE`.
const START_SPACE_BYTES: u64 = 2 << 20;
/// The size of the segments that [`at_end_of_segment`] needs.
pub(super) const SMALL_SEGMENT_BYTES: usize = 1 << 20;

/// Each start requests the next segment, which must not take the space for the next start.
pub(super) async fn without_next_segment(site: Site) {
    let machine = site.server.machine;
    let file = Path::new(DATA_DIR).join("START-SPACE");
    let start_space = || machine.operate(|| fs::metadata(&file).map_or(0, |it| it.len()));
    // An earlier start on a full volume may have kept less. A start with free space restores it.
    if start_space() < START_SPACE_BYTES {
        site.restart().await;
    }
    site.release_outbox().await;
    site.exhaust_descriptors();
    for _ in 0..WRITES {
        site.put("overwritten", VALUE_BYTES).await;
    }
    site.put("overwritten", 4).await;
    machine.fill(0);
    site.return_descriptors();

    for _ in 0..RESTARTS {
        machine.fill(0);
        site.restart().await;
        // The node takes its start space back in the background.
        sleep(Duration::from_secs(2)).await;
        let kept = start_space();
        require!(kept >= START_SPACE_BYTES, Space, "only {kept} bytes are kept for a start");
    }
    machine.unfill();
    site.write(1).await;
}

/// A start that must begin a segment must succeed, because a small one fits into the start space.
pub(super) async fn at_end_of_segment(site: Site) {
    let machine = site.server.machine;
    site.release_outbox().await;
    site.exhaust_descriptors();
    // Each write takes a page, until the log refuses one.
    for _ in 0..SMALL_SEGMENT_BYTES / PAGE_BYTES {
        if site.try_write(100).await.is_err() {
            break;
        }
    }
    // A power cut could empty `START-SPACE`, which the node does not sync.
    if let Some(process) = site.server.program.process() {
        process.kill();
    }
    site.return_descriptors();

    machine.fill(0);
    site.wait_until_running().await;
    machine.unfill();
    site.write(1).await;
}
