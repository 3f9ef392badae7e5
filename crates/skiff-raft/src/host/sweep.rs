//! Has the groups check their files in turn.
//!
//! An awake group checks regularly that its snapshot and its state machine's files are in place. A
//! sleeping group has no timer, so a crash could lose its state long after such a file was deleted.
//! The check does not end the group's sleep, and a fixed rate keeps an idle host cheap.

use std::{sync::Arc, time::Duration};

use super::{hosting::Hosting, periodic};
use crate::{driver::mailbox::Message, threads::lock};

const INTERVAL: Duration = Duration::from_secs(1);
const GROUPS_PER_INTERVAL: usize = 10;
/// The pause after the last group. Without it, the few groups of a small host would never rest.
const ROUND_PAUSE: Duration = Duration::from_secs(5);

pub(super) fn spawn(host: &Arc<Hosting>) {
    let mut next = None;
    periodic::spawn(host, move |host| {
        next = check_from(host, next.unwrap_or(0));
        if next.is_some() { INTERVAL } else { ROUND_PAUSE }
    });
}

/// Asks the groups from the number `first` on. Returns the next group, unless the round is complete.
fn check_from(host: &Hosting, first: u64) -> Option<u64> {
    let register = lock(&host.register);
    let mut groups = register.groups.range(first..);
    for (_, running) in groups.by_ref().take(GROUPS_PER_INTERVAL) {
        if let Some(running) = running {
            running.stopper.mailbox.put(Message::CheckSpace);
        }
    }
    groups.next().map(|(group, _)| *group)
}
