//! The keys and values that both servers store.

use bytes::Bytes;

use crate::payload::mix;

pub(crate) fn key(number: u64) -> String {
    format!("key{number:08}")
}

/// Pseudo-random values of one size. Each begins with its ID.
#[derive(Clone, Debug)]
pub(crate) struct Values(Bytes);

impl Values {
    /// A new `seed` keeps an earlier trial's values from passing the read-back check.
    pub(crate) fn new(bytes: usize, seed: u64) -> Self {
        let words = (0..).map(|position| mix(mix(seed, position), position));
        Self(words.flat_map(u64::to_le_bytes).take(bytes).collect())
    }

    pub(crate) const fn bytes(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn get(&self, id: u64) -> Bytes {
        let mut value = self.0.to_vec();
        value[..8].copy_from_slice(&id.to_le_bytes());
        value.into()
    }
}
