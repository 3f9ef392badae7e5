//! How commands and responses become bytes.

use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};

use super::codec;
use crate::types::{MachineError, Malformed, catch};

/// Something that can travel and be kept as bytes.
///
/// Every serde type has this: as MessagePack with the names of its fields, so that a struct may
/// grow (new fields want `#[serde(default)]`). A type that is not a serde type may implement it to
/// have an encoding of its own, as [`Raw`] does.
///
/// A serde value is decoded once while it is encoded. It is refused if it does not read back, if the
/// encoding would change it, or if it is nested more than 1,023 levels deep.
pub trait Encoded: Sized + Send + 'static {
    /// Its bytes.
    ///
    /// # Errors
    ///
    /// If it cannot be encoded, or its bytes would not decode to the same value.
    fn encode(&self) -> Result<Bytes, Malformed>;

    /// What these bytes are.
    ///
    /// # Errors
    ///
    /// If they are nothing of this type.
    fn decode(bytes: &Bytes) -> Result<Self, Malformed>;

    /// Whether these bytes are one of this type, all of them. Asked before they enter the log.
    ///
    /// # Errors
    ///
    /// If they are not.
    fn check(bytes: &Bytes) -> Result<(), Malformed> {
        Self::decode(bytes).map(drop)
    }

    /// Whether every result of [`encode`](Self::encode) is known to pass [`check`](Self::check).
    #[doc(hidden)]
    const ENCODE_CHECKS: bool = false;

    /// Its bytes as a response or answer, which callers of feature level 2 can also decode.
    /// `verify` is [`VERIFY_RESPONSES`](super::StateMachine::VERIFY_RESPONSES).
    #[doc(hidden)]
    fn encode_as_response(&self, verify: bool) -> Result<Bytes, Malformed> {
        let _ = verify;
        self.encode()
    }

    /// Whether these bytes use an extended form, which nodes of feature level 2 fail to decode.
    #[doc(hidden)]
    fn is_extended(bytes: &Bytes) -> bool {
        let _ = bytes;
        false
    }
}

impl<T: Serialize + DeserializeOwned + Send + 'static> Encoded for T {
    const ENCODE_CHECKS: bool = true;

    fn encode(&self) -> Result<Bytes, Malformed> {
        // Encoding runs `Deserialize` too, whose panic must not stop the node that responds.
        let bytes = catch(|| codec::encode(self).map_err(MachineError::new));
        bytes.map(Bytes::from).map_err(Malformed::new)
    }

    fn encode_as_response(&self, verify: bool) -> Result<Bytes, Malformed> {
        let bytes = catch(|| codec::encode_response(self, verify).map_err(MachineError::new));
        bytes.map(Bytes::from).map_err(Malformed::new)
    }

    fn decode(bytes: &Bytes) -> Result<Self, Malformed> {
        codec::decode(bytes).map_err(Malformed::new)
    }

    fn check(bytes: &Bytes) -> Result<(), Malformed> {
        codec::check::<Self>(bytes).map_err(Malformed::new)
    }

    fn is_extended(bytes: &Bytes) -> bool {
        codec::is_extended(bytes)
    }
}

/// Bytes as they are, not copied: for commands that are bytes already.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Raw(pub Bytes);

impl Encoded for Raw {
    fn encode(&self) -> Result<Bytes, Malformed> {
        Ok(self.0.clone())
    }

    fn decode(bytes: &Bytes) -> Result<Self, Malformed> {
        Ok(Self(bytes.clone()))
    }
}

impl From<Bytes> for Raw {
    fn from(bytes: Bytes) -> Self {
        Self(bytes)
    }
}

impl From<Vec<u8>> for Raw {
    fn from(bytes: Vec<u8>) -> Self {
        Self(bytes.into())
    }
}

impl From<String> for Raw {
    fn from(text: String) -> Self {
        Self(text.into())
    }
}

impl From<&str> for Raw {
    fn from(text: &str) -> Self {
        Self(Bytes::copy_from_slice(text.as_bytes()))
    }
}

impl From<&[u8]> for Raw {
    fn from(bytes: &[u8]) -> Self {
        Self(Bytes::copy_from_slice(bytes))
    }
}
