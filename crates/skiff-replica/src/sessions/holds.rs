//! Feed holds: the named positions after which every node keeps its log. They are replicated with
//! the session table, and changed by `session` entries.

use bytes::{Buf, BufMut, Bytes};
use skiff_core::Index;
use skiff_storage::InstanceId;

use crate::error::Refused;

/// The tags continue those of [`SessionEntry`](super::SessionEntry).
const HOLD: u8 = 5;
const RELEASE: u8 = 6;
/// A hold covers fewer changes of holds than this, or those entries could fill the disk. One change
/// of every hold must stay well below it, or idle consumers would keep each other advancing.
const COVERED_MAX: u64 = 4 * FeedHold::COUNT_MAX as u64;

/// A consumer's position in the change feed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FeedHold {
    /// The consumer's name.
    pub name: String,
    /// The instance whose log is held. A hold of another instance has no effect.
    pub instance: InstanceId,
    /// The last entry that the consumer no longer needs.
    pub index: Index,
}

impl FeedHold {
    /// The most holds of a cluster.
    pub const COUNT_MAX: usize = 256;
    /// The longest name in bytes.
    pub const NAME_MAX: usize = 128;

    /// A hold on the entries after `index`.
    #[must_use]
    pub const fn new(name: String, instance: InstanceId, index: Index) -> Self {
        Self { name, instance, index }
    }

    fn put(&self, out: &mut Vec<u8>) {
        put_name(&self.name, out);
        out.put_u128_le(self.instance.0);
        out.put_u64_le(self.index.0);
    }

    fn take(from: &mut &[u8]) -> Option<Self> {
        let name = take_name(from)?;
        let instance = InstanceId(from.try_get_u128_le().ok()?);
        Some(Self { name, instance, index: Index(from.try_get_u64_le().ok()?) })
    }
}

/// The payload of a `session` entry that changes a [`FeedHold`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum HoldChange {
    /// Creates or advances a hold. Within an instance, a hold never moves back.
    Hold(FeedHold),
    /// Removes the hold of this name, if there is one.
    Release(String),
}

impl HoldChange {
    /// Encodes the change.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        match self {
            Self::Hold(hold) => {
                out.put_u8(HOLD);
                hold.put(&mut out);
            }
            Self::Release(name) => {
                out.put_u8(RELEASE);
                put_name(name, &mut out);
            }
        }
        out.into()
    }

    /// Decodes a change. `None` for any other bytes, such as a [`SessionEntry`](super::SessionEntry).
    #[must_use]
    #[inline]
    pub fn decode(mut bytes: &[u8]) -> Option<Self> {
        let change = match bytes.try_get_u8().ok()? {
            HOLD => Self::Hold(FeedHold::take(&mut bytes)?),
            RELEASE => Self::Release(take_name(&mut bytes)?),
            _ => return None,
        };
        bytes.is_empty().then_some(change)
    }

    /// The hold's name.
    #[must_use]
    pub fn name(&self) -> &str {
        let (Self::Hold(FeedHold { name, .. }) | Self::Release(name)) = self;
        name
    }

    /// Whether the name has 1 to [`FeedHold::NAME_MAX`] bytes and no control character.
    #[must_use]
    pub fn has_valid_name(&self) -> bool {
        let name = self.name();
        (1..=FeedHold::NAME_MAX).contains(&name.len()) && !name.contains(char::is_control)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Holds {
    /// In order of name.
    list: Vec<FeedHold>,
    /// The latest run of entries that only changed holds.
    run: HoldRun,
}

/// Consecutive entries that only changed holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct HoldRun {
    /// The index before the first entry.
    before: Index,
    /// The index of the last entry.
    last: Index,
}

impl Holds {
    pub(super) fn list(&self) -> &[FeedHold] {
        &self.list
    }

