//! Stands in for the log's background thread, which records the synced position.

use super::{World, node::Process, queue::Event};
use crate::plan::MS;

const INTERVAL: u64 = 250 * MS;

impl World<'_, '_> {
    pub(super) fn schedule_record(&mut self, node: usize) {
        self.queue.push(self.now + INTERVAL, node, self.nodes[node].run, Event::RecordSynced);
    }

    /// Runs while the node is busy, but not while it is paused or its disk stalls.
    pub(super) fn record_synced(&mut self, node: usize) {
        self.schedule_record(node);
        let (delay, until) = self.nodes[node].slow;
        if self.nodes[node].paused.is_some() || (self.now < until && delay > INTERVAL) {
            return;
        }
        self.watch_disk(node);
        let state = &mut self.nodes[node];
        if state.process.as_ref().is_some_and(Process::record_synced) {
            state.tail.recorded();
        }
        self.watch_operations(node);
    }

    /// A process may end between writing the record and syncing it. Crash points choose that moment
    /// themselves.
    pub(super) fn interrupt_record(&mut self, node: usize) {
        let state = &self.nodes[node];
        if let Some(process) = &state.process
            && self.watch.is_none()
            && self.random.pages.u32(0..4) == 0
        {
            state.disk.halt_after(1);
            process.record_synced();
        }
    }
}
