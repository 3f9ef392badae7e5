//! Proposals, and the log entries of client sessions.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use skiff_core::{LogTime, Payload, Token};
use skiff_transport::{Ask, SessionAsk};

use super::{HoldChange, SessionId};
use crate::types::{Malformed, is_remote};

const MILLISECOND: u64 = 1_000_000;
/// The maximum idle timeout, one day. Sessions are never evicted, so abandoned ones must expire.
pub(super) const IDLE_TIMEOUT_MAX: u64 = 24 * 3_600_000 * MILLISECOND;

/// An entry that a caller asks the leader to append.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Proposal {
    /// A command outside any session. A retry executes it again.
    Command(Bytes),
    /// A session operation.
    Session(SessionAsk),
    /// A marker at which all members compare their states.
    Digest,
    Hold(Box<HoldChange>),
}

impl Proposal {
    /// Ends session 0, which never exists. That has no effect, and the response is the entry's time.
    pub(crate) const LOG_TIME: Self = Self::Session(SessionAsk::End { session: 0 });

    /// The approximate size in bytes.
    pub(crate) fn size(&self) -> usize {
        match self {
            Self::Command(command) => command.len(),
            Self::Session(ask) => COMMAND_HEADER_BYTES + ask.command().map_or(0, Bytes::len),
            Self::Digest => 0,
            Self::Hold(change) => change.encode().len(),
        }
    }

    /// The state machine command that it contains, if any.
    pub(crate) const fn command(&self) -> Option<&Bytes> {
        match self {
            Self::Command(command) => Some(command),
            Self::Session(ask) => ask.command(),
            Self::Digest | Self::Hold(_) => None,
        }
    }

    /// Whether a follower forwards this request even if forwarding is off. A remote client is
    /// redirected instead, because it can reach the leader by itself.
    pub(crate) fn is_always_forwarded(&self, token: Token) -> bool {
        match self {
            Self::Hold(_) => true,
            Self::Session(_) => !is_remote(token),
            Self::Command(_) | Self::Digest => false,
        }
    }

    /// Builds the entry's payload, adding the leader's session limits and its lifetime of keys.
    pub(crate) fn into_payload(self, limits: Limits, key_lifetime: u64) -> Payload {
        let ask = match self {
            Self::Command(command) => return Payload::Command(command),
            Self::Session(ask) => ask,
            Self::Digest => return Payload::Digest,
            Self::Hold(change) => return Payload::Session(change.encode()),
        };
        let entry = match ask {
            SessionAsk::Begin { timeout_ms } => SessionEntry::Begin {
                timeout: timeout_ms
                    .saturating_mul(MILLISECOND)
                    .clamp(MILLISECOND, IDLE_TIMEOUT_MAX),
                limits,
            },
            SessionAsk::Single { key, until, command } => SessionEntry::Single {
                session: SessionId::drawn(key),
                until: LogTime(until),
                limits,
                command,
            },
            SessionAsk::Keyed { key, fingerprint, command } => SessionEntry::Keyed {
                key: KeyUse {
                    session: SessionId::drawn(key),
                    fingerprint,
                    lifetime: key_lifetime.clamp(MILLISECOND, IDLE_TIMEOUT_MAX),
                },
                limits,
                command,
            },
            SessionAsk::Command { session, number, command } => {
                SessionEntry::Command { session: SessionId(session), number, command }
            }
            SessionAsk::End { session } => SessionEntry::End { session: SessionId(session) },
        };
        Payload::Session(entry.encode())
    }
}

impl From<Proposal> for Ask {
    fn from(proposal: Proposal) -> Self {
        match proposal {
            Proposal::Command(command) => Self::Command(command),
            // On the wire, a request to end session 0 would be read as one to open a session.
            Proposal::Session(SessionAsk::End { session: 0 }) => Self::Time,
            Proposal::Session(ask) => Self::Session(ask),
            Proposal::Digest => Self::Compare,
            Proposal::Hold(change) => Self::Hold(change.encode()),
        }
    }
}

/// Session limits. The leader writes its own into each entry that opens a session, so that all
/// nodes enforce the same values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Limits {
    /// The maximum number of sessions.
    pub sessions: u64,
    /// The limit on the total size of cached responses, in bytes.
    pub bytes: u64,
}

/// The payload of a `session` entry: a tag byte followed by little-endian fields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SessionEntry {
    /// Opens a session whose ID is this entry's index.
    Begin {
        /// The idle timeout, in nanoseconds of log time.
        timeout: u64,
        /// The leader's limits.
        limits: Limits,
    },
    /// A command in a session.
    Command {
        /// The session.
        session: SessionId,
        /// The command's sequence number in the session.
        number: u64,
        /// The command.
        command: Bytes,
    },
    /// Closes a session.
    End {
        /// The session.
        session: SessionId,
    },
    /// A command in its own single-command session.
    Single {
        /// The session, which this entry opens unless an earlier attempt did.
        session: SessionId,
        /// The log time after which the command is not executed.
        until: LogTime,
        /// The leader's limits.
        limits: Limits,
        /// The command.
        command: Bytes,
    },
    /// A command with the caller's key.
    Keyed {
        /// The key.
        key: KeyUse,
        /// The leader's limits.
        limits: Limits,
        /// The command.
        command: Bytes,
    },
}

