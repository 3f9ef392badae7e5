//! The encoding of commands, queries and responses.

use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};

use super::{
    codec::{self, Decoded},
    strictness::dropped_field,
};
use crate::types::{MachineError, Malformed, catch};

/// A value that can be sent and stored as bytes.
///
/// Serde types implement this as MessagePack with field names, so a struct can gain fields that
/// have `#[serde(default)]`. Other types can implement their own encoding, as [`Raw`] does.
///
/// A serde value is decoded once while it is encoded. It is refused if it does not read back, if
/// the encoding would change it, or if it is nested more than 1,023 levels deep.
///
/// # Limits of the check
///
/// The check compares structure, not numbers or text. It cannot bound recursion inside serde's own
/// buffer, such as an untagged variant that holds only a `Box<Self>`. A `SocketAddrV6` keeps its
/// scope ID and, as in JSON, loses its flow information.
///
/// A `skip_deserializing` field decodes as its default. Skiff recognizes such a field by decoding
/// altered copies of the value, which takes several more passes. Skiff may refuse the value if the
/// field is flattened and also has `skip_serializing_if`, or if another variant of the same tagged
/// or untagged enum reads a field of the same name and type. `#[serde(skip)]` avoids both the
/// passes and the refusal.
///
/// A type that is tagged, untagged or flattened, or has skipped a field, is encoded once more to
/// find unknown fields. Other types take no extra pass.
///
/// A command that needs the extended form of MessagePack, and is the first to raise the cluster to
/// feature level 3, waits for any membership change in progress.
///
/// # Stack use
///
/// Decoding uses up to 512 KiB of the caller's stack. A value that needs more stack, or has more
/// than 511 levels of nesting, is decoded on a temporary thread that reserves 128 MiB of address
/// space. With a tagged, untagged or flattened type or a `serde_json::Value`, the threshold is 128
/// levels. If a node cannot start this thread for a committed command, the node stops. Raise the
/// resource limits of the process, and restart the node.
pub trait Encoded: Sized + Send + 'static {
    /// Encodes the value.
    ///
    /// # Errors
    ///
    /// If it cannot be encoded, or its bytes would not decode to the same value.
    fn encode(&self) -> Result<Bytes, Malformed>;

    /// Decodes a value. `bytes` may be part of a larger buffer, which a clone keeps in memory. A state
    /// machine that retains only a few of its commands should therefore copy their bytes.
    fn decode(bytes: &Bytes) -> Result<Self, Malformed>;

    /// Validates bytes before they enter the log.
    ///
    /// # Errors
    ///
    /// If they are not exactly one value of this type.
    fn check(bytes: &Bytes) -> Result<(), Malformed> {
        Self::decode(bytes).map(drop)
    }

    /// Does the work of both [`check`](Self::check) and [`decode`](Self::decode).
    #[doc(hidden)]
    fn decode_checked(bytes: &Bytes) -> Result<Self, Malformed> {
        Self::check(bytes).and_then(|()| Self::decode(bytes))
    }

    /// Whether [`decode`](Self::decode) may skip fields, which the next two functions then find.
    #[doc(hidden)]
    const SKIPS_FIELDS: bool = false;

    /// Like [`check`](Self::check), but also names a field whose value decoding would drop.
    #[doc(hidden)]
    fn check_fields(bytes: &Bytes) -> Result<Option<String>, Malformed> {
        Self::check(bytes).map(|()| None)
    }

    /// Decodes a stored command, unless that would drop the value of a field.
    #[doc(hidden)]
    fn decode_strict(bytes: &Bytes) -> Result<Self, Malformed> {
        Self::decode(bytes)
    }

    /// Whether every result of [`encode`](Self::encode) is known to pass [`check`](Self::check).
    #[doc(hidden)]
    const ENCODE_CHECKS: bool = false;

    /// Like [`encode`](Self::encode), but may reuse the value's buffer.
    #[doc(hidden)]
    fn into_encoded(self) -> Result<Bytes, Malformed> {
        self.encode()
    }

    /// Encodes a response or answer so that callers of feature level 2 can also decode it. `verify`
    /// is [`VERIFY_RESPONSES`](super::StateMachine::VERIFY_RESPONSES).
    #[doc(hidden)]
    fn encode_as_response(&self, verify: bool) -> Result<Bytes, Malformed> {
        let _ = verify;
        self.encode()
    }

    /// A hash that equal values share even if their encodings differ. `None` if the encoding will do.
    #[doc(hidden)]
    fn fingerprint(&self) -> Option<u64> {
        None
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
    const SKIPS_FIELDS: bool = true;

    fn encode(&self) -> Result<Bytes, Malformed> {
        // Encoding runs `Deserialize` too, whose panic must not stop the node that responds.
        let bytes = catch(|| codec::encode(self).map_err(MachineError::new));
        // Spare capacity would cost `Bytes` a further allocation, and stay in the log's cache.
        Ok(bytes.map_err(Malformed::new)?.into_boxed_slice().into())
    }

    fn fingerprint(&self) -> Option<u64> {
        // Encoding reports a failure of `Serialize`.
        catch(|| codec::fingerprint(self).map_err(MachineError::new)).ok()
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

    fn decode_checked(bytes: &Bytes) -> Result<Self, Malformed> {
        codec::decode_checked(bytes).map_err(Malformed::new)
    }

    fn check_fields(bytes: &Bytes) -> Result<Option<String>, Malformed> {
        codec::check_fields::<Self>(bytes).map_err(Malformed::new)
    }

    fn decode_strict(bytes: &Bytes) -> Result<Self, Malformed> {
        let Decoded { value, dropped } = codec::decode_fields(bytes).map_err(Malformed::new)?;
        match dropped {
            Some(name) => Err(dropped_field("command", &name)),
            None => Ok(value),
        }
    }

    fn is_extended(bytes: &Bytes) -> bool {
        codec::is_extended(bytes)
    }
}

/// Bytes that are passed through without encoding, and [decoded](Encoded::decode) without copying.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Raw(pub Bytes);

impl Encoded for Raw {
    const ENCODE_CHECKS: bool = true;

    #[inline]
    fn into_encoded(self) -> Result<Bytes, Malformed> {
        Ok(self.0)
    }

    #[inline]
    fn encode(&self) -> Result<Bytes, Malformed> {
        Ok(self.0.clone())
    }

    fn check(_: &Bytes) -> Result<(), Malformed> {
        Ok(())
    }

    #[inline]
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
