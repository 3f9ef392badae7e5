//! The addresses that a host advertises to clients: those at which a group has reached a member.
//!
//! An address that is merely dialled may be mistyped, and lead to another deployment. Each group
//! reports its changes when it publishes its status, so listing the addresses visits no group.

use std::{collections::BTreeMap, sync::Mutex, time::Duration};

use tokio::time::Instant;

use crate::threads::lock;

/// How long an address stays listed after the last group has lost it, so that a drained host can
/// still lead clients to its successors.
const LIFETIME: Duration = Duration::from_secs(600);

#[derive(Default)]
pub(crate) struct Neighbours(Mutex<BTreeMap<String, Neighbour>>);

struct Neighbour {
    /// The number of groups that reach a member there now.
    groups: usize,
    /// Applies only while that number is zero.
    expires_at: Instant,
}

impl Neighbour {
    fn is_listed(&self) -> bool {
        self.groups > 0 || Instant::now() < self.expires_at
    }
}

impl Neighbours {
    /// Records that a group which has reached the `old` addresses now reaches the `new` ones.
    pub(super) fn replace(&self, old: &[String], new: &[String]) {
        let expires_at = Instant::now() + LIFETIME;
        let mut all = lock(&self.0);
        for address in new {
            all.entry(address.clone()).or_insert(Neighbour { groups: 0, expires_at }).groups += 1;
        }
        for address in old {
            if let Some(neighbour) = all.get_mut(address) {
                neighbour.groups -= 1;
                neighbour.expires_at = expires_at;
            }
        }
        all.retain(|_, it| it.is_listed());
    }

    /// Up to `limit` addresses, the current ones first.
    pub(super) fn list(&self, limit: usize) -> Vec<String> {
        let all = lock(&self.0);
        let mut listed: Vec<_> = all.iter().filter(|(_, it)| it.is_listed()).collect();
        listed.sort_by_key(|(_, it)| it.groups == 0);
        listed.into_iter().take(limit).map(|(address, _)| address.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_address_expires_after_its_last_group_has_lost_it() {
        let neighbours = Neighbours::default();
        let both = ["a", "b"].map(str::to_owned);
        neighbours.replace(&[], &both);
        neighbours.replace(&[], &both[1..]);
        tokio::time::advance(LIFETIME).await;
        neighbours.replace(&both, &[]);
        assert_eq!(neighbours.list(9), ["b", "a"]);
        tokio::time::advance(LIFETIME).await;
        assert_eq!(neighbours.list(9), ["b"]);
    }
}