/// The key of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyUse {
    /// The hash of the key, which names the session that records the command.
    pub session: SessionId,
    /// The hash of the command.
    pub fingerprint: u64,
    /// How long the key is remembered if this is its first use, in nanoseconds of log time.
    pub lifetime: u64,
}

const BEGIN: u8 = 1;
const COMMAND: u8 = 2;
const END: u8 = 3;
const SINGLE: u8 = 4;
/// The tags between belong to holds, environments and rejections.
const KEYED: u8 = 10;
/// The size of the fields that precede the command in a `Command` entry.
const COMMAND_HEADER_BYTES: usize = 17;

impl SessionEntry {
    /// Encodes the entry.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        match self {
            Self::Begin { timeout, limits } => {
                out.put_u8(BEGIN);
                out.put_u64_le(*timeout);
                out.put_u64_le(limits.sessions);
                out.put_u64_le(limits.bytes);
            }
            Self::Command { session, number, command } => {
                out.reserve(COMMAND_HEADER_BYTES + command.len());
                out.put_u8(COMMAND);
                out.put_u64_le(session.0);
                out.put_u64_le(*number);
                out.put_slice(command);
            }
            Self::End { session } => {
                out.put_u8(END);
                out.put_u64_le(session.0);
            }
            Self::Single { session, until, limits, command } => {
                out.put_u8(SINGLE);
                for number in [session.0, until.0, limits.sessions, limits.bytes] {
                    out.put_u64_le(number);
                }
                out.put_slice(command);
            }
            Self::Keyed { key, limits, command } => {
                let KeyUse { session, fingerprint, lifetime } = *key;
                let numbers = [session.0, fingerprint, lifetime, limits.sessions, limits.bytes];
                out.reserve(1 + size_of_val(&numbers) + command.len());
                out.put_u8(KEYED);
                for number in numbers {
                    out.put_u64_le(number);
                }
                out.put_slice(command);
            }
        }
        out.freeze()
    }

    /// The state machine's command in the payload of a `session` entry, if it has one.
    #[must_use]
    pub fn command_in(bytes: &Bytes) -> Option<Bytes> {
        match Self::decode(bytes).ok()? {
            Self::Command { command, .. }
            | Self::Single { command, .. }
            | Self::Keyed { command, .. } => Some(command),
            Self::Begin { .. } | Self::End { .. } => None,
        }
    }

    /// Decodes an entry.
    ///
    /// # Errors
    ///
    /// If the input is truncated, has trailing bytes or has an unknown tag.
    pub fn decode(bytes: &Bytes) -> Result<Self, Malformed> {
        let mut from = bytes.clone();
        let entry = take(&mut from).ok_or_else(|| Malformed::new("truncated session entry"))?;
        match entry {
            Some(Self::Command { session, number, .. }) => {
                Ok(Self::Command { session, number, command: from })
            }
            Some(Self::Single { session, until, limits, .. }) => {
                Ok(Self::Single { session, until, limits, command: from })
            }
            Some(Self::Keyed { key, limits, .. }) => Ok(Self::Keyed { key, limits, command: from }),
            Some(entry) if from.is_empty() => Ok(entry),
            Some(_) => Err(Malformed::new("trailing bytes in a session entry")),
            None => Err(Malformed::new("unknown kind of session entry")),
        }
    }
}

/// Decodes the fixed fields. Returns `None` if truncated, and `Some(None)` for an unknown tag.
fn take(from: &mut Bytes) -> Option<Option<SessionEntry>> {
    let kind = from.try_get_u8().ok()?;
    let mut number = || from.try_get_u64_le().ok();
    Some(Some(match kind {
        BEGIN => {
            let timeout = number()?;
            let limits = Limits { sessions: number()?, bytes: number()? };
            SessionEntry::Begin { timeout, limits }
        }
        COMMAND => {
            let session = SessionId(number()?);
            SessionEntry::Command { session, number: number()?, command: Bytes::new() }
        }
        END => SessionEntry::End { session: SessionId(number()?) },
        SINGLE => {
            let session = SessionId(number()?);
            let until = LogTime(number()?);
            let limits = Limits { sessions: number()?, bytes: number()? };
            SessionEntry::Single { session, until, limits, command: Bytes::new() }
        }
        KEYED => {
            let session = SessionId(number()?);
            let key = KeyUse { session, fingerprint: number()?, lifetime: number()? };
            let limits = Limits { sessions: number()?, bytes: number()? };
            SessionEntry::Keyed { key, limits, command: Bytes::new() }
        }
        _ => return Some(None),
    }))
}
