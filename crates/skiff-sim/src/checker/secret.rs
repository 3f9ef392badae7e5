//! The log has secrets only from feature level 8 on, and one precedes every command of that level.
//! Each node's session table has the first of them, also after a restart or a snapshot.

use skiff_replica::{
    ClusterSecret, Index,
    core::{Entry, Payload},
};

use crate::failure::{Verdict, must};

pub(crate) const SECRET_LEVEL: u32 = 8;

#[derive(Debug, Default)]
pub(crate) struct Secrets {
    /// Whether leaders start their terms with an entry. Otherwise a command may come first.
    pub(crate) precede_commands: bool,
    /// The last entry seen.
    last: Index,
    /// The level in use according to the membership entries.
    level: u32,
    first: Option<ClusterSecret>,
}

impl Secrets {
    /// A node has applied these entries, in a cluster that was created at `initial_level`.
    pub(crate) fn applied(&mut self, entries: &[Entry], initial_level: u32) -> Verdict {
        for entry in entries {
            if entry.index > self.last {
                self.last = entry.index;
                self.committed(entry, initial_level)?;
            }
        }
        Ok(())
    }

    fn committed(&mut self, entry: &Entry, initial_level: u32) -> Verdict {
        let is_in_use = self.level.max(initial_level) >= SECRET_LEVEL;
        let at = entry.position();
        match &entry.payload {
            Payload::Membership(members) => self.level = members.level,
            Payload::Secret(secret) => {
                self.first.get_or_insert(ClusterSecret { since: entry.index, secret: *secret });
                must(is_in_use, || format!("entry {at} has a secret before its level is in use"))?;
            }
            Payload::Command(_) | Payload::Session(_) if is_in_use && self.precede_commands => {
                must(self.first.is_some(), || format!("entry {at} precedes the secret"))?;
            }
            _ => {}
        }
        Ok(())
    }

    /// A node's session table has this secret after the entry at `index`.
    pub(crate) fn table(&self, index: Index, secret: Option<&ClusterSecret>) -> Verdict {
        let expected = self.first.as_ref().filter(|first| first.since <= index);
        must(secret == expected, || {
            format!("the session table at index {index} has {secret:?}, and not {expected:?}")
        })
    }
}
