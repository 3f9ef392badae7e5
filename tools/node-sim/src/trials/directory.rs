//! The trial of "Deleted directory" in `docs/storage-faults.md`.
//!
//! A directory is moved away, and a copy takes its path, as when another volume is mounted there.
//! The copy belongs to another node, so it must stay unchanged. The node must resume without a
//! restart once its own directory is back.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use fastrand::Rng;
use tokio::time::{sleep, timeout};

use super::{
    files::{MOVED, rename},
    site::Site,
};
use crate::{operator::files_below, plan::Topology, world::DATA_DIR};

const FOREIGN_CONTENT: &[u8] = b"foreign";

pub(super) async fn replaced(site: Site, rng: &mut Rng) {
    let machine = site.server.machine;
    let is_host = site.world.plan.topology == Topology::Hosts;
    let is_whole_host = is_host && rng.bool();
    site.snapshot().await;
    site.write(1).await;
    let mut directory = site.directory().await;
    if is_whole_host {
        site.create_spare_group("spare", false).await;
        directory = DATA_DIR.into();
    }
    // A file operation in flight could not know of the replacement.
    sleep(Duration::from_secs(5)).await;

    let before = machine.operate(|| {
        rename(&directory, MOVED);
        imitate(MOVED.as_ref(), &directory);
        contents(&directory)
    });
    let require_unchanged = || {
        let after = machine.operate(|| contents(&directory));
        let mut changed: Vec<&PathBuf> = before.keys().chain(after.keys()).collect();
        changed.retain(|file| before.get(*file) != after.get(*file));
        require!(changed.is_empty(), Instances, "files of another directory changed: {changed:?}");
    };
    let _may_be_refused = site.try_write(100).await;
    let _may_fail = site.try_snapshot().await;
    if is_whole_host {
        // A deletion that fails returns the files that it has renamed. Slow syncs let the trial
        // see them meanwhile, as their owner could.
        machine.slow_disk(Duration::from_secs(1), Duration::from_millis(100));
        let mut deletion = Box::pin(site.try_delete_spare_group());
        let deleted = loop {
            match timeout(Duration::from_millis(10), &mut deletion).await {
                Ok(deleted) => break deleted,
                Err(_) => require_unchanged(),
            }
        };
        note!("the deletion in a displaced host: {deleted:?}");
    }
    sleep(Duration::from_secs(10)).await;

    require_unchanged();
    machine.operate(|| {
        fs::remove_dir_all(&directory).expect("the directory exists");
        rename(MOVED, &directory);
    });
    site.write(1).await;
    site.wait_until_serving().await;
}

/// Creates a tree with the same names as `original`, but other contents.
fn imitate(original: &Path, copy: &Path) {
    fs::create_dir(copy).expect("the path is free");
    // The deletion of an empty directory would not show in the contents.
    fs::write(copy.join("machine-foreign"), FOREIGN_CONTENT).expect("the volume has space");
    for entry in fs::read_dir(original).expect("the directory exists").flatten() {
        let target = copy.join(entry.file_name());
        if entry.path().is_dir() {
            imitate(&entry.path(), &target);
        } else {
            fs::write(target, FOREIGN_CONTENT).expect("the volume has space");
        }
    }
}

fn contents(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut contents = BTreeMap::new();
    for file in files_below(directory) {
        let content = fs::read(&file).expect("the file exists");
        contents.insert(file, content);
    }
    contents
}
