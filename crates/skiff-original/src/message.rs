//! The messages of the 2014 protocol, and their JSON encoding.
//!
//! Peers may omit a field or set it to `null`; both are read as `None`. Commands are opaque, and
//! keep the JSON text in which they arrived.

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _, ser::Error as _};
use serde_json::value::RawValue;
use thiserror::Error;

use crate::lone::LoneTerm;

/// JavaScript's `Number.MAX_SAFE_INTEGER`.
const NUMBER_MAX: f64 = 9_007_199_254_740_991.0;

/// A remote procedure call of the 2014 protocol. Missing and `null` fields are read as `None`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(untagged)]
#[doc(alias = "RPC")]
pub enum Question {
    /// A candidate requests a vote.
    RequestVote(RequestVote),
    /// A leader replicates entries or sends a heartbeat.
    AppendEntries(AppendEntries),
}

/// The arguments of `RequestVote`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RequestVote {
    /// The candidate's term.
    #[serde(deserialize_with = "number", skip_serializing_if = "Option::is_none")]
    pub term: Option<u64>,
    /// The candidate's ID.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub candidate_id: Option<String>,
    /// The index of the candidate's last entry, or 0 if its log is empty.
    #[serde(deserialize_with = "number", skip_serializing_if = "Option::is_none")]
    pub last_log_index: Option<u64>,
    /// The term of the last entry.
    #[serde(deserialize_with = "number", skip_serializing_if = "Option::is_none")]
    pub last_log_term: Option<u64>,
    /// The terms of the caller's log in which a node has committed alone. An extension of the
    /// protocol, which other implementations ignore.
    #[serde(deserialize_with = "list", skip_serializing_if = "Vec::is_empty")]
    pub lone_terms: Vec<LoneTerm>,
}

/// The arguments of `AppendEntries`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct AppendEntries {
    /// The leader's term.
    #[serde(deserialize_with = "number", skip_serializing_if = "Option::is_none")]
    pub term: Option<u64>,
    /// The leader's ID.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leader_id: Option<String>,
    /// The index of the entry that precedes `entries`, or 0 if there is none.
    #[serde(deserialize_with = "number", skip_serializing_if = "Option::is_none")]
    pub prev_log_index: Option<u64>,
    /// The term of that entry. The 2014 library omits it, and so cannot repair a diverged log.
    #[serde(deserialize_with = "number", skip_serializing_if = "Option::is_none")]
    pub prev_log_term: Option<u64>,
    /// The entries to append.
    #[serde(deserialize_with = "list")]
    pub entries: Vec<Entry>,
    /// The leader's commit index.
    #[serde(deserialize_with = "number", skip_serializing_if = "Option::is_none")]
    pub leader_commit: Option<u64>,
    /// The terms of the caller's log in which a node has committed alone. An extension of the
    /// protocol, which other implementations ignore.
    #[serde(deserialize_with = "list", skip_serializing_if = "Vec::is_empty")]
    pub lone_terms: Vec<LoneTerm>,
}

/// A log entry, as sent and as saved.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The term in which the entry was created, or 0 if the field is missing.
    #[serde(default, deserialize_with = "number_or_zero")]
    pub term: u64,
    /// The command as JSON text; empty if there is none.
    #[serde(default, deserialize_with = "raw", serialize_with = "serialize_raw")]
    #[serde(skip_serializing_if = "Bytes::is_empty")]
    pub command: Bytes,
    /// In the saved first entry of a [lone term](LoneTerm): the ID of that term's leader.
    #[serde(default, rename = "loneLeader", skip_serializing_if = "Option::is_none")]
    pub lone_leader: Option<String>,
}

/// The reply to either call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Answer {
    /// The responder's term, if the reply includes it.
    pub term: Option<u64>,
    /// `voteGranted` or `success`.
    pub agrees: bool,
}

/// An error from parsing a call.
#[derive(Debug, Error)]
pub enum Unreadable {
    /// The call type is unknown.
    #[error("unknown peer call type: {0}")]
    Kind(String),
    /// The arguments are invalid for the call type.
    #[error("invalid arguments for {kind}: {source}")]
    Arguments {
        /// The call type.
        kind: String,
        /// The parse error.
        source: serde_json::Error,
    },
}

impl Question {
    /// Returns the call type: `RequestVote` or `AppendEntries`.
    #[must_use]
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::RequestVote(_) => "RequestVote",
            Self::AppendEntries(_) => "AppendEntries",
        }
    }

    pub(crate) const fn lone_terms_mut(&mut self) -> &mut Vec<LoneTerm> {
        match self {
            Self::RequestVote(request) => &mut request.lone_terms,
            Self::AppendEntries(request) => &mut request.lone_terms,
        }
    }

    /// Parses a call of type `kind` from its JSON arguments.
    ///
    /// # Errors
    ///
    /// Fails if the type is unknown or the arguments are invalid.
    pub fn read(kind: &str, arguments: &str) -> Result<Self, Unreadable> {
        let parsed = match kind {
            "RequestVote" => serde_json::from_str(arguments).map(Self::RequestVote),
            "AppendEntries" => serde_json::from_str(arguments).map(Self::AppendEntries),
            _ => return Err(Unreadable::Kind(kind.to_owned())),
        };
        parsed.map_err(|source| Unreadable::Arguments { kind: kind.to_owned(), source })
    }
}

/// Reads a term or an index from a JavaScript number. The 2014 library uses negative numbers for
/// "none".
fn number<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u64>, D::Error> {
    match Option::<f64>::deserialize(deserializer)? {
        None => Ok(None),
        Some(number) if number < 0.0 => Ok(None),
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "the guards admit only integers from 0 to `NUMBER_MAX`"
        )]
        Some(number) if number.fract() == 0.0 && number <= NUMBER_MAX => Ok(Some(number as u64)),
        Some(number) => Err(D::Error::custom(format!("invalid term or index {number}"))),
    }
}

fn number_or_zero<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    number(deserializer).map(Option::unwrap_or_default)
}

/// Reads a list, with `null` as the empty list.
fn list<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
) -> Result<Vec<T>, D::Error> {
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

fn raw<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Bytes, D::Error> {
    <&RawValue>::deserialize(deserializer).map(|text| Bytes::copy_from_slice(text.get().as_bytes()))
}

/// Writes a command's JSON text unchanged.
fn serialize_raw<S: Serializer>(command: &Bytes, serializer: S) -> Result<S::Ok, S::Error> {
    let raw: &RawValue = serde_json::from_slice(command).map_err(S::Error::custom)?;
    raw.serialize(serializer)
}
