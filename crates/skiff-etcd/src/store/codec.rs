//! The encoding of commands and outcomes.

use bytes::Bytes;
use prost::Message;
use skiff::{Encoded, Malformed};

use crate::proto::{Command, Outcome, command::Kind};

/// The first byte of a command. Protobuf accepts many foreign inputs, so this is what rejects the
/// commands of other state machines.
const MARKER: u8 = 0xE7;

impl From<Kind> for Command {
    fn from(kind: Kind) -> Self {
        Self { kind: Some(kind) }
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
            Some(_) => Ok(command),
            None => Err(Malformed::new("the command is of an unknown kind; upgrade this node")),
        }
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
