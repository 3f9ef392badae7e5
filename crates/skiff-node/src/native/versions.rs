//! The versions of a JavaScript program, and of its commands.
//!
//! The library compares one number, the *state machine version*. A program has two properties that
//! the other members must know: its `version`, and whether it has the `v8` encoding. So the number
//! is twice the program's version, plus a flag for `v8`. Releases without the option `version`
//! report 0 or 1, which is version 0. `lib/versions.js` splits the number again for display.
//!
//! The replica cannot ask JavaScript what a command requires, because its heartbeats would wait for
//! the event loop. So the sender asks beforehand, as does the [screen](super::screen) of a member
//! that receives the command from a client. They put a version above 0 into a *header*:
//!
//! ```text
//! $skiff.version 2
//! {"type":"refund"}
//! ```
//!
//! The header stays in the log, so a program that has never seen the command knows that it must
//! stop. The header is not JSON, so no plain command starts with it, and an earlier release stops
//! at it too.

use bytes::Bytes;
use serde_json::value::RawValue;

/// The bit of a state machine version that stands for the `v8` encoding.
pub(crate) const V8_FLAG: u32 = 1;

const HEADER: &[u8] = b"$skiff.version ";

/// The start of a query that asks which version the command after it requires. No JSON starts so.
pub(crate) const INQUIRY: &[u8] = b"$skiff.inquiry\n";

/// The start of a value in the `v8` encoding; see `lib/encoding.js`.
const V8_PREFIX: &[u8] = br#"{"$skiff.v8":"#;

/// What a node has, or what a command or a snapshot requires.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Version {
    pub(crate) program: u32,
    pub(crate) has_v8: bool,
}

impl Version {
    pub(crate) const fn from_machine(version: u32) -> Self {
        Self { program: version / 2, has_v8: version & V8_FLAG != 0 }
    }

    pub(crate) fn to_machine(self) -> u32 {
        self.program.saturating_mul(2) | u32::from(self.has_v8)
    }
}

/// A command as the log stores it.
pub(crate) struct Command<'a> {
    /// The version of the program that it requires.
    pub(crate) version: u32,
    json: &'a [u8],
}

impl<'a> Command<'a> {
    /// A malformed header counts as part of the JSON text, which then does not parse.
    pub(crate) fn of(bytes: &'a [u8]) -> Self {
        Self::with_header(bytes).unwrap_or(Self { version: 0, json: bytes })
    }

    fn with_header(bytes: &'a [u8]) -> Option<Self> {
        let mut lines = bytes.strip_prefix(HEADER)?.splitn(2, |byte| *byte == b'\n');
        let version = std::str::from_utf8(lines.next()?).ok()?.parse().ok()?;
        // Version 0 passes every check, so its header could reach a release that stops at it.
        (version > 0).then_some(Self { version, json: lines.next()? })
    }

    /// The command in `bytes`, with a header for at least this version.
    pub(crate) fn requiring(version: u32, bytes: Bytes) -> Bytes {
        let command = Command::of(&bytes);
        if version <= command.version {
            return bytes;
        }
        [HEADER, format!("{version}\n").as_bytes(), command.json].concat().into()
    }

    pub(crate) fn required(&self) -> Version {
        Version { program: self.version, has_v8: self.json.starts_with(V8_PREFIX) }
    }

    pub(crate) fn parse(&self) -> serde_json::Result<Box<RawValue>> {
        serde_json::from_slice(self.json)
    }
}
