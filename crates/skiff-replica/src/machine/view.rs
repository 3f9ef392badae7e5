//! A point-in-time view of a serde state, from which a snapshot or a digest is made.
//!
//! # The problem
//!
//! A clone lets commands continue while a large state is encoded. But a clone may share data that
//! later commands change, such as a counter behind an `Arc<Mutex<_>>`. A snapshot would then hold
//! those commands, and a restart would apply them twice. No trait tells whether a clone shares.
//!
//! # The design
//!
//! A view begins with a quick [sample](codec::sample) of the clone. The clone is encoded at once,
//! between two commands, if the state is small or has a lock or an atomic.
//!
//! Otherwise the clone is used in the background, and sampled again afterwards. That finds a lock
//! which a custom `Serialize` hides. If the sample has changed, this view fails, and all later
//! views of the type are encoded at once.

use std::{
    any::TypeId,
    collections::BTreeSet,
    io::{self, Write},
    sync::{Mutex, MutexGuard, PoisonError},
};

use serde::{Serialize, de::DeserializeOwned};

use super::{StateDigest, StateMachine, codec};

/// An encoded state is written in chunks of this size, because the destination may copy each one.
const CHUNK_BYTES: usize = 64 << 10;

const HAS_CHANGED: &str = "a clone of the state has changed with later commands, because it shares \
    mutable data with the state; the next attempt encodes the state while commands wait";

/// The types of which a clone was seen to change.
static SHARING_TYPES: Mutex<BTreeSet<TypeId>> = Mutex::new(BTreeSet::new());

fn sharing_types() -> MutexGuard<'static, BTreeSet<TypeId>> {
    SHARING_TYPES.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(super) enum View<M> {
    Encoded(io::Result<Vec<u8>>),
    Cloned { state: M, sample: codec::Sample },
}

impl<M: StateMachine + Clone + Serialize + DeserializeOwned> View<M> {
    pub(super) fn of(state: &M) -> Self {
        let state = state.clone();
        let is_known_to_share = sharing_types().contains(&TypeId::of::<M>());
        match codec::sample(&state) {
            Some(sample) if !sample.is_complete && !sample.has_lock && !is_known_to_share => {
                Self::Cloned { state, sample }
            }
            _ => Self::Encoded(encode(&state)),
        }
    }

    pub(super) fn write(self, mut to: &mut dyn Write) -> io::Result<()> {
        match self {
            Self::Cloned { state, sample } if !M::VERIFY_SNAPSHOTS => {
                rmp_serde::encode::write_named(&mut to, &state).map_err(io::Error::other)?;
                ensure_unchanged(&state, sample)
            }
            view => {
                view.into_bytes()?.chunks(CHUNK_BYTES).try_for_each(|chunk| to.write_all(chunk))
            }
        }
    }

    /// Hashes the state that a snapshot would restore. A field with `skip_deserializing`, for
    /// example, would otherwise make a restarted member differ.
    pub(super) fn digest(self) -> io::Result<StateDigest> {
        match self {
            Self::Cloned { state, sample } if !M::VERIFY_SNAPSHOTS => {
                let digest = codec::digest_state(&state).map_err(io::Error::other)?;
                ensure_unchanged(&state, sample)?;
                Ok(digest)
            }
            view => {
                let restored: M =
                    codec::decode_state(&view.into_bytes()?).map_err(io::Error::other)?;
                codec::digest_state(&restored).map_err(io::Error::other)
            }
        }
    }

    fn into_bytes(self) -> io::Result<Vec<u8>> {
        match self {
            Self::Encoded(bytes) => bytes,
            Self::Cloned { state, sample } => {
                let bytes = encode(&state);
                // This comes first, because a state that changes may also fail to encode.
                ensure_unchanged(&state, sample)?;
                bytes
            }
        }
    }
}

fn encode<M: StateMachine + Serialize + DeserializeOwned>(state: &M) -> io::Result<Vec<u8>> {
    if M::VERIFY_SNAPSHOTS {
        codec::encode_state(state).map_err(io::Error::other)
    } else {
        rmp_serde::to_vec_named(state).map_err(io::Error::other)
    }
}

fn ensure_unchanged<M: Serialize + 'static>(clone: &M, before: codec::Sample) -> io::Result<()> {
    if codec::sample(clone) == Some(before) {
        return Ok(());
    }
    sharing_types().insert(TypeId::of::<M>());
    Err(io::Error::other(HAS_CHANGED))
}
