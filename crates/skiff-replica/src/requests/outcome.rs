//! Tells a caller without a response whether its request may have taken effect.

use skiff_core::{Reject, Token};

use super::{Requests, stage::Stage};
use crate::{
    error::{EntryPosition, Outcome, Refused},
    local::Local,
    view::View,
};

impl Requests {
    /// The known effect of a request that ends now, and the position of its entry.
    pub(crate) fn outcome(&self, token: Token, local: &Local) -> (Outcome, Option<EntryPosition>) {
        let at = |position: &_| Some(EntryPosition::new(local.instance(), *position));
        match self.stage(token).unwrap_or(&Stage::Done) {
            Stage::Deferred(_) | Stage::AbsenceCheck(_) if self.is_in_doubt(token) => {
                (Outcome::Unknown, None)
            }
            Stage::Appended { position, .. } => (Outcome::Unknown, at(position)),
            // This may be the entry that fails on every node.
            Stage::Committed(position) if self.has_machine_failed => {
                (Outcome::Unknown, at(position))
            }
            Stage::Committed(position) => (Outcome::AppliedResponseLost, at(position)),
            Stage::Forwarded { .. }
            | Stage::ChangeForwarded { .. }
            | Stage::CallForwarded { .. }
            | Stage::Changing(_)
            | Stage::Transferring => (Outcome::Unknown, None),
            Stage::New
            | Stage::Deferred(_)
            | Stage::Inviting(_)
            | Stage::Reading(_)
            | Stage::Confirming(_)
            | Stage::BackupBarrier
            | Stage::RemovalCheck(_)
            | Stage::AbsenceCheck(_)
            | Stage::Comparing { .. }
            | Stage::Snapshot
            | Stage::Responding
            | Stage::Done => (Outcome::NotApplied, None),
        }
    }

    /// Translates a rejection by the core.
    pub(crate) fn refusal_for(
        &self,
        token: Token,
        reason: Reject,
        view: View<'_>,
        local: &Local,
    ) -> Refused {
        let at = |position| EntryPosition::new(local.instance(), position);
        let named = |leader: Option<_>| view.contact(leader?);
        let in_session =
            matches!(self.stage(token), Some(Stage::Appended { in_session: true, .. }));
        match reason {
            Reject::NotLeader { leader } => Refused::NotLeader { leader: named(leader) },
            Reject::Transferring { .. } => Refused::NotLeader { leader: None },
            Reject::NotTransferred { why, .. } => Refused::NotTransferred { why },
            Reject::Busy { bytes } => Refused::Busy { bytes },
            Reject::TooLarge { size, limit } => Refused::TooLarge { size, limit },
            Reject::LeadershipLost { position, leader } => {
                Refused::LeadershipLost { position: at(position), leader: named(leader) }
            }
            // The session may have expired before the entry. If not, a retry gets the response.
            Reject::ResponseLost { position } if in_session => {
                Refused::LeadershipLost { position: at(position), leader: None }
            }
            Reject::ResponseLost { .. } => Refused::ResponseLost,
            Reject::Stopped { position } => Refused::Stopped {
                outcome: if position.is_some() { Outcome::Unknown } else { Outcome::NotApplied },
                position: position.map(at),
            },
            reason => Refused::Unsupported { what: reason.to_string() },
        }
    }
}
