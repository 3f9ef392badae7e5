//! Hashes and verifies passwords on blocking threads.
//!
//! A password may be any bytes over gRPC, and must be UTF-8 in JSON. The names of users and roles
//! must be UTF-8. The audit log records failed logins.

use std::{ops::RangeInclusive, sync::Arc, thread::available_parallelism, time::Duration};

use base64::prelude::{BASE64_STANDARD, Engine};
use bcrypt::{HashParts, Version};
use bytes::Bytes;
use tokio::{
    sync::Semaphore,
    time::{Instant, sleep},
};
use tonic::Code;

use super::verified::{Stage, Verified};
use crate::{error::Error, service::blocking};

/// etcd's default.
const COST: u32 = 10;
/// bcrypt ignores further bytes.
const PASSWORD_BYTES_MAX: usize = 72;
/// The costs that a client's hash may have. One login at a higher cost would hold up all others.
const COSTS: RangeInclusive<u32> = 4..=16;
const WAITERS_MAX: usize = 1024;
/// The interval at which expired entries of `Verified` are removed from memory.
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(crate) struct Passwords {
    threads: Arc<Semaphore>,
    waiters: Semaphore,
    verified: Arc<Verified>,
}

impl Passwords {
    /// Logins get half of the processors, so that a burst of them causes no election.
    pub(crate) fn new() -> Self {
        let threads = available_parallelism().map_or(1, |all| all.get().div_ceil(2));
        Self {
            threads: Arc::new(Semaphore::new(threads)),
            waiters: Semaphore::new(WAITERS_MAX),
            verified: Arc::new(Verified::new()),
        }
    }

    /// Forgets the remembered passwords that have expired. It never completes.
    pub(crate) async fn sweep(&self) {
        loop {
            sleep(SWEEP_INTERVAL).await;
            self.verified.remove_expired(Instant::now());
        }
    }

    /// The hash to store for a password, or for a hash in base64 that a client gives instead.
    pub(super) async fn hash(&self, password: Bytes, hashed: &str) -> Result<Bytes, Error> {
        let invalid = |reason| Error::other(Code::InvalidArgument, reason);
        if password.is_empty() && !hashed.is_empty() {
            let hash = BASE64_STANDARD
                .decode(hashed)
                .ok()
                .filter(|hash| parse(hash).is_some_and(|(_, cost)| COSTS.contains(&cost)));
            let reason =
                "skiff: hashedPassword is not a bcrypt hash in base64, with a cost of 4 to 16";
            return hash.map(Bytes::from).ok_or_else(|| invalid(reason));
        } else if password.len() > PASSWORD_BYTES_MAX {
            return Err(invalid("skiff: the password exceeds 72 bytes; choose a shorter one"));
        }
        let hash = self.run(move || bcrypt::hash_with_result(password, COST)).await?;
        let hash = hash.map_err(|error| Error::other(Code::Internal, error))?;
        Ok(hash.format_for_version(Version::TwoA).into())
    }

    /// Returns whether the password matches. A missing hash takes as long, so that the time does
    /// not reveal which users exist.
    pub(super) async fn verify(&self, mut password: Bytes, hash: Bytes) -> Result<bool, Error> {
        // This does not change bcrypt's result, and bounds the work on the runtime's thread.
        password.truncate(PASSWORD_BYTES_MAX);
        if self.verified.accepts(&hash, &password, Stage::Arrived, Instant::now()) {
            return Ok(true);
        }
        let verified = Arc::clone(&self.verified);
        self.run(move || {
            // In a burst, an earlier login has checked the same password while this one waited.
            if verified.accepts(&hash, &password, Stage::HasTurn, Instant::now()) {
                return true;
            }
            let is_match = matches_hash(&password, &hash);
            if is_match {
                verified.insert(&hash, &password, Instant::now());
            }
            is_match
        })
        .await
    }

    async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Error> {
        let _waiting = self.waiters.try_acquire().map_err(|_| Error::TooManyRequests)?;
        let turn = Arc::clone(&self.threads).acquire_owned().await;
        // The thread holds the turn, because it outlives a cancelled call.
        Ok(blocking(move || Ok((job(), turn))).await?.0)
    }
}

/// Checks a password with bcrypt, which takes its full time also for a missing or malformed hash.
fn matches_hash(password: &[u8], hash: &[u8]) -> bool {
    let Some((hash, _)) = parse(hash) else {
        let _unused = std::hint::black_box(bcrypt::hash(password, COST));
        return false;
    };
    bcrypt::verify(password, hash).unwrap_or(false)
}

/// A well-formed hash as text, and its cost.
fn parse(hash: &[u8]) -> Option<(&str, u32)> {
    let text = str::from_utf8(hash).ok().filter(|text| text.is_ascii())?;
    Some((text, text.parse::<HashParts>().ok()?.get_cost()))
}
