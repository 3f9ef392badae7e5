//! The commands and the state machine that all three libraries replicate.

use anyhow::{Result, ensure};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::load::Acknowledged;

const RAW_BYTES: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Encoding {
    Raw,
    Serde,
}

/// The raw command with this ID.
pub(crate) fn raw(id: u64) -> Bytes {
    padded(id, RAW_BYTES)
}

/// The ID, padded to `length` bytes.
pub(crate) fn padded(id: u64, length: usize) -> Bytes {
    let mut bytes = vec![7; length];
    bytes[..8].copy_from_slice(&id.to_le_bytes());
    bytes.into()
}

/// The serde command: about 64 bytes as MessagePack with field names.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Deposit {
    id: u64,
    amount: u64,
    account: String,
}

impl Deposit {
    pub(crate) fn new(id: u64) -> Self {
        Self { id, amount: 1000 + id % 1000, account: "0123456789abcdef0123456789abcdef".into() }
    }

    pub(crate) fn checksum(&self) -> u64 {
        mix(mix(checksum(self.account.as_bytes()), self.amount), self.id)
    }
}

/// A cheap hash, so that the state machine adds little to what is measured.
pub(crate) fn checksum(bytes: &[u8]) -> u64 {
    let (words, rest) = bytes.as_chunks();
    let hash = words.iter().fold(bytes.len() as u64, |hash, w| mix(hash, u64::from_le_bytes(*w)));
    rest.iter().fold(hash, |hash, byte| mix(hash, u64::from(*byte)))
}

pub(crate) const fn mix(hash: u64, word: u64) -> u64 {
    (hash.rotate_left(23) ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

/// Checks that a caller received the response to its own command.
pub(crate) fn check_response(expected: u64, response: u64) -> Result<u64> {
    ensure!(response == expected, "wrong response {response:x}, expected {expected:x}");
    Ok(response)
}

/// The replicated state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Tally {
    count: u64,
    /// Independent of the order, so the callers can compute it too.
    sum: u64,
    /// Depends on the order.
    chain: u64,
}

impl Tally {
    /// The applied commands, in the form in which callers count them.
    pub(crate) const fn commands(&self) -> Acknowledged {
        Acknowledged { count: self.count, checksum: self.sum }
    }

    /// Applies the command with this checksum, which is also the response.
    pub(crate) const fn apply(&mut self, checksum: u64) -> u64 {
        self.count += 1;
        self.sum = self.sum.wrapping_add(checksum);
        self.chain = mix(self.chain, checksum);
        checksum
    }
}

/// Checks that every replica applied exactly the acknowledged commands, in the same order.
pub(crate) fn check_replicas(replicas: &[Tally], acknowledged: Acknowledged) -> Result<()> {
    let agrees = |tally: &Tally| *tally == replicas[0] && tally.commands() == acknowledged;
    ensure!(replicas.iter().all(agrees), "replicas {replicas:?} differ from {acknowledged:?}");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tally(ids: &[u64]) -> Tally {
        let mut tally = Tally::default();
        for id in ids {
            tally.apply(checksum(&raw(*id)));
        }
        tally
    }

    #[test]
    fn lost_repeated_and_reordered_commands_are_detected() {
        let good = tally(&[1, 2, 3]);
        let acknowledged = Acknowledged { count: 3, checksum: good.sum };
        assert!(check_replicas(&[good, good], acknowledged).is_ok());
        assert!(check_replicas(&[good, tally(&[1, 3, 2])], acknowledged).is_err());
        for ids in [&[1, 2][..], &[1, 2, 2], &[1, 2, 3, 3]] {
            assert!(check_replicas(&[tally(ids), tally(ids)], acknowledged).is_err());
        }
    }

    #[test]
    fn the_serde_command_is_about_as_large_as_the_raw_one() {
        let bytes = rmp_serde::to_vec_named(&Deposit::new(1_000_000)).map(|bytes| bytes.len());
        assert!(bytes.is_ok_and(|bytes| bytes.abs_diff(RAW_BYTES) <= 4));
    }
}
