//! The messages for a node that fails to start, stops, or rejects a peer.

use std::{env, fs, path::Path};

use skiff_replica::{
    Index, InstanceId, Position, Refusal, ReplicaError, StartError, Term, Waiting,
    core::{self, Fatal, NodeId},
    storage::{LockHolder, StoreError},
    transport::TransportError,
};

fn starts() -> Vec<StartError> {
    let applied = Index(9);
    let last = Index(7);
    let base = Index(12);
    let instance = |number: u128| InstanceId(number << 96);
    vec![
        core::StartError::AppliedBeyondLog { applied, last }.into(),
        core::StartError::AppliedBeforeLog { applied, base }.into(),
        core::StartError::Inconsistent("its terms are out of order").into(),
        StartError::NoSnapshot { name: "a".into() },
        StartError::Gap { log: Position::new(3, 9), snapshot: Position::new(2, 5) },
        StartError::Removed { name: "a".into() },
        StartError::OtherInstance { machine: instance(1), store: instance(2) },
        StartError::NotEmpty { machine: instance(1) },
        StartError::NewerMachine { data: 2, knows: 1 },
        StartError::Format { reason: "it has version 2, this machine knows up to 1".into() },
    ]
}

fn stores() -> Vec<StoreError> {
    let path = || "data/a".into();
    let reason = || "the first failure".to_owned();
    let denied = std::io::Error::from(std::io::ErrorKind::PermissionDenied);
    vec![
        StoreError::io("open", "data/a", denied),
        StoreError::Full { path: path() },
        StoreError::TooManyFiles { path: path() },
        StoreError::HeldOpen { path: path() },
        StoreError::Poisoned { reason: reason() },
        StoreError::Locked { path: path(), holder: LockHolder::Process(123) },
        StoreError::Corrupt {
            path: "data/a/log-1".into(),
            offset: 512,
            index: Some(Index(7)),
            reason: "the checksum does not fit".into(),
        },
        StoreError::Lost { path: path(), reason: "IDENTITY is there, but no segment is".into() },
        StoreError::NewerFormat { path: path(), found: 2, known: 1 },
        StoreError::Foreign { what: "node", found: "a".into(), wanted: "b".into() },
    ]
}

fn stops() -> Vec<ReplicaError> {
    let leader = NodeId(0xb << 96);
    let term = Term(3);
    let instance = |number: u128| InstanceId(number << 96);
    vec![
        ReplicaError::Core(Fatal::UnknownEntry { index: Index(7), kind: 9 }),
        ReplicaError::Core(Fatal::CommittedConflict {
            leader,
            term,
            index: Index(7),
            committed: Index(9),
        }),
        ReplicaError::Core(Fatal::Broken("a term went back")),
        ReplicaError::Store {
            reason: "cannot sync data/a/log-1: Input/output error".into(),
            damaged: false,
        },
        ReplicaError::Machine {
            index: Index(7),
            reason: "panicked: three is too much".into(),
            kind: skiff_replica::MachineErrorKind::Other,
        },
        ReplicaError::machine_state(
            "take",
            skiff_replica::MachineError::new("it is no state of mine"),
        ),
        ReplicaError::SecondInstance {
            name: "a".into(),
            ours: instance(1),
            theirs: instance(2),
            peer: "`b`".into(),
        },
    ]
}

fn refusals() -> Vec<Refusal> {
    let name = || "b".to_owned();
    let instance = |number: u128| InstanceId(number << 96);
    vec![
        Refusal::OtherCluster { ours: "orders".into(), theirs: "users".into() },
        Refusal::OtherInstance { name: name(), ours: instance(1), theirs: instance(2) },
        Refusal::NameTaken { name: name(), other: "127.0.0.1:7002".into() },
        Refusal::CopiedData { other: "127.0.0.1:7002".into() },
        Refusal::OldData { theirs: 3, seen: 4 },
        Refusal::OldTerm { theirs: Term(3), seen: Term(4) },
        Refusal::OldLog { theirs: Index(3), seen: Index(4) },
        Refusal::Removed { name: name() },
        Refusal::Protocol { what: "it spoke before it said who it is" },
    ]
}

fn waits() -> Vec<Waiting> {
    let name = || "b".to_owned();
    let address = || "127.0.0.1:7002".to_owned();
    let only_there = vec!["c".to_owned()];
    let only_here = vec!["d".to_owned()];
    vec![
        Waiting::Peers,
        Waiting::OwnList,
        Waiting::Address { address: address() },
        Waiting::Refused {
            address: address(),
            reason: Refusal::Removed { name: name() }.to_string(),
        },
        Waiting::PeerList { name: name() },
        Waiting::PeerWaits { name: name(), addresses: vec!["127.0.0.1:7003".into()] },
        Waiting::OtherList { name: name(), address: address(), only_there, only_here },
        Waiting::Founder { name: name() },
        Waiting::Founding,
        Waiting::Admission {
            name: name(),
            address: address(),
            instance: InstanceId(2 << 96),
            reason: "the cluster has no leader yet".into(),
        },
        Waiting::Voters { learner: "d".into(), silent: vec![name()] },
        Waiting::Apply { learner: "d".into(), index: Index(9) },
        Waiting::Snapshot { reason: "it has version 2, this machine knows up to 1".into() },
        Waiting::Removed,
    ]
}

/// Pitfall: alarming messages without a cause or a remedy. All user-facing messages are in one file
/// for review: each must say what happened, to what, why, and what to do about it.
#[test]
fn message_states_remedy() {
    let listen = TransportError::Listen {
        address: "127.0.0.1:7001".into(),
        reason: "Address already in use".into(),
    };
    let mut text = String::new();
    let mut chapter = |title: &str, messages: Vec<String>| {
        text += &format!("# {title}\n{}\n\n", messages.join("\n"));
    };
    let words = |all: Vec<_>| all.iter().map(ToString::to_string).collect();
    chapter("A node does not start: what it found", words(starts()));
    chapter("The store", stores().iter().map(ToString::to_string).collect());
    chapter("The network", vec![listen.to_string()]);
    chapter("A node stops", stops().iter().map(ToString::to_string).collect());
    chapter("A peer is turned away", refusals().iter().map(ToString::to_string).collect());
    chapter("A node waits", waits().iter().map(ToString::to_string).collect());
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../crates/skiff-replica/tests/golden/messages.txt");
    if env::var_os("UPDATE_GOLDENFILES").is_some() {
        fs::write(&path, &text).expect("it can be written");
    }
    let golden = fs::read_to_string(&path).expect("it is there");
    for (line, read) in text.lines().zip(golden.lines()) {
        assert_eq!(line, read, "to keep it: run the test with UPDATE_GOLDENFILES=1");
    }
    assert_eq!(text.len(), golden.len());
}
