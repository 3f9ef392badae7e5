//! Remembers the passwords that bcrypt has recently accepted.
//!
//! etcd's Go client logs in for every stream, so a restart causes a burst of logins with few
//! distinct passwords. bcrypt is slow on purpose, and only has to check each of them once.
//!
//! An entry belongs to a stored bcrypt hash, not to a user. A login looks up its user's current
//! hash, so a changed password or a deleted user finds no entry. The entry holds an HMAC of the
//! password, under a random key that never leaves the process.
//!
//! A fast check must not make guessing fast: a client could send a guess, and cancel it unless it
//! succeeds at once. After one wrong password, an entry therefore serves only the logins that have
//! waited for their turn at bcrypt, where a wrong guess costs a full check.
//! An entry lasts for one minute.

use std::{collections::BTreeMap, fmt, sync::Mutex, time::Duration};

use bytes::Bytes;
use ring::{
    hmac::{self, HMAC_SHA256, Key, Tag},
    rand::SystemRandom,
};
use tokio::time::Instant;

use crate::lock;

/// The time from the check by bcrypt. A use does not extend it.
const LIFETIME: Duration = Duration::from_secs(60);
const ENTRIES_MAX: usize = 4096;

pub(super) struct Verified {
    /// `None` if the operating system provides no random numbers. Nothing is remembered then.
    key: Option<Key>,
    /// By bcrypt hash.
    entries: Mutex<BTreeMap<Bytes, Entry>>,
}

struct Entry {
    tag: Tag,
    expires_at: Instant,
    /// Whether a login has presented another password.
    is_contested: bool,
}

/// How far a login has come.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    Arrived,
    /// The login has its turn, and bcrypt checks any password that is not remembered.
    HasTurn,
}

impl Verified {
    pub(super) fn new() -> Self {
        let key = Key::generate(HMAC_SHA256, &SystemRandom::new()).ok();
        Self { key, entries: Mutex::default() }
    }

    /// Returns whether the password is known to match the hash. If not, it may still match.
    pub(super) fn accepts(&self, hash: &[u8], password: &[u8], stage: Stage, now: Instant) -> bool {
        let Some(key) = &self.key else { return false };
        let mut entries = lock(&self.entries);
        let Some(entry) = entries.get_mut(hash) else { return false };
        if entry.expires_at <= now || (entry.is_contested && stage == Stage::Arrived) {
            return false;
        }
        // This compares in constant time.
        let is_match = hmac::verify(key, &message(hash, password), entry.tag.as_ref()).is_ok();
        entry.is_contested |= !is_match;
        is_match
    }

    /// Records that bcrypt has accepted the password. At the limit, it replaces the oldest entry.
    pub(super) fn insert(&self, hash: &[u8], password: &[u8], now: Instant) {
        let Some(key) = &self.key else { return };
        let tag = hmac::sign(key, &message(hash, password));
        let mut entries = lock(&self.entries);
        let entry = Entry { tag, expires_at: now + LIFETIME, is_contested: false };
        // The stored hash can be a slice of a large buffer, which a clone would keep alive.
        entries.insert(Bytes::copy_from_slice(hash), entry);
        if entries.len() > ENTRIES_MAX {
            let oldest = entries.iter().min_by_key(|(_, entry)| entry.expires_at);
            if let Some(hash) = oldest.map(|(hash, _)| hash.clone()) {
                entries.remove(&hash);
            }
        }
    }

    pub(super) fn remove_expired(&self, now: Instant) {
        lock(&self.entries).retain(|_, entry| entry.expires_at > now);
    }
}

impl fmt::Debug for Verified {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Verified").finish_non_exhaustive()
    }
}

/// The hash includes its salt, so two users with the same password get different tags.
fn message(hash: &[u8], password: &[u8]) -> Vec<u8> {
    [hash, password].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_serves_only_its_hash_and_expires_although_it_is_used() {
        let verified = Verified::new();
        let start = Instant::now();
        verified.insert(b"hash", b"right", start);
        assert!(!verified.accepts(b"other", b"right", Stage::HasTurn, start));
        assert!(verified.accepts(b"hash", b"right", Stage::Arrived, start + LIFETIME / 2));
        assert!(!verified.accepts(b"hash", b"right", Stage::HasTurn, start + LIFETIME));
        verified.remove_expired(start + LIFETIME);
        assert!(lock(&verified.entries).is_empty());
    }

    #[test]
    fn after_a_wrong_password_every_login_needs_a_turn() {
        let verified = Verified::new();
        let now = Instant::now();
        verified.insert(b"hash", b"right", now);
        assert!(!verified.accepts(b"hash", b"wrong", Stage::Arrived, now));
        assert!(!verified.accepts(b"hash", b"wrong", Stage::HasTurn, now));
        assert!(verified.accepts(b"hash", b"right", Stage::HasTurn, now));
        assert!(!verified.accepts(b"hash", b"right", Stage::Arrived, now));
    }

    #[test]
    fn the_oldest_entry_is_replaced_at_the_limit() {
        let verified = Verified::new();
        let start = Instant::now();
        let later = start + LIFETIME / 2;
        verified.insert(b"oldest", b"right", start);
        for number in 0..ENTRIES_MAX {
            verified.insert(&number.to_be_bytes(), b"right", later);
        }
        assert_eq!(lock(&verified.entries).len(), ENTRIES_MAX);
        assert!(!verified.accepts(b"oldest", b"right", Stage::HasTurn, later));
    }
}
