//! Properties of a store's identity and lock.

use super::steps::{append, commands, must, must_fail, open, opening, put, read, reopen};
use crate::{
    error::StoreError,
    identity::{Identity, InstanceId, Opening, Standing},
    recovered::Recovered,
    store::Persistence,
};

/// Opening an empty provider creates an empty store with the identity [`Opening::fresh`].
pub fn a_fresh_place_becomes_a_new_store(provider: &dyn Persistence) {
    let (store, recovered) = open(provider);
    assert_eq!(store.identity, opening().fresh(), "the identity of a new store");
    let found = Recovered { remarks: Vec::new(), ..recovered };
    assert_eq!(found, Recovered::default(), "the contents of a new store");
    assert!(must("reading the newest snapshot", store.snapshots.newest()).is_none());
}

/// Each open increments the boot counter and leaves the rest of the identity unchanged.
pub fn the_boot_counter_rises_with_each_opening(provider: &dyn Persistence) {
    let first = open(provider).0.identity;
    for boot in 2..5 {
        let again = Opening { name: None, fresh_node: skiff_core::NodeId(99), ..opening() };
        let store = must("reopening the store", provider.open(&again));
        assert_eq!(store.identity, Identity { boot, ..first.clone() }, "identity at boot {boot}");
    }
}

/// A store cannot be opened twice. It stays open until both its log and its snapshot store are
/// dropped.
pub fn a_second_opening_is_refused_while_the_first_lives(provider: &dyn Persistence) {
    let (store, _) = open(provider);
    let is_locked = |what: &str| {
        let error = must_fail(what, provider.open(&opening()));
        assert!(matches!(error, StoreError::Locked { .. }), "{what} failed with: {error}");
    };
    is_locked("opening the store a second time");
    drop(store.log);
    is_locked("opening the store while its snapshot store is in use");
    drop(store.snapshots);
    drop(open(provider));
}

/// Opening a store with another cluster or node name fails and changes nothing. The error gives
/// both the stored and the requested name.
pub fn somebody_elses_store_is_refused(provider: &dyn Persistence) {
    let (mut store, _) = open(provider);
    put(&mut store, append(commands(1, 1, 4)));
    drop(store);
    let cluster = Opening { cluster: "another".to_owned(), ..opening() };
    let name = Opening { name: Some("b".to_owned()), ..opening() };
    for (foreign, expected) in
        [(cluster, ("cluster", "conformance", "another")), (name, ("node", "a", "b"))]
    {
        let error = must_fail("opening the store under another name", provider.open(&foreign));
        let StoreError::Foreign { what, found, wanted } = &error else {
            panic!("opening the store under another name failed with: {error}");
        };
        assert_eq!((*what, found.as_str(), wanted.as_str()), expected);
    }
    let (store, _) = open(provider);
    assert_eq!(read(&store, 1, 4), commands(1, 1, 4));
}

/// A new identity replaces the old one and survives reopening.
pub fn identity_is_replaced_and_kept(provider: &dyn Persistence) {
    let (mut store, _) = open(provider);
    put(&mut store, super::steps::begin_after(1, 1));
    let snapshot = super::snapshots::genesis();
    must("saving the initial snapshot", store.snapshots.save(&snapshot, b"genesis"));
    for standing in [Standing::Member, Standing::Removed, Standing::Member] {
        let instance = Some(InstanceId(0xfeed));
        let wanted = Identity { standing, instance, ..store.identity.clone() };
        must("replacing the identity", store.log.identify(&wanted));
        store = reopen(store, provider).0;
        assert_eq!(store.identity, Identity { boot: wanted.boot + 1, ..wanted });
    }
}
