//! Turns a promotion by name into `AddVoter` with the learner's address. Shared by
//! [`Node`](crate::Node) and [`Client`](crate::Client).
//!
//! The protocol has no message for a promotion. `AddVoter` names only an address: the leader
//! promotes the member there, but if a new node answers instead, it tries to add that node. So the
//! change is sent only while the named member is connected, according to the fetched status.

use std::time::Duration;

use skiff_replica::{ChangeError, ChangeRejection, MemberChange};
use tokio::time::{Instant, sleep};

use crate::status::{MemberRole, MemberStatus, Role, Status};

const POLL_INTERVAL: Duration = Duration::from_millis(25);
/// How long a learner may take to connect, or a follower to learn of a new member.
const GRACE: Duration = Duration::from_secs(3);

impl Status {
    /// Returns the change that promotes `name` and the rest of `timeout`, or `None` if no change is
    /// needed. `fetch` gets the time that is left, and returns a member's current status.
    pub(crate) async fn prepare_promotion<F: Future<Output = Result<Self, ChangeError>>>(
        name: &str,
        timeout: Duration,
        fetch: impl Fn(Duration) -> F,
    ) -> Result<Option<(MemberChange, Duration)>, ChangeError> {
        let started = Instant::now();
        let left = || timeout.saturating_sub(started.elapsed());
        // Whether a replacement was seen in progress. It may still complete after a timeout.
        let mut begun = false;
        loop {
            let status = fetch(left()).await?;
            // The status may be a follower's and out of date, and a learner may be about to
            // connect. So a rejection stands only if it is final, or after the grace period.
            if status.leader.is_some() {
                match status.promotion(name) {
                    Ok(change) => return Ok(change.map(|change| (change, left()))),
                    Err(ChangeError::Timeout { .. }) => begun = true,
                    Err(error) if status.is_final(&error) => return Err(error),
                    Err(error) if started.elapsed() >= GRACE.min(timeout / 2) => return Err(error),
                    Err(_) => {}
                }
            }
            if left() <= POLL_INTERVAL {
                return Err(ChangeError::Timeout { begun });
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// The change that promotes `name` according to this status, or `None` if none is needed.
    ///
    /// A *replacement* swaps a member for a new node, which may have the same name. A voter's
    /// successor is promoted automatically. While two members have the name, this fails with
    /// `Timeout` unless both are leaving. On a `Timeout`, `prepare_promotion` polls again.
    fn promotion(&self, name: &str) -> Result<Option<MemberChange>, ChangeError> {
        let refuse = |why, message| Err(ChangeError::Refused { why, message });
        let quoted = |name: &str| format!("`{}`", name.escape_debug());
        // During a replacement two members share a name, and the new one is meant. The old one is a
        // voter at first and then leaving, so prefer a learner to a voter, and a voter to a leaving
        // member.
        let named = self.members.iter().filter(|member| member.name == name);
        let is_replacing = named.clone().count() > 1;
        let member = named.min_by_key(|member| {
            (member.role() == MemberRole::Leaving, member.role() == MemberRole::Voter)
        });
        let Some(member @ MemberStatus { address, .. }) = member else {
            let names: Vec<_> = self.members.iter().map(|member| quoted(&member.name)).collect();
            let name = quoted(name);
            let names = names.join(", ");
            let message = format!("no member is named {name}; the members are {names}");
            return refuse(ChangeRejection::UnknownMember, message);
        };
        // `self.id` is the name of the node that reported this status, which is not its own peer.
        let is_connected = self.id == name
            || self.peers.iter().any(|peer| peer.connected && peer.id.as_deref() == Some(name));
        let name = quoted(name);
        match member.role() {
            MemberRole::Leaving => {
                refuse(ChangeRejection::InProgress, format!("{name} is being removed"))
            }
            _ if is_replacing => Err(ChangeError::Timeout { begun: true }),
            // A voter needs no promotion. `AddVoter` could only confirm that, and is unsafe here: a
            // new node may be waiting at the address of a member that is down, and the leader would
            // try to add it.
            MemberRole::Voter if address.is_empty() || !is_connected => Ok(None),
            // The next two arms see learners, with or without a pending promotion, and unknown
            // roles.
            _ if address.is_empty() => refuse(
                ChangeRejection::NobodyThere,
                format!("learner {name} has no address: restart it with a listen address"),
            ),
            _ if !is_connected => refuse(
                ChangeRejection::Unready,
                format!(
                    "learner {name} at {} is not connected to {}, so it was not promoted: start \
                     it or check its connection, then try again",
                    address.escape_debug(),
                    quoted(&self.id)
                ),
            ),
            // A connected voter gets the change too, because this status may show a promotion that
            // is not committed yet. The leader then only confirms that it is.
            _ => Ok(Some(MemberChange::AddVoter { address: address.clone() })),
        }
    }

    /// Whether waiting cannot help. Only the leader's membership is certain to be current, and even
    /// then a learner that is not connected (`Unready`) may be about to connect.
    fn is_final(&self, error: &ChangeError) -> bool {
        self.role() == Role::Leader
            && !matches!(error, ChangeError::Refused { why: ChangeRejection::Unready, .. })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn promotion(members: &[(&str, &str)]) -> Result<Option<MemberChange>, String> {
        let member = |&(role, address): &(&str, &str)| MemberStatus {
            name: "b".into(),
            role: role.into(),
            address: address.into(),
            ..MemberStatus::default()
        };
        let status = Status { members: members.iter().map(member).collect(), ..Status::default() };
        status.promotion("b").map_err(|error| error.code().to_owned())
    }

    #[test]
    fn promotion_depends_on_role_and_address() {
        for replacement in [["voter", "joining"], ["leaving", "voter"]] {
            assert_eq!(promotion(&replacement.map(|role| (role, "b:1"))), Err("ETIMEOUT".into()));
        }
        assert_eq!(promotion(&[("voter", "b:1")]), Ok(None));
        assert_eq!(promotion(&[("joining", "b:1")]), Err("EUNREADY".into()));
        assert_eq!(promotion(&[("voter", "")]), Ok(None));
        assert_eq!(promotion(&[("learner", "")]), Err("ENOBODYTHERE".into()));
        assert_eq!(promotion(&[("learner", "b:1")]), Err("EUNREADY".into()));
        assert_eq!(promotion(&[("leaving", "b:1")]), Err("ECHANGEINPROGRESS".into()));
    }
}
