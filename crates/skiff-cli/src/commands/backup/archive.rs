//! A directory of backups that are named after their date, as `skiff backup --keep` writes them.
//!
//! A run writes `skiff-incoming.backup`, verifies it, and names it after the time and the instance.
//! If that name is taken, the backup gets the next free second. Only then are older backups
//! deleted. A file counts only if it has such a name, and a valid header and length. The date of a
//! file with any other name is its modification time.
//!
//! `skiff serve --backup-dir` looks for the newest backup every 10 s, and reads only the headers.

use std::{
    fs::{self, File, TryLockError},
    io,
    num::NonZeroUsize,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, ensure};
use skiff::{InstanceId, storage::SnapshotSource};
use skiff_wal::{
    backup::Backup,
    disk::{Disk, files::FileDisk},
    portable,
};
use tokio::time::sleep;

use crate::{
    clock::{now, seconds},
    error::Failure,
    filesystem, output, platform,
};

/// A backup has this name until it is verified, so the next run cleans up after a killed one.
const INCOMING: &str = "skiff-incoming.backup";

#[derive(Debug)]
pub(crate) struct Archive(pub(crate) PathBuf);

impl Archive {
    /// Waits for other backups to this directory. Returns the file to write the next one to, and
    /// the lock, if the file system has locks.
    pub(super) fn begin(&self) -> Result<(PathBuf, Option<File>), Failure> {
        let dir = self.0.display();
        // It is not created, because it may be on a volume that is not mounted.
        if !self.0.is_dir() {
            return Err(Failure::usage(format!("--keep needs an existing directory, not {dir}")));
        }
        // A running node holds the same lock, so the wait would never end.
        if filesystem::is_data_directory(&self.0) {
            return Err(Failure::usage(format!(
                "{dir} is a data directory, and cannot hold backups; name another \
                 directory. To back up a stopped node, add --data-dir {dir}"
            )));
        }
        let lock = platform::open_directory_lock(&self.0).ok();
        if let Some(lock) = &lock
            && matches!(lock.try_lock(), Err(TryLockError::WouldBlock))
        {
            output::note(format_args!("waiting for another backup to {dir}"));
            lock.lock().with_context(|| format!("cannot lock {dir}"))?;
        }
        Ok((self.0.join(INCOMING), lock))
    }

    /// The first second from `date` for which the instance has no backup yet. Waits for it if it is
    /// the next one, because a backup with a future date is not counted.
    pub(super) async fn free_date(&self, mut date: i64, instance: InstanceId) -> i64 {
        while self.0.join(name(date, instance)).symlink_metadata().is_ok() {
            date += 1;
        }
        if date > now() {
            sleep(Duration::from_secs(1)).await;
        }
        date
    }

    /// Gives the incoming backup its name, and returns its path.
    pub(super) fn add(&self, date: i64, instance: InstanceId) -> Result<PathBuf, Failure> {
        let name = name(date, instance);
        let disk = FileDisk::new(&self.0);
        // The new name must be durable before `prune` deletes older backups. Where that cannot be
        // ensured, they are still deleted, or the volume would fill up.
        let can_sync = skiff::internal::can_sync_directory(&self.0);
        let mut renamed = disk.rename(INCOMING, &name);
        if can_sync {
            renamed = renamed.and_then(|()| disk.sync_dir());
        }
        renamed.with_context(|| format!("cannot rename {INCOMING} in {}", self.0.display()))?;
        Ok(self.0.join(name))
    }

    /// Deletes the instance's backups from before `date` until, with that one, `keep` are left.
    /// Returns their paths.
    pub(super) fn prune(
        &self,
        date: i64,
        instance: InstanceId,
        keep: NonZeroUsize,
    ) -> anyhow::Result<Vec<PathBuf>> {
        // Only complete backups of this instance count. Otherwise the backups of another cluster,
        // or truncated files, could displace the good ones.
        let mut own = Vec::new();
        for (_, path) in self.list()?.into_iter().filter(|(other, _)| *other < date) {
            match instance_of(&path) {
                Ok(other) => own.extend((other == instance).then_some(path)),
                Err(error) => output::note(format_args!(
                    "{} is kept, but not counted: {error}",
                    path.display()
                )),
            }
        }
        let old: Vec<_> = own.into_iter().skip(keep.get() - 1).collect();
        for path in &old {
            portable::remove_file(path).with_context(|| path.display().to_string())?;
        }
        Ok(old)
    }

    /// The Unix time of the instance's newest backup.
    pub(crate) fn newest(&self, instance: InstanceId) -> io::Result<Option<i64>> {
        // A date from a wrong clock must not hide that later backups fail.
        let mut past = self.list()?.into_iter().filter(|(date, _)| *date <= now());
        Ok(past.find(|(_, path)| instance_of(path).is_ok_and(|own| own == instance)).map(|it| it.0))
    }

    /// The dated files, newest first.
    fn list(&self) -> io::Result<Vec<(i64, PathBuf)>> {
        let mut all = Vec::new();
        for entry in fs::read_dir(&self.0)? {
            let path = entry?.path();
            all.extend(date_in_name(&path).filter(|_| path.is_file()).map(|date| (date, path)));
        }
        all.sort_by(|one, other| other.cmp(one));
        Ok(all)
    }
}

/// The Unix time of a backup file and the source of that time. The format has no field for it.
pub(crate) fn date_of(path: &Path) -> Option<(i64, &'static str)> {
    let file = fs::metadata(path).ok().filter(fs::Metadata::is_file)?;
    match date_in_name(path) {
        Some(date) => Some((date, "name")),
        None => Some((seconds(file.modified().ok()?), "modification time")),
    }
}

/// Checks the file's header and length, but not its content.
fn instance_of(path: &Path) -> anyhow::Result<InstanceId> {
    let backup = Backup::open(path)?;
    if let Some(last) = backup.info().size.checked_sub(1) {
        ensure!(!backup.read_at(last, 1)?.is_empty(), "it is truncated");
    }
    Ok(backup.info().meta.instance)
}

fn name(date: i64, instance: InstanceId) -> String {
    // Windows allows no colon in a file name.
    format!("skiff-{}-{instance}.backup", output::timestamp(date).replace(':', "."))
}

/// The Unix time in a name that `Archive::add` wrote; `None` for any other name.
fn date_in_name(path: &Path) -> Option<i64> {
    let name = path.file_name()?.to_str()?.strip_prefix("skiff-")?.strip_suffix(".backup")?;
    let is_instance = |text: &str| text.len() == 8 && u32::from_str_radix(text, 16).is_ok();
    let (date, _) = name.rsplit_once('-').filter(|(_, rest)| is_instance(rest))?;
    humantime::parse_rfc3339(&date.replace('.', ":")).ok().map(seconds)
}
