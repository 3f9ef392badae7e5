//! Machine-readable error codes. They are part of the wire format.

use std::sync::{Mutex, PoisonError};

pub(super) const NOT_LEADER: &str = "ENOTLEADER";
pub(super) const BUSY: &str = "EBUSY";
pub(super) const FULL: &str = "ENOSPC";
pub(super) const UNWRITABLE: &str = "EUNWRITABLE";
pub(super) const TOO_LARGE: &str = "ETOOLARGE";
pub(super) const TIMEOUT: &str = "ETIMEOUT";
pub(super) const LEADERSHIP_LOST: &str = "ELEADERSHIPLOST";
pub(super) const DISCONNECTED: &str = "EDISCONNECTED";
pub(super) const STOPPED: &str = "ESTOPPED";
pub(super) const UNDECODABLE: &str = "EUNDECODABLE";
pub(super) const SESSION_EXPIRED: &str = "ESESSIONEXPIRED";
pub(super) const ACKNOWLEDGED: &str = "EACKNOWLEDGED";
pub(super) const SESSIONS_FULL: &str = "ESESSIONSFULL";
pub(super) const RESPONSE_LOST: &str = "ERESPONSELOST";
pub(super) const UNSUPPORTED: &str = "EUNSUPPORTED";
pub(super) const UPGRADE_REQUIRED: &str = "EUPGRADE";
pub(super) const NOT_REPLAYED: &str = "ENOTREPLAYED";
pub(super) const OTHER_INSTANCE: &str = "EOTHERINSTANCE";
pub(super) const DENIED: &str = "EDENIED";
pub(super) const DIVERGED: &str = "EDIVERGED";
pub(super) const KEY_REUSED: &str = "EKEYREUSED";

/// Peers choose the codes, so they must not be able to fill the memory.
const INTERNED_MAX: usize = 256;
const LENGTH_MAX: usize = 64;

/// A copy of a received code that outlives its error.
pub(super) fn intern(code: &str) -> &'static str {
    static INTERNED: Mutex<Vec<&str>> = Mutex::new(Vec::new());
    let mut interned = INTERNED.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(known) = interned.iter().find(|known| **known == code) {
        return known;
    }
    if interned.len() >= INTERNED_MAX || code.len() > LENGTH_MAX {
        return "EUNKNOWN";
    }
    let code = code.to_owned().leak();
    interned.push(code);
    code
}
