//! The encoding of commands and outcomes.

use bytes::Bytes;
use prost::Message;
use skiff::{Encoded, Malformed};

use super::Store;
use crate::proto::{AuthChange, Command, Outcome, auth_change::Change, command::Kind};

/// The first byte of a command. Protobuf accepts many foreign inputs, so this is what rejects the
/// commands of other state machines.
const MARKER: u8 = 0xE7;
/// The protobuf key of [`Kind::Put`].
const PUT: u8 = 0x0A;
/// The same for [`Command::user`].
const USER: u8 = 0x6A;

impl Store {
    /// [`is_slow`](Self::is_slow) for [`Builder::offload_encoded`](skiff::Builder::offload_encoded).
    /// It does not decode a put.
    #[must_use]
    pub fn is_slow_encoded(command: &Bytes) -> bool {
        // Any other field after the put could replace it.
        let rest = command.strip_prefix(&[MARKER]).and_then(|fields| skip_field(fields, PUT));
        let is_put = rest.is_some_and(|rest| skip_field(rest, USER).unwrap_or(rest).is_empty());
        !is_put && Encoded::decode(command).is_ok_and(|command| Self::is_slow(&command))
    }
}

fn skip_field(fields: &[u8], key: u8) -> Option<&[u8]> {
    let mut rest = fields.strip_prefix(&[key])?;
    let length = prost::decode_length_delimiter(&mut rest).ok()?;
    rest.get(length..)
}

impl From<Kind> for Command {
    fn from(kind: Kind) -> Self {
        Self { kind: Some(kind), user: None }
    }
}

impl From<Change> for Kind {
    fn from(change: Change) -> Self {
        Self::Auth(AuthChange { change: Some(change) })
    }
}

impl Encoded for Command {
    fn encode(&self) -> Result<Bytes, Malformed> {
        let mut bytes = Vec::with_capacity(1 + self.encoded_len());
        bytes.push(MARKER);
        Message::encode(self, &mut bytes).map_err(Malformed::new)?;
        Ok(bytes.into())
    }

    fn decode(bytes: &Bytes) -> Result<Self, Malformed> {
        if bytes.first() != Some(&MARKER) {
            return Err(Malformed::new(
                "this cluster serves the etcd API; use an etcd client, such as etcdctl",
            ));
        }
        let command = <Self as Message>::decode(bytes.slice(1..)).map_err(Malformed::new)?;
        // Skipping a command of a newer release would make this node diverge.
        match command.kind {
            None | Some(Kind::Auth(AuthChange { change: None })) => {
                Err(Malformed::new("the command is of an unknown kind; upgrade this node"))
            }
            Some(Kind::Auth(_)) => {
                // The store keeps these fields, which must not keep a network buffer alive.
                <Self as Message>::decode(&bytes[1..]).map_err(Malformed::new)
            }
            Some(_) => Ok(command),
        }
    }

    /// Keeps unknown fields out of the log. `decode` must ignore them, as the second release does
    /// in the commands that it has stored, so a new field needs a `required_version`.
    fn check(bytes: &Bytes) -> Result<(), Malformed> {
        if 1 + <Self as Encoded>::decode(bytes)?.encoded_len() < bytes.len() {
            return Err(Malformed::new(
                "the command has an unknown field or operation; upgrade this node",
            ));
        }
        Ok(())
    }
}

impl Encoded for Outcome {
    fn encode(&self) -> Result<Bytes, Malformed> {
        Ok(self.encode_to_vec().into())
    }

    fn decode(bytes: &Bytes) -> Result<Self, Malformed> {
        <Self as Message>::decode(&bytes[..]).map_err(Malformed::new)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_encoded_command_is_slow_if_the_decoded_one_is() {
        let is_slow = |bytes| Store::is_slow_encoded(&Bytes::from_static(bytes));
        assert!(!is_slow(b"\xE7\x0a\x03\x0a\x01k"), "a put");
        assert!(!is_slow(b"\xE7\x0a"), "a truncated put");
        assert!(is_slow(b"\xE7\x42\x00"), "a tick");
        assert!(is_slow(b"\xE7\x0a\x03\x0a\x01k\x42\x00"), "a tick that replaces a put");
    }

    #[test]
    fn unknown_operations_and_fields_are_refused_but_stored_ones_decode() {
        let passes = |bytes| Command::check(&Bytes::from_static(bytes)).is_ok();
        assert!(passes(b"\xE7\x1a\x02\x12\x00"), "an empty operation, which `apply` rejects");
        assert!(!passes(b"\xE7\x1a\x04\x12\x02\x7a\x00"), "operation 15 of a transaction");
        assert!(passes(b"\xE7\x0a\x03\x0a\x01k"), "a put");
        assert!(!passes(b"\xE7\x0a\x05\x0a\x01k\x78\x01"), "field 15 of a put");
        <Command as Encoded>::decode(&Bytes::from_static(b"\xE7\x0a\x05\x0a\x01k\x78\x01"))
            .unwrap();
    }
}
