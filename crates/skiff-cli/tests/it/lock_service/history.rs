//! The clients' observations, and their check against the feed.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde_json::Value;

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub(super) struct Lock {
    pub(super) owner: String,
    pub(super) token: u64,
    expires: u64,
}

/// The body of a response: a lock's holder as of a log index.
#[derive(Clone, Debug, Deserialize)]
pub(super) struct Observation {
    pub(super) index: u64,
    pub(super) holder: Option<Lock>,
}

/// A line of the feed.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub(super) struct Applied {
    pub(super) index: u64,
    time: u64,
    command: (String, Value),
}

#[derive(Default)]
pub(super) struct History {
    /// How often each action on each lock was sent.
    pub(super) attempts: BTreeMap<(String, String), usize>,
    /// By index: the command, and whether it succeeded.
    pub(super) acknowledged: BTreeMap<u64, ((String, Value), bool)>,
    /// The results of commands and reads, with the lock's name.
    pub(super) observations: Vec<(String, Observation)>,
}

/// One period in which a lock was held, according to the feed.
#[derive(Debug)]
struct Grant {
    name: String,
    /// The lock after each command that granted or extended it.
    versions: BTreeMap<u64, Lock>,
    /// The index of its release, or of the first command at or after its deadline.
    ended_at: Option<u64>,
}

impl History {
    pub(super) fn last_index(&self) -> u64 {
        self.acknowledged.keys().next_back().copied().unwrap_or(0)
    }

    /// The number of acknowledged commands that granted a lock.
    pub(super) fn grants(&self) -> usize {
        let is_grant =
            |seen: &Observation| seen.holder.as_ref().is_some_and(|l| l.token == seen.index);
        let grants = self.observations.iter().map(|(_, seen)| seen).filter(|seen| is_grant(seen));
        grants.map(|seen| seen.index).collect::<BTreeSet<_>>().len()
    }

    pub(super) fn check(&self, feed: &[Applied]) {
        self.check_feed(feed);
        let (grants, failed) = replay(feed);
        for (index, (command, is_done)) in &self.acknowledged {
            assert_eq!(*is_done, !failed.contains(index), "the result of {command:?} at {index}");
        }
        // The grants of a lock are disjoint in log time and have increasing tokens. So a match
        // rules out a second holder, an early expiry, and a lock that returns after its end.
        for (name, seen) in &self.observations {
            let is_open = |grant: &&Grant| grant.ended_at.is_none_or(|end| seen.index < end);
            let mut open = grants.iter().filter(|grant| grant.name == *name).filter(is_open);
            let holder = open.find_map(|grant| grant.versions.range(..=seen.index).next_back());
            let holder = holder.map(|(_, lock)| lock);
            assert_eq!(seen.holder.as_ref(), holder, "the holder of {name} at {}", seen.index);
        }
        check_timers(feed, &grants);
    }

    /// The feed is in order, has every acknowledged command, and has no command more often than it
    /// was sent.
    fn check_feed(&self, feed: &[Applied]) {
        for pair in feed.windows(2) {
            assert!(pair[0].index < pair[1].index && pair[0].time <= pair[1].time, "{pair:?}");
        }
        for (index, (command, _)) in &self.acknowledged {
            let found = feed.binary_search_by_key(index, |applied| applied.index);
            assert_eq!(found.map(|at| &feed[at].command), Ok(command), "at index {index}");
        }
        let mut attempts = self.attempts.clone();
        for Applied { index, command: (name, action), .. } in feed {
            if action != "expire" {
                let left = attempts.entry((name.clone(), action.to_string())).or_default();
                assert!(*left > 0, "{action} at {index} was applied more often than it was sent");
                *left -= 1;
            }
        }
    }
}

/// Derives the grants from the feed, and the indexes of the commands that must fail.
fn replay(feed: &[Applied]) -> (Vec<Grant>, BTreeSet<u64>) {
    let mut grants = Vec::<Grant>::new();
    let mut failed = BTreeSet::new();
    let latest = |grant: &Grant| grant.versions.values().next_back().unwrap().clone();
    for &Applied { index, time, command: (ref name, ref action) } in feed {
        let mut held = None;
        for grant in grants.iter_mut().filter(|grant| grant.ended_at.is_none()) {
            if latest(grant).expires <= time {
                grant.ended_at = Some(index);
            } else if grant.name == *name {
                held = Some((latest(grant), grant));
            }
        }
        let Some((verb, args)) = action.as_object().and_then(|it| it.iter().next()) else {
            continue;
        };
        let expires = time + args["ttl_ms"].as_u64().unwrap_or(0) * 1_000_000;
        let is_own = |lock: &Lock| args["token"] == lock.token || args["owner"] == lock.owner;
        match (verb.as_str(), held) {
            ("acquire", None) => {
                let owner = args["owner"].as_str().unwrap().to_owned();
                let versions = [(index, Lock { owner, token: index, expires })].into();
                grants.push(Grant { name: name.clone(), versions, ended_at: None });
            }
            ("release", Some((lock, grant))) if is_own(&lock) => grant.ended_at = Some(index),
            ("release", _) => {}
            (_, Some((lock, grant))) if is_own(&lock) => {
                grant.versions.insert(index, Lock { expires: expires.max(lock.expires), ..lock });
            }
            _ => drop(failed.insert(index)),
        }
    }
    (grants, failed)
}

/// A timer fires neither early nor twice: one of its lock's deadlines has passed since the last.
fn check_timers(feed: &[Applied], grants: &[Grant]) {
    let mut previous = 0;
    for fired in feed.iter().filter(|applied| applied.command.1 == "expire") {
        let grants = grants.iter().filter(|grant| grant.name == fired.command.0);
        let mut locks = grants.flat_map(|grant| grant.versions.values());
        let is_due = |lock: &Lock| previous < lock.expires && lock.expires <= fired.time;
        assert!(locks.any(is_due), "no deadline was due for {fired:?}");
        previous = fired.time;
    }
}
