//! The trial of "A transactional outbox" in `docs/feed.md`.
//!
//! Every member runs `Node::relay`, whose receiver refuses some deliveries. Meanwhile the members take
//! snapshots, and leaders stop or lose power. The receiver must get the item of every command, and
//! always under the same key.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use fastrand::Rng;
use futures_util::future::join_all;
use skiff::Cursor;
use tokio::time::sleep;

use super::site::{HOLD, Site, text};
use crate::{faults::inject, plan::Fault, world::lock};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The receiver refuses one delivery in this many.
const REFUSAL_INTERVAL: u64 = 5;

#[derive(Default)]
struct Receiver {
    attempts: u64,
    /// The item of each log index.
    items: BTreeMap<u64, u64>,
    /// Ends the relays.
    is_closed: bool,
}

impl Receiver {
    fn receive(&mut self, key: &str, item: u64) -> Result<(), &'static str> {
        self.attempts += 1;
        if self.attempts.is_multiple_of(REFUSAL_INTERVAL) {
            return Err("the receiver is busy");
        }
        let cursor = key.strip_suffix("/0").and_then(|cursor| cursor.parse::<Cursor>().ok());
        let Some(cursor) = cursor else { fail!(Feed, "a command's only item has the key {key}") };
        let first = *self.items.entry(cursor.index().0).or_insert(item);
        require!(first == item, Feed, "the key {key} named the items {first} and {item}");
        Ok(())
    }
}

pub(super) async fn under_faults(site: Site, rng: &mut Rng) {
    let held = site.hold_feed().await;
    let receiver = Arc::<Mutex<Receiver>>::default();
    let relays = join_all(site.members().into_iter().map(|member| run_relay(member, &receiver)));
    let load = async {
        let end = write_under_faults(site, rng).await;
        lock(&receiver).is_closed = true;
        end
    };
    let (end, _) = tokio::join!(load, relays);

    // The ending fails if the receiver lacks the item of a command in one of these ranges.
    let mut next = held.index().0 + 1;
    let instance = site.group.instance();
    for index in lock(&receiver).items.keys() {
        lock(&instance.log).record_passed(next..*index);
        next = index + 1;
    }
    lock(&instance.log).record_passed(next..end + 1);
    site.release_feed().await;
}

/// Returns the hold's index, once that has passed the last write.
async fn write_under_faults(site: Site, rng: &mut Rng) -> u64 {
    for _ in 0..3 {
        site.write(6).await;
        let leader = site.leader();
        if rng.bool() {
            leader.snapshot().await;
        }
        if rng.bool() {
            leader.restart().await;
        } else {
            let fault = Fault::PowerCut { down_ms: rng.u64(..2_000) };
            inject(site.world, leader.server, site.group.id, fault, rng.fork()).await;
        }
    }
    site.write(1).await;
    let last = lock(&site.group.instance().log).last_index();
    let attempt = || {
        on_node!(site, node => {
            let held = node.feed_holds().await.map_err(text)?[HOLD].index().0;
            if held >= last { Ok(held) } else { Err(format!("the hold is at {held} of {last}")) }
        })
    };
    site.promptly("relay all items", attempt).await
}

/// Starts the relay again whenever its node has restarted.
async fn run_relay(member: Site, receiver: &Arc<Mutex<Receiver>>) {
    while !lock(receiver).is_closed {
        let receiver = Arc::clone(receiver);
        let relay = on_node!(member, node => {
            let deliver = |key: String, item| std::future::ready(lock(&receiver).receive(&key, item));
            let closed = async {
                while !lock(&receiver).is_closed {
                    sleep(POLL_INTERVAL).await;
                }
            };
            tokio::select! {
                result = node.relay(HOLD, deliver) => require!(result.is_ok(), Feed, "the relay ended: {result:?}"),
                () = closed => {}
            }
            Ok(())
        });
        let _down = relay.await;
        sleep(POLL_INTERVAL).await;
    }
}
