//! Limits the sockets that have not authenticated yet.

use std::{
    collections::{HashMap, VecDeque},
    net::IpAddr,
    sync::Mutex,
};

use tokio::sync::oneshot;

use crate::lock::lock;

/// The most unfinished handshakes in total. One address gets a quarter.
const TOTAL_MAX: usize = 384;

/// A new handshake is never refused. It displaces the oldest one of the address that has the most,
/// so that a flood displaces itself.
#[derive(Debug)]
pub(super) struct Budget {
    total: usize,
    per_address: usize,
    pending: Mutex<Pending>,
}

#[derive(Debug, Default)]
struct Pending {
    last_id: u64,
    /// The unfinished handshakes of each address, oldest first.
    by_address: HashMap<IpAddr, VecDeque<Handshake>>,
}

/// An unfinished handshake.
#[derive(Debug)]
struct Handshake {
    /// A serial number, so an older handshake has a lower ID.
    id: u64,
    /// Dropping this sender displaces the handshake.
    _sender: oneshot::Sender<()>,
}

/// One handshake's place, until it is dropped.
pub(super) struct Slot<'a> {
    budget: &'a Budget,
    address: IpAddr,
    id: u64,
    displaced: oneshot::Receiver<()>,
}

impl Budget {
    /// Takes a small share of `sockets`, the limit of all accepted sockets.
    pub(super) fn new(sockets: usize) -> Self {
        let total = (sockets / 8).clamp(6, TOTAL_MAX);
        Self { total, per_address: (total / 4).max(3), pending: Mutex::default() }
    }

    /// Adds a handshake, and displaces an older one if that exceeds a limit.
    pub(super) fn enter(&self, address: IpAddr) -> Slot<'_> {
        let (sender, displaced) = oneshot::channel();
        let mut pending = lock(&self.pending);
        pending.last_id += 1;
        let id = pending.last_id;
        let own = pending.by_address.entry(address).or_default();
        own.push_back(Handshake { id, _sender: sender });
        if own.len() > self.per_address {
            own.pop_front();
        } else if pending.by_address.values().map(VecDeque::len).sum::<usize>() > self.total {
            let age = |queue: &VecDeque<Handshake>| queue.front().map(|oldest| id - oldest.id);
            let queues = pending.by_address.values_mut();
            queues.max_by_key(|queue| (queue.len(), age(queue))).map(VecDeque::pop_front);
        }
        Slot { budget: self, address, id, displaced }
    }
}

impl Slot<'_> {
    /// Completes when a newer handshake has taken the place.
    pub(super) async fn displaced(&mut self) {
        let _dropped = (&mut self.displaced).await;
    }
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        let mut pending = lock(&self.budget.pending);
        let Some(queue) = pending.by_address.get_mut(&self.address) else { return };
        queue.retain(|handshake| handshake.id != self.id);
        if queue.is_empty() {
            pending.by_address.remove(&self.address);
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot::error::TryRecvError;

    use super::*;

    #[test]
    fn handshake_flood_evicts_only_its_own_slots_oldest_first() {
        let budget = Budget::new(8 * 16);
        let is_kept = |slot: &mut Slot<'_>| slot.displaced.try_recv() == Err(TryRecvError::Empty);
        let mut member = budget.enter([10, 0, 0, 1].into());
        let mut flood: Vec<_> = (0..100).map(|n| budget.enter([10, 0, 1, n % 5].into())).collect();
        let kept: Vec<bool> = flood.iter_mut().map(is_kept).collect();
        assert!(is_kept(&mut member));
        assert_eq!(kept, [[false].repeat(85), [true].repeat(15)].concat());
        drop((member, flood));
        assert!(lock(&budget.pending).by_address.is_empty());
    }
}
