//! The index from which stored data must decode without dropping a field.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use skiff_core::{Entry, Membership, Node, NodeId, Payload};
use skiff_replica::{Applier, Apply, At, Encoded, Index, StateMachine};

use crate::fixtures::{checkpoint, entry};

#[derive(Clone, Default, Serialize, Deserialize)]
struct NoFields {}

impl StateMachine for NoFields {
    type Command = Self;
    type Response = ();
    const VERSION: u32 = 2;

    fn apply(&mut self, _: Self, _: At) {}
}

fn with_field() -> bytes::Bytes {
    BTreeMap::from([("extra".to_owned(), 1)]).encode().unwrap()
}

fn members(level: u32, versions: [u32; 2]) -> Membership {
    let mut members = Membership { level, ..Membership::of([NodeId(1), NodeId(2)]) };
    for (node, version) in members.nodes.values_mut().zip(versions) {
        *node = Node { level: 8, ..Node::default() }.with_machine_version(version);
    }
    members
}

#[test]
fn commands_are_strict_from_one_entry_on_however_they_are_batched() {
    let memberships =
        [members(7, [2, 2]), members(8, [1, 1]), members(8, [1, 2]), members(8, [2, 2])];
    let payloads = memberships
        .into_iter()
        .flat_map(|members| [Payload::Membership(members.into()), Payload::Command(with_field())]);
    let log: Vec<Entry> = (1..).zip(payloads).map(|(index, one)| entry(index, one)).collect();
    for length in 1..=log.len() {
        let mut applier = Applier::new(NoFields {});
        let failure = log.chunks(length).find_map(|entries| {
            let apply = Apply { entries: entries.to_vec(), tokens: Vec::new() };
            applier.apply(&apply, &mut Vec::new()).err()
        });
        let failure = failure.expect("the last command is strict");
        assert_eq!(failure.index, Index(8));
        assert!(failure.to_string().contains("`extra`"), "{failure}");
    }
}

/// The program was rolled back, or was added to the cluster with an older version.
#[test]
fn a_program_older_than_all_members_stops_at_a_new_field() {
    for (versions, stops) in [([3, 3], true), ([2, 3], false)] {
        let entries = vec![
            entry(1, Payload::Membership(members(8, versions).into())),
            entry(2, Payload::Command(with_field())),
        ];
        let mut applier = Applier::new(NoFields {});
        let applied = applier.apply(&Apply { entries, tokens: Vec::new() }, &mut Vec::new());
        assert_eq!(applied.is_err(), stops, "{versions:?}");
    }
}

#[test]
fn a_snapshot_is_strict_from_level_8_on_and_passes_its_membership_on() {
    for (level, version, is_strict) in [(7, 2, false), (8, 1, false), (8, 2, true)] {
        let mut mark = checkpoint(1).with_version(version);
        mark.membership = members(level, [version; 2]);
        let mut applier = Applier::new(NoFields {});
        assert_eq!(applier.restore(&with_field(), mark.clone()).is_err(), is_strict);

        applier.restore(&NoFields {}.encode().unwrap(), mark).unwrap();
        let entries = vec![entry(2, Payload::Command(with_field()))];
        let applied = applier.apply(&Apply { entries, tokens: Vec::new() }, &mut Vec::new());
        assert_eq!(applied.is_err(), is_strict);
    }
}
