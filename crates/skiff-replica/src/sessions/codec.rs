//! The deterministic encoding of the session table.

use std::io::Read;

use bytes::{Buf, BufMut, Bytes};
use skiff_core::LogTime;
use xxhash_rust::xxh3::Xxh3;

use super::{
    CachedResponse, ClusterSecret, Holds, ItemRecord, Limits, Rejections, Session, SessionId,
    Sessions,
};
use crate::types::Malformed;

/// The version of the encoding.
const VERSION: u8 = 1;
/// The version with feed holds after the sessions. It is used only while there are any.
const WITH_HOLDS: u8 = 2;
/// The version that has the record of rejections, and then a table of one of the other versions.
const WITH_REJECTIONS: u8 = 3;
/// The version that has the cluster's secret, and then a table of one of the earlier versions.
const WITH_SECRET: u8 = 4;
/// The version that has the record of items, and then a table of one of the earlier versions.
const WITH_ITEMS: u8 = 5;
const LOST: u8 = 0;
const RESPONSE: u8 = 1;

impl Sessions {
    /// Encodes the version, the limits, the count, each session in ID order and any feed holds, all
    /// little-endian. The record of items, the secret and the record of rejections come first.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        if let Some(record) = &self.items {
            out.put_u8(WITH_ITEMS);
            record.put(&mut out);
        }
        if let Some(secret) = &self.secret {
            out.put_u8(WITH_SECRET);
            secret.put(&mut out);
        }
        if let Some(record) = &self.rejections {
            out.put_u8(WITH_REJECTIONS);
            record.put(&mut out);
        }
        out.put_u8(if self.feed_holds().is_empty() { VERSION } else { WITH_HOLDS });
        out.put_u64_le(self.limits.sessions);
        out.put_u64_le(self.limits.bytes);
        out.put_u64_le(self.sessions.len() as u64);
        for (id, session) in self.in_order() {
            for number in [id.0, session.timeout, session.last_used.0, session.number] {
                out.put_u64_le(number);
            }
            match &session.response {
                CachedResponse::Lost => out.put_u8(LOST),
                CachedResponse::Response(response) => {
                    out.put_u8(RESPONSE);
                    out.put_u64_le(response.len() as u64);
                    out.put_slice(response);
                }
            }
        }
        out.extend(self.holds.encode());
        out.into()
    }

    /// Decodes a session table. Empty input is an empty table.
    ///
    /// # Errors
    ///
    /// If the input is malformed, has trailing bytes or is in a newer format.
    pub fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        if bytes.is_empty() {
            return Ok(Self::default());
        }
        let mut from = bytes;
        let malformed = || Malformed::new("the session table is truncated, too long or unsorted");
        let mut items = None;
        if let Some(rest) = from.strip_prefix(&[WITH_ITEMS]) {
            from = rest;
            items = Some(ItemRecord::take(&mut from).ok_or_else(malformed)?);
        }
        let mut secret = None;
        if let Some(rest) = from.strip_prefix(&[WITH_SECRET]) {
            from = rest;
            secret = Some(ClusterSecret::take(&mut from).ok_or_else(malformed)?);
        }
        let mut rejections = None;
        if let Some(rest) = from.strip_prefix(&[WITH_REJECTIONS]) {
            from = rest;
            rejections = Some(Rejections::take(&mut from).ok_or_else(malformed)?);
        }
        let version = from.try_get_u8().map_err(|_| malformed())?;
        if !matches!(version, VERSION | WITH_HOLDS) {
            return Err(Malformed::new(format!(
                "the session table has version {version}, but this release supports up to \
                 {WITH_ITEMS}"
            )));
        }
        let all = Self::take(&mut from, version).filter(|_| from.is_empty());
        Ok(Self { rejections, secret, items, ..all.ok_or_else(malformed)? })
    }

    /// The header of every snapshot except the initial one: an 8-byte length and the encoded table.
    #[must_use]
    pub fn head(&self) -> Bytes {
        let sessions = self.encode();
        let mut out = Vec::with_capacity(8 + sessions.len());
        out.put_u64_le(sessions.len() as u64);
        out.put_slice(&sessions);
        out.into()
    }

    /// Reads a snapshot's [header](Self::head), leaving `from` at the state machine's data.
    pub fn read_head(from: &mut dyn Read) -> Result<Self, Malformed> {
        let mut length = [0; 8];
        from.read_exact(&mut length).map_err(Malformed::new)?;
        let length = u64::from_le_bytes(length);
        let mut sessions = Vec::new();
        let read = from.take(length).read_to_end(&mut sessions).map_err(Malformed::new)?;
        if read as u64 != length {
            return Err(Malformed::new("the snapshot's session table is truncated"));
        }
        Self::decode(&sessions)
    }

    /// Hashes the holds and the sessions, without their cached responses, using `seed`. Digests are
    /// shown, so the secret is left out.
    pub(crate) fn digest(&self, seed: u64) -> u64 {
        let mut all = Xxh3::with_seed(seed);
        for (id, session) in self.in_order() {
            for number in [id.0, session.timeout, session.last_used.0, session.number] {
                all.update(&number.to_le_bytes());
            }
        }
        all.update(&self.holds.encode());
        all.digest()
    }

    fn take(from: &mut &[u8], version: u8) -> Option<Self> {
        let mut number = || from.try_get_u64_le().ok();
        let limits = Limits { sessions: number()?, bytes: number()? };
        let count = number()?;
        let mut all = Self { limits, ..Self::default() };
        let mut previous = None;
        for _ in 0..count {
            let (id, session) = take_session(from)?;
            if previous.replace(id) >= Some(id) {
                return None;
            }
            all.by_expiry.insert((session.expires_at(), id));
            all.bytes += session.response.size();
            all.sessions.insert(id, session);
        }
        if version == WITH_HOLDS {
            all.holds = Holds::take(from)?;
        }
        Some(all)
    }
}

fn take_session(from: &mut &[u8]) -> Option<(SessionId, Session)> {
    let mut number = || from.try_get_u64_le().ok();
    let id = SessionId(number()?);
    let timeout = number()?;
    let last_used = LogTime(number()?);
    let last = number()?;
    let response = match from.try_get_u8().ok()? {
        LOST => CachedResponse::Lost,
        RESPONSE => {
            let length = usize::try_from(from.try_get_u64_le().ok()?).ok()?;
            let (response, rest) = from.split_at_checked(length)?;
            *from = rest;
            CachedResponse::Response(Bytes::copy_from_slice(response))
        }
        _ => return None,
    };
    Some((id, Session { timeout, last_used, number: last, response }))
}
