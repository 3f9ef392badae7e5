//! The directory tree of a CA and its holders, and crash-safe changes to it.
//!
//! A change has three stages: write the new keys and certificates to `ca/staged`, replace the
//! record, and update the holders' directories. Replacing the record commits the change. The next
//! command discards a change that was interrupted before that point, and completes any other.
//!
//! A command changes many files, which cannot be replaced together. Without a commit point, a crash
//! could leave a holder with a certificate that the record lacks, and that could never be revoked.
//!
//! ```text
//! ROOT/ca/record.json   every certificate ever issued, and the unfinished command
//! ROOT/ca/ca-ID.key     the private key of each trusted CA
//! ROOT/ca/staged/       the new keys and certificates of a change
//! ROOT/NAME/            a holder's tls.key, tls.crt, ca.crt and crl.pem
//! ```
//!
//! For example, suppose that `skiff cert renew certs a` is killed after it has replaced
//! `a/tls.key`, but not `a/tls.crt`. The record names the command as unfinished, so the next
//! `Tree::open` copies both files from `ca/staged`. If the operator has repeated the same command,
//! `is_resumed` keeps it from issuing a second certificate.

use std::{
    fs::File,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, ensure};

use super::{
    authority::Authority,
    files::{self, CA, CERT, CRL, KEY},
    names::CA_DIR,
    record::{Ca, Holder, Issued, Record, hex, next_step},
};
use crate::{
    clock,
    error::Failure,
    output::{self, quoted, timestamp},
};

const RECORD: &str = "record.json";
const LOCK: &str = "lock";
const STAGED: &str = "staged";
const REVOKED: &str = "revoked";

/// A locked tree. Changes stay in memory until [`Tree::commit`].
pub(super) struct Tree {
    pub(super) root: PathBuf,
    pub(super) record: Record,
    /// Identifies the running command, so that it recognises its own interrupted run.
    command: String,
    /// Whether opening the tree completed an interrupted run of the same command.
    pub(super) is_resumed: bool,
    /// File names and contents for `ca/staged`.
    staged: Vec<(String, String)>,
    _lock: File,
}

impl Tree {
    pub(super) fn record_path(root: &Path) -> PathBuf {
        root.join(CA_DIR).join(RECORD)
    }

    /// Checks that `root/ca` is absent, or was left by an `init` that committed nothing.
    pub(super) fn is_vacant(root: &Path) -> bool {
        let dir = root.join(CA_DIR);
        let leftovers = [LOCK, STAGED, &format!(".{RECORD}.new")];
        let Ok(entries) = dir.read_dir() else { return !files::exists(&dir) };
        entries.flatten().all(|entry| leftovers.iter().any(|name| entry.file_name() == *name))
    }

    /// Starts a new tree. Returns `None` if `root` already has a CA.
    pub(super) fn create(
        root: &Path,
        command: &str,
        cluster: &str,
        authority: &Authority,
    ) -> Result<Option<Self>> {
        files::create_dir(&root.join(CA_DIR))?;
        files::sync_ancestors(root)?;
        let lock = files::lock(&root.join(CA_DIR).join(LOCK))?;
        let record = Record::new(cluster.to_owned(), authority.ca.clone());
        let mut tree = Self::new(root, record, command, lock);
        tree.stage_key(authority);
        // Check again under the lock: a concurrent `init` may have committed meanwhile.
        Ok(Self::is_vacant(root).then_some(tree))
    }

    /// Locks an existing tree and completes an interrupted command.
    pub(super) fn open(root: &Path, command: &str) -> Result<Self, Failure> {
        let path = Self::record_path(root);
        if matches!(path.try_exists(), Ok(false)) || root.is_file() {
            return Err(Failure::usage(format!(
                "{} does not exist: give the directory that `skiff cert init` created, which \
                 contains `{CA_DIR}`",
                path.display()
            )));
        }
        let lock = files::lock(&root.join(CA_DIR).join(LOCK))?;
        let mut tree = Self::new(root, Record::load(&path)?, command, lock);
        if let Some(unfinished) = tree.record.unfinished.clone() {
            tree.complete()?;
            tree.is_resumed = unfinished == command;
            let unfinished = unfinished.escape_debug();
            output::note(format_args!("completed an interrupted command: {unfinished}"));
        }
        Ok(tree)
    }

    pub(super) fn holder_dir(&self, name: &str) -> PathBuf {
        self.root.join(name)
    }

    /// Where the directory of a revoked holder goes when its name is added again.
    pub(super) fn archive_dir(&self, revoked: &Issued) -> PathBuf {
        self.ca_file(REVOKED).join(format!("{}-{}", revoked.holder.name, hex(&revoked.serial)))
    }

    pub(super) fn ca_file(&self, name: &str) -> PathBuf {
        self.root.join(CA_DIR).join(name)
    }

    pub(super) fn stage_key(&mut self, authority: &Authority) {
        self.staged.push((Ca::key_file(&authority.ca.id), authority.key_pem()));
    }

    /// Issues a new key and certificate to each holder.
    pub(super) fn issue(&mut self, holders: Vec<Holder>) -> Result<()> {
        let authority = self.authority(&self.record.signer)?;
        let Ca { subject, not_after, .. } = &authority.ca;
        let step = next_step(self.record.rotation.as_ref());
        ensure!(
            *not_after >= clock::now(),
            "{subject:?} expired at {}; replace it, continuing with `skiff cert rotate-ca {} \
             {step}`",
            timestamp(*not_after),
            quoted(&self.root)
        );
        self.issue_by(&authority, holders)
    }

