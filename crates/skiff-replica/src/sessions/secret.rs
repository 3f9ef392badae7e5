//! The cluster's secret, which makes the random numbers of commands unpredictable.
//!
//! Every node draws a secret when it starts. From feature level 8 on, a leader writes its own into
//! the log: directly after the membership that raises the level, and in place of the no-op that
//! starts its term. So a leader need not know whether the cluster has a secret, and no command gets
//! ahead of one. The first of these entries counts, and the later ones are no-ops.
//!
//! For example, a new cluster's first leader starts its term at index 2, with the secret that the
//! cluster keeps for good. The first command is at index 3, as it would be after a no-op.

use bytes::{Buf, BufMut};
use skiff_core::{Index, Secret};

/// The secret of the first secret entry. All rules of feature level 8 start at that entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClusterSecret {
    /// The entry's index.
    pub since: Index,
    /// The entry's content.
    pub secret: Secret,
}

impl ClusterSecret {
    pub(super) fn put(&self, out: &mut Vec<u8>) {
        out.put_u64_le(self.since.0);
        out.put_slice(&self.secret.0);
    }

    pub(super) fn take(from: &mut &[u8]) -> Option<Self> {
        let since = Index(from.try_get_u64_le().ok()?);
        let mut secret = Secret([0; 16]);
        from.try_copy_to_slice(&mut secret.0).ok()?;
        Some(Self { since, secret })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        Checkpoint,
        sessions::{Rejections, Sessions},
    };

    fn table() -> Sessions {
        let mut table = Sessions::default();
        table.offer_secret(Index(2), Secret([b'Z'; 16]));
        table
    }

    #[test]
    fn the_first_secret_counts() {
        let mut later = table();
        later.offer_secret(Index(9), Secret([1; 16]));
        assert_eq!(later, table());
    }

    #[test]
    fn the_session_table_stores_the_secret() {
        let mut table = table();
        let rest = Sessions::default().encode();
        assert_eq!(table.encode(), [&[4, 2, 0, 0, 0, 0, 0, 0, 0][..], &[b'Z'; 16], &rest].concat());
        table.set_rejections(Some(Rejections::starting_after(Index(1))));
        let bytes = table.encode();
        assert_eq!(Sessions::decode(&bytes), Ok(table));
        assert!((1..bytes.len()).all(|end| Sessions::decode(&bytes[..end]).is_err()));
    }

    #[test]
    fn neither_a_digest_nor_debug_output_shows_the_secret() {
        let table = table();
        assert_eq!(table.digest(1), Sessions::default().digest(1));
        let checkpoint = Checkpoint::default().with_sessions(table.encode());
        let text = format!("{table:?} {checkpoint:?}");
        assert!(!text.contains("ZZ") && !text.contains("90, 90"), "{text}");
    }
}
