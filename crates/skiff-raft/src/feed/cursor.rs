//! A consumer's position in the feed.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use skiff_replica::{Index, InstanceId, Malformed};

/// A position in the feed of one cluster instance, valid on all its nodes. A feed that is
/// [opened](crate::Node::feed_from) there delivers the commands after [`index`](Self::index).
///
/// As text and with serde, it is the instance in 32 hexadecimal digits, a colon and the index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Cursor {
    instance: InstanceId,
    index: Index,
}

impl Cursor {
    /// The position before the first command of any instance. It is the default.
    pub const START: Self = Self::new(InstanceId::UNKNOWN, Index::ZERO);

    /// The position after the entry at `index`.
    #[must_use]
    pub const fn new(instance: InstanceId, index: Index) -> Self {
        Self { instance, index }
    }

    /// The instance whose log the index refers to; unknown for [`START`](Self::START).
    #[must_use]
    pub const fn instance(self) -> InstanceId {
        self.instance
    }

    /// The last entry that the consumer has passed.
    #[must_use]
    pub const fn index(self) -> Index {
        self.index
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}:{}", self.instance.0, self.index.0)
    }
}

impl FromStr for Cursor {
    type Err = Malformed;

    fn from_str(text: &str) -> Result<Self, Malformed> {
        let cursor = text.split_once(':').and_then(|(instance, index)| {
            let instance = InstanceId(u128::from_str_radix(instance, 16).ok()?);
            Some(Self::new(instance, Index(index.parse().ok()?)))
        });
        // The number parsers also accept forms such as `+1`. Only the printed form is valid.
        cursor.filter(|cursor| cursor.to_string() == text).ok_or_else(|| {
            Malformed::new(format!(
                "invalid cursor {text:?}: expected 32 hexadecimal digits, a colon and an index"
            ))
        })
    }
}

impl Serialize for Cursor {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.to_string())
    }
}

impl<'de> Deserialize<'de> for Cursor {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(de::Error::custom)
    }
}
