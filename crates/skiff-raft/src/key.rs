//! Turns a caller's key and command into the two hashes that the cluster remembers.
//!
//! The hashes are stored, so their functions must stay the same from release to release.

use bytes::Bytes;
use siphasher::sip::SipHasher24;
use skiff_replica::{CommandError, Outcome, SessionAsk, SessionId};
use xxhash_rust::xxh3::xxh3_64;

/// The request for a command with a key. `fingerprint` is the command's own, if it has one.
pub(crate) fn keyed(
    key: &[u8],
    fingerprint: Option<u64>,
    command: Bytes,
) -> Result<SessionAsk, CommandError> {
    // A missing HTTP header must not make all requests repetitions of the first.
    if key.is_empty() {
        let reason = "the key is empty: give each command a key of its own".to_owned();
        return Err(CommandError::Undecodable { reason, outcome: Outcome::NotApplied });
    }
    let fingerprint = fingerprint.unwrap_or_else(|| xxh3_64(&command)).max(1);
    // Users choose the keys. With XXH3, one could construct a key that has the hash of another's.
    let key = SessionId::drawn(SipHasher24::new().hash(key)).0;
    Ok(SessionAsk::Keyed { key, fingerprint, command })
}

#[cfg(test)]
mod tests {
    use std::collections::{HashMap, HashSet};

    use serde::{Deserialize, Serialize};
    use skiff_replica::Encoded;

    use super::*;

    #[derive(Serialize, Deserialize)]
    struct Old {
        list: Vec<u8>,
        map: HashMap<u8, u8>,
        set: HashSet<u8>,
    }

    #[derive(Serialize, Deserialize)]
    struct New {
        list: Vec<u8>,
        map: HashMap<u8, u8>,
        set: HashSet<u8>,
        note: Option<String>,
    }

    fn old(list: [u8; 2]) -> Old {
        Old { list: list.into(), map: (0..50).map(|n| (n, n)).collect(), set: (0..50).collect() }
    }

    #[test]
    fn equal_commands_have_one_fingerprint_and_others_do_not() {
        let first = old([1, 2]).fingerprint();
        assert_eq!(old([1, 2]).fingerprint(), first);
        assert_ne!(old([2, 1]).fingerprint(), first);
        let new = |note: Option<&str>| {
            let Old { list, map, set } = old([1, 2]);
            New { list, map, set, note: note.map(str::to_owned) }.fingerprint()
        };
        assert_eq!(new(None), first);
        assert_ne!(new(Some("")), first);
    }

    #[test]
    fn the_stored_hashes_stay_the_same() {
        let ask = keyed(b"order-1", old([1, 2]).fingerprint(), Bytes::new()).unwrap();
        let SessionAsk::Keyed { key, fingerprint, .. } = ask else { panic!("{ask:?}") };
        assert_eq!([key, fingerprint], [18_325_999_870_927_647_135, 8_594_113_765_676_871_964]);
    }
}