    /// Applies the entry at `index`.
    pub(super) fn apply(&mut self, index: Index, change: HoldChange) -> Result<(), Refused> {
        match (self.find(change.name()), change) {
            (Ok(at), HoldChange::Hold(hold)) => {
                let held = &mut self.list[at];
                if held.instance != hold.instance || held.index < hold.index {
                    *held = hold;
                }
            }
            (Err(_), HoldChange::Hold(_)) if self.list.len() >= FeedHold::COUNT_MAX => {
                let reason = format!("the limit of {} feed holds is reached", FeedHold::COUNT_MAX);
                return Err(Refused::SessionsFull { reason });
            }
            (Err(at), HoldChange::Hold(hold)) => self.list.insert(at, hold),
            (Ok(at), HoldChange::Release(_)) => drop(self.list.remove(at)),
            (Err(_), HoldChange::Release(_)) => {}
        }
        self.run = match self.run {
            // A table without holds does not store the run.
            _ if self.list.is_empty() => HoldRun::default(),
            HoldRun { before, last } if last.next() == index => HoldRun { before, last: index },
            _ => HoldRun { before: index.prev(), last: index },
        };
        Ok(())
    }

    pub(super) fn covers(&self, hold: &FeedHold) -> bool {
        let HoldRun { before, last } = self.run;
        let Ok(held) = self.find(&hold.name).map(|at| &self.list[at]) else { return false };
        let distance = hold.index.0.saturating_sub(held.index.0);
        let is_in_run = before <= held.index && hold.index <= last;
        held.instance == hold.instance && (distance == 0 || (is_in_run && distance < COVERED_MAX))
    }

    /// No bytes if there is no hold.
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        if !self.list.is_empty() {
            for number in [self.run.before.0, self.run.last.0, self.list.len() as u64] {
                out.put_u64_le(number);
            }
            self.list.iter().for_each(|hold| hold.put(&mut out));
        }
        out
    }

    pub(super) fn take(from: &mut &[u8]) -> Option<Self> {
        let mut number = || from.try_get_u64_le().ok();
        let run = HoldRun { before: Index(number()?), last: Index(number()?) };
        let count = number()?;
        let list: Vec<_> = (0..count).map(|_| FeedHold::take(from)).collect::<Option<_>>()?;
        let is_valid = count > 0 && list.is_sorted_by(|one, next| one.name < next.name);
        is_valid.then_some(Self { list, run })
    }

    fn find(&self, name: &str) -> Result<usize, usize> {
        self.list.binary_search_by(|hold| hold.name.as_str().cmp(name))
    }
}

fn put_name(name: &str, out: &mut Vec<u8>) {
    out.put_u64_le(name.len() as u64);
    out.put_slice(name.as_bytes());
}

fn take_name(from: &mut &[u8]) -> Option<String> {
    let length = usize::try_from(from.try_get_u64_le().ok()?).ok()?;
    String::from_utf8(from.split_off(..length)?.to_vec()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sessions::Sessions;

    fn hold(name: &str, instance: u128, index: u64) -> FeedHold {
        FeedHold::new(name.to_owned(), InstanceId(instance), Index(index))
    }

    #[test]
    fn a_hold_moves_back_only_to_another_instance() {
        let mut holds = Holds::default();
        for (instance, index, expected) in [(1, 5, 5), (1, 3, 5), (1, 6, 6), (2, 2, 2)] {
            holds.apply(Index(9), HoldChange::Hold(hold("a", instance, index))).unwrap();
            assert_eq!(holds.list(), [hold("a", instance, expected)]);
        }
    }

    #[test]
    fn holds_change_the_encoding_and_the_digest_only_while_they_exist() {
        let empty = Sessions::default();
        let mut table = Sessions::default();
        table.change_hold(Index(9), HoldChange::Hold(hold("a", 1, 5))).unwrap();
        let bytes = table.encode();
        assert_eq!(Sessions::decode(&bytes).as_ref(), Ok(&table));
        assert!((1..bytes.len()).all(|end| Sessions::decode(&bytes[..end]).is_err()));
        assert!(bytes[0] != empty.encode()[0] && table.digest(1) != empty.digest(1));
        table.change_hold(Index(10), HoldChange::Release("a".to_owned())).unwrap();
        assert_eq!(table, empty);
    }
}
