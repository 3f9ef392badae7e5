//! Feature levels, which number the entries and messages that a release knows.
//!
//! Three levels matter, and they differ after an upgrade:
//!
//! - A node's *own* level is in its hello. Every peer has at least [`MIN_PEER_LEVEL`], because the
//!   handshake rejects any other, so no message needs to be withheld from a connected node.
//! - A member's *recorded* level is in the membership. The leader updates it when the member
//!   connects, so an absent member keeps the level of the release that it last ran.
//! - The level *in use* is in the membership too. The leader raises it to [`SECRET`] as soon as every
//!   recorded level allows that, and to a lower level when an entry first needs it. It is stored
//!   data: it decides how a log is retained and applied, and makes an older program refuse the data.
//!   Until an upgrade ends it may be far below the nodes' own level, so the constants below remain.

use crate::sessions::Rejections;

/// The highest feature level of this release. A level defines the permitted messages and entries.
///
/// | level | adds |
/// |---|---|
/// | 1 | the base protocol |
/// | 2 | digests |
/// | 3 | extended serde encodings; members' state machine versions; declining a replacement |
/// | 4 | leases; priorities; demotion; commands that return their index |
/// | 5 | feed holds; sharing the log time |
/// | 6 | environment entries, for state machines that [read them](crate::StateMachine::READS_ENVIRONMENT); rare hellos in busy groups |
/// | 7 | the comparison of [rejections](crate::StateMachine::IS_REJECTION); digests by time; the second rules of `skiff-sqlite` |
/// | 8 | secret entries, the first of which starts unpredictable [random numbers](crate::At::random) and the third rules of `skiff-sqlite`; the refusal of fields that serde would drop; commands with keys |
pub const FEATURE_LEVEL: u32 = 8;

/// The lowest feature level of a node that this release works with: that of Skiff 0.1.3.
pub const MIN_PEER_LEVEL: u32 = 7;

/// From this level in use on, the log and the session table may have a secret.
pub(crate) const SECRET: u32 = 8;
/// From this level in use on, the log may contain commands with keys.
pub(crate) const KEYS: u32 = 8;
/// From this level in use on, the log and the session table may have a record of rejections.
pub(crate) const REJECTIONS: u32 = Rejections::FEATURE_LEVEL;
/// From this level in use on, the log may contain environment entries.
pub(crate) const ENVIRONMENT: u32 = 6;
/// From this level in use on, the log and the session table may contain feed holds.
pub(crate) const FEED_HOLDS: u32 = 5;
/// From this level in use on, commands may have the extended forms of serde values.
pub(crate) const EXTENDED_ENCODING: u32 = 3;
/// From this level in use on, the log may contain digest entries.
pub(crate) const DIGESTS: u32 = 2;