    /// Like [`Tree::issue`], but by a CA that may have expired.
    pub(super) fn issue_by(&mut self, authority: &Authority, holders: Vec<Holder>) -> Result<()> {
        for holder in holders {
            let new = authority.issue(&self.record.cluster, holder)?;
            let serial = hex(&new.issued.serial);
            self.staged.push((format!("{serial}.key"), new.key));
            self.staged.push((format!("{serial}.crt"), new.cert));
            self.record.issued.push(new.issued);
        }
        Ok(())
    }

    /// Signs a revocation list for each trusted CA, unless nothing was ever revoked.
    pub(super) fn sign_revocations(&mut self) -> Result<()> {
        if self.record.issued.iter().all(|issued| issued.revoked_at.is_none()) {
            return Ok(());
        }
        self.record.crl_number = self.record.crl_number.saturating_add(1);
        let list = |ca| self.authority(ca)?.revocation_list(&self.record);
        self.record.crl = Some(self.record.trusted().into_iter().map(list).collect::<Result<_>>()?);
        Ok(())
    }

    pub(super) fn commit(&mut self) -> Result<()> {
        let staging = self.ca_file(STAGED);
        // Discard the keys of a command that was interrupted before its commit.
        files::remove(&staging)?;
        files::create_dir(&staging)?;
        for (name, text) in self.staged.drain(..) {
            files::write(&staging.join(name), &text)?;
        }
        // Saving the record is the commit point, so all staged files must be durable by now.
        self.record.unfinished = Some(self.command.clone());
        self.record.save(&self.ca_file(RECORD))?;
        self.complete()
    }

    /// Loads the private key of `ca`.
    pub(super) fn authority(&self, ca: &Ca) -> Result<Authority> {
        let name = Ca::key_file(&ca.id);
        let path = self.ca_file(&name);
        let key = match self.staged.iter().find(|(staged, _)| *staged == name) {
            Some((_, key)) => Ok(key.clone()),
            None => files::read(&path),
        };
        key.and_then(|key| Authority::load(ca, &key)).with_context(|| {
            format!("cannot use the CA key {} (restore it from a backup)", path.display())
        })
    }

    fn new(root: &Path, record: Record, command: &str, lock: File) -> Self {
        let root = root.to_owned();
        let command = command.to_owned();
        Self { root, record, command, is_resumed: false, staged: Vec::new(), _lock: lock }
    }

    /// Applies a committed change to the directories, and records that it is finished.
    fn complete(&mut self) -> Result<()> {
        self.update_directories()
            .context("the change is incomplete (fix the cause and run the command again)")?;
        self.record.unfinished = None;
        self.record.save(&self.ca_file(RECORD))?;
        // The staged files go last, because a rerun needs them while the record says unfinished.
        files::remove(&self.ca_file(STAGED))
    }

    /// Makes the directories match the record. Repeating this is harmless.
    fn update_directories(&self) -> Result<()> {
        let staging = self.ca_file(STAGED);
        for name in self.record.trusted().into_iter().map(|ca| Ca::key_file(&ca.id)) {
            if files::exists(&staging.join(&name)) {
                files::rename(&staging.join(&name), &self.ca_file(&name))?;
            }
        }
        self.write_trust(&self.root.join(CA_DIR))?;
        for issued in self.record.active() {
            let dir = self.holder_dir(&issued.holder.name);
            let staged = staging.join(hex(&issued.serial));
            // Only a holder that this change issued a certificate to has staged files.
            if files::exists(&staged.with_extension("key")) {
                self.archive_predecessor(issued)?;
                files::create_dir(&dir)?;
                files::write(&dir.join(KEY), &files::read(&staged.with_extension("key"))?)?;
                files::write(&dir.join(CERT), &files::read(&staged.with_extension("crt"))?)?;
            }
            // An operator may have moved the directory to its holder.
            if files::exists(&dir) {
                self.write_trust(&dir)?;
            }
        }
        let mut dropped = self.record.dropped.iter();
        dropped.try_for_each(|id| files::remove(&self.ca_file(&Ca::key_file(id))))
    }

    /// Moves away the directory of a revoked holder whose name `issued` reuses.
    fn archive_predecessor(&self, issued: &Issued) -> Result<()> {
        let name = &issued.holder.name;
        let previous =
            self.record.issued.iter().rev().filter(|old| old.holder.name == *name).nth(1);
        let Some(revoked) = previous.filter(|old| old.revoked_at.is_some()) else { return Ok(()) };
        let dir = self.holder_dir(name);
        let archive = self.archive_dir(revoked);
        // The archive also marks this step as done, so it is created even if it stays empty.
        if files::exists(&archive) {
            return Ok(());
        }
        files::create_dir(&self.ca_file(REVOKED))?;
        if files::exists(&dir) {
            files::rename(&dir, &archive)
        } else {
            files::create_dir(&archive)
        }
    }

    /// Writes `ca.crt` and `crl.pem`, ordered so that every trusted CA has a list at all times.
    fn write_trust(&self, dir: &Path) -> Result<()> {
        let bundle = self.record.bundle();
        let mut contents = [(CA, Some(&bundle)), (CRL, self.record.crl.as_ref())];
        // A new CA's list must be in place before that CA is trusted. The last step of a rotation
        // needs the other order: the old CA must go before its list does.
        if self.record.rotation.is_some() {
            contents.reverse();
        }
        for (name, text) in contents {
            text.map_or(Ok(()), |text| files::write(&dir.join(name), text))?;
        }
        Ok(())
    }
}
