//! A snapshot holds no later command, even if a clone of the state shares data with the state.

use std::{
    collections::BTreeMap,
    io,
    sync::{Arc, Mutex},
};

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use skiff::{At, Checkpoint, Snapshots, StateMachine};

/// Enough values for a state to be encoded in the background.
const LARGE: u64 = 50_000;

/// Serializes as its content, as `Arc<Mutex<T>>` does with serde's feature `rc`.
#[derive(Default)]
struct Shared<T>(Arc<T>);

impl<T> Clone for Shared<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T: Serialize> Serialize for Shared<T> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        self.0.serialize(to)
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Shared<T> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        T::deserialize(from).map(|content| Self(Arc::new(content)))
    }
}

/// Counts in the last entry of a shared map. The field's type shows the lock.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Visible {
    counts: Shared<Mutex<BTreeMap<u64, u64>>>,
}

impl StateMachine for Visible {
    type Command = ();
    type Response = u64;

    fn apply(&mut self, (): (), _: At) -> u64 {
        let mut counts = self.counts.0.lock().unwrap();
        let count = counts.entry(u64::MAX).or_default();
        *count += 1;
        *count
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(transparent)]
struct Opaque(Shared<Mutex<u64>>);

/// Counts behind a type that does not show its lock.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Hidden<const VERIFIES: bool> {
    ballast: Vec<u64>,
    count: Opaque,
}

impl<const VERIFIES: bool> StateMachine for Hidden<VERIFIES> {
    type Command = ();
    type Response = u64;
    const VERIFY_SNAPSHOTS: bool = VERIFIES;

    fn apply(&mut self, (): (), _: At) -> u64 {
        let mut count = self.count.0.0.lock().unwrap();
        *count += 1;
        *count
    }
}

/// Like `Visible`, with the usual attribute for a program without serde's feature `rc`.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Attributed {
    #[serde(serialize_with = "Shared::serialize")]
    counts: Shared<Mutex<BTreeMap<u64, u64>>>,
}

impl StateMachine for Attributed {
    type Command = ();
    type Response = u64;

    fn apply(&mut self, (): (), at: At) -> u64 {
        Visible { counts: self.counts.clone() }.apply((), at)
    }
}

/// Applies a command while a snapshot is written, and again to the restored state. Returns whether
/// the two results are equal.
fn replays_alike<M>(state: &mut M) -> io::Result<bool>
where
    M: Snapshots<Command = (), Response = u64> + Default,
{
    state.apply((), At::default());
    let writer = state.snapshot().unwrap();
    let count = state.apply((), At::default());
    let mut bytes = Vec::new();
    writer(&mut bytes)?;
    let mut restored = M::default();
    restored.restore(&mut &bytes[..], 0, Checkpoint::default()).unwrap();
    Ok(restored.apply((), At::default()) == count)
}

#[test]
fn a_small_state_or_one_with_a_lock_is_encoded_between_commands() {
    assert!(replays_alike(&mut Hidden::<true>::default()).unwrap());
    for size in [0, LARGE] {
        let counts = Mutex::new((0..size).map(|key| (key, 0)).collect());
        assert!(replays_alike(&mut Visible { counts: Shared(Arc::new(counts)) }).unwrap());
    }
}

fn check_large_hidden<const VERIFIES: bool>() {
    let mut state = Hidden::<VERIFIES> { ballast: (0..LARGE).collect(), ..Hidden::default() };
    let error = replays_alike(&mut state).unwrap_err();
    assert!(error.to_string().contains("shares mutable data"), "{error}");
    assert!(replays_alike(&mut state).unwrap());
}

#[test]
fn a_large_clone_that_changes_fails_one_snapshot() {
    check_large_hidden::<true>();
    check_large_hidden::<false>();
    let counts = Mutex::new((0..LARGE).map(|key| (key, 0)).collect());
    let mut state = Attributed { counts: Shared(Arc::new(counts)) };
    replays_alike(&mut state).unwrap_err();
    assert!(replays_alike(&mut state).unwrap());
}

#[test]
fn a_digest_holds_no_later_command_either() {
    let mut state = Hidden::<true>::default();
    let job = state.digest_of_value(None).unwrap().unwrap();
    state.apply((), At::default());
    let untouched = Hidden::<true>::default().digest_of_value(None).unwrap().unwrap();
    assert_eq!(job().unwrap(), untouched().unwrap());
}
