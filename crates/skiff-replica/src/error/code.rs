//! Machine-readable error codes. They are part of the wire format.

pub(super) const NOT_LEADER: &str = "ENOTLEADER";
pub(super) const BUSY: &str = "EBUSY";
pub(super) const FULL: &str = "ENOSPC";
pub(super) const UNWRITABLE: &str = "EUNWRITABLE";
pub(super) const TOO_LARGE: &str = "ETOOLARGE";
pub(super) const TIMEOUT: &str = "ETIMEOUT";
pub(super) const LEADERSHIP_LOST: &str = "ELEADERSHIPLOST";
pub(super) const DISCONNECTED: &str = "EDISCONNECTED";
pub(super) const STOPPED: &str = "ESTOPPED";
pub(super) const UNDECODABLE: &str = "EUNDECODABLE";
pub(super) const SESSION_EXPIRED: &str = "ESESSIONEXPIRED";
pub(super) const ACKNOWLEDGED: &str = "EACKNOWLEDGED";
pub(super) const SESSIONS_FULL: &str = "ESESSIONSFULL";
pub(super) const RESPONSE_LOST: &str = "ERESPONSELOST";
pub(super) const UNSUPPORTED: &str = "EUNSUPPORTED";
pub(super) const UPGRADE_REQUIRED: &str = "EUPGRADE";
pub(super) const NOT_REPLAYED: &str = "ENOTREPLAYED";
pub(super) const OTHER_INSTANCE: &str = "EOTHERINSTANCE";
pub(super) const DENIED: &str = "EDENIED";
pub(super) const DIVERGED: &str = "EDIVERGED";
