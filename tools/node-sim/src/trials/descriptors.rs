//! A shortage of descriptors that lasts for as long as a trial needs it.
//!
//! A node keeps its log and its redb file open. This shortage therefore fails only the writes to
//! other files, which a full volume would do only by chance.

use std::time::Duration;

use super::Site;
use crate::world::lock;

/// Longer than any trial.
const UNTIL_ENDED: Duration = Duration::from_secs(3_600);

impl Site {
    pub(super) fn exhaust_descriptors(self) {
        note!("{} has no free descriptor", self.server.name);
        lock(&self.server.state).has_had_shortage = true;
        self.server.machine.exhaust_descriptors(UNTIL_ENDED);
    }

    pub(super) fn return_descriptors(self) {
        note!("{} has free descriptors again", self.server.name);
        self.server.machine.exhaust_descriptors(Duration::ZERO);
    }
}
