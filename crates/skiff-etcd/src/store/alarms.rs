//! The alarms that clients raise, and the one that reports an exceeded quota.

use imbl::OrdSet;

use crate::proto::{AlarmMember, AlarmRequest, AlarmType, Rejection, alarm_request::AlarmAction};

const ALARMS_MAX: usize = 256;

#[derive(Clone, Debug, Default)]
pub(crate) struct Alarms {
    /// Type and member ID. These refuse requests until a client clears them.
    raised: OrdSet<(AlarmType, u64)>,
    /// Whether the quota has refused a write since the last accepted one or the last compaction.
    /// It is reported as `NOSPACE`, but refuses nothing itself.
    pub(super) is_full: bool,
}

impl Alarms {
    pub(super) fn restore(raised: &[AlarmMember], is_full: bool) -> Self {
        Self { raised: raised.iter().map(|one| (one.alarm(), one.member_id)).collect(), is_full }
    }

    pub(crate) const fn is_full(&self) -> bool {
        self.is_full
    }

    pub(crate) fn is_raised(&self, kind: AlarmType) -> bool {
        self.raised.iter().any(|(raised, _)| *raised == kind)
    }

    pub(super) fn raised(&self) -> Vec<AlarmMember> {
        self.raised.iter().map(|&(kind, member_id)| alarm(kind, member_id)).collect()
    }

    /// The alarms of one type, or all for `None`. An exceeded quota is attributed to `member_id`.
    pub(crate) fn list(&self, kind: AlarmType, member_id: u64) -> Vec<AlarmMember> {
        let mut alarms = self.raised();
        if self.is_full && !self.is_raised(AlarmType::Nospace) {
            alarms.push(alarm(AlarmType::Nospace, member_id));
        }
        alarms.retain(|one| kind == AlarmType::None || one.alarm() == kind);
        alarms
    }

    /// Raises or clears an alarm, and returns it unless there was nothing to do.
    pub(super) fn apply(
        &mut self,
        request: &AlarmRequest,
    ) -> Result<Option<AlarmMember>, Rejection> {
        let kind = request.alarm();
        let member_id = request.member_id;
        let is_done = match request.action() {
            AlarmAction::Activate if kind != AlarmType::None => {
                if self.raised.len() >= ALARMS_MAX {
                    return Err(Rejection::TooManyAlarms);
                }
                self.raised.insert((kind, member_id));
                true
            }
            AlarmAction::Deactivate => {
                let was_full = kind == AlarmType::Nospace && std::mem::take(&mut self.is_full);
                self.raised.remove(&(kind, member_id)).is_some() || was_full
            }
            AlarmAction::Activate | AlarmAction::Get => false,
        };
        Ok(is_done.then(|| alarm(kind, member_id)))
    }
}

fn alarm(kind: AlarmType, member_id: u64) -> AlarmMember {
    AlarmMember { member_id, alarm: kind.into() }
}
