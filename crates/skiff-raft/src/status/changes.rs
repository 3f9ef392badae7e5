//! What a leader's membership change is waiting for.

use super::{MemberRole, Status};

impl Status {
    /// Describes why this leader's new members are not in place yet. `size` formats a number of bytes.
    /// Internal; not a stable API.
    #[doc(hidden)]
    #[must_use]
    pub fn change_waits(&self, size: impl Fn(u64) -> String) -> Vec<String> {
        let mut reasons = self.waiting_for.clone();
        for member in &self.members {
            if member.role() != MemberRole::Joining && member.replaces.is_none() {
                continue;
            }
            let name = &member.name;
            // A voter that is being replaced may have the same address.
            let peer = self.peers.iter().find(|peer| peer.address == member.address && !peer.voter);
            let Some(peer) = peer.filter(|peer| peer.connected) else {
                reasons.push(format!("`{name}` is not connected"));
                continue;
            };
            if let Some(transfer) = peer.transfer {
                let kept = size(transfer.kept);
                let whole = size(transfer.size);
                reasons.push(format!("`{name}` has received {kept} of a snapshot of {whole}"));
            } else if let Some(matched) = peer.matched.filter(|matched| *matched < self.committed) {
                reasons.push(format!("`{name}` has {matched} of {} entries", self.committed));
            }
        }
        reasons
    }
}
