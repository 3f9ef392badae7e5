//! Fixtures for the components' unit tests. The node under test has ID 1.

use std::iter;

use skiff_core::{
    self as core, Config, Entry, HardState, Index, Instant, LogTime, Membership, NodeId, Output,
    Payload, Position, Raft, Secret, Term, Token,
};
use skiff_storage::{Identity, Recovered, SnapshotInfo, SnapshotMeta};
use skiff_transport::{Body, Hello, Standing};

use crate::{
    apply::{MachineStart, Member},
    bootstrap::restart,
    context::Context,
    job::Job,
    level::FEATURE_LEVEL,
    local::Local,
    log_io::LogIo,
    machine::{Opened, Stateless},
    peers::Peer,
    settings::Settings,
    stored::Stored,
    types::LinkId,
    view::View,
};

pub(crate) fn context() -> Context {
    let settings = Settings::new::<Stateless>(Config::new(NodeId(1)), 1, 1, Secret([1; 16]));
    let identity = Identity { node: NodeId(1), name: "n1".into(), ..Identity::default() };
    Context::new(Local::new(Instant(0), settings, identity), LogIo::new(Index(0)))
}

pub(crate) fn peer(node: u64) -> Peer {
    let name = format!("n{node}");
    let standing = Standing::Member;
    let feature_level = FEATURE_LEVEL;
    let hello = Hello { name, standing, instance: Some(1), feature_level, ..Hello::default() };
    Peer { node: NodeId(node.into()), boot: 1, hello }
}

pub(crate) fn connect(cx: &mut Context, node: u64) -> LinkId {
    let link = LinkId::Accepted(node);
    cx.peers.connected(link, cx.local.now);
    cx.peers.accept(link, peer(node), View::default(), &mut cx.local);
    link
}

/// Takes the queued jobs.
pub(crate) fn jobs(cx: &mut Context) -> Vec<Job> {
    iter::from_fn(|| cx.local.pop()).collect()
}

/// Takes the queued jobs, and returns the messages among them.
pub(crate) fn sent(cx: &mut Context) -> Vec<Body> {
    let body = |job| if let Job::Send { envelope, .. } = job { Some(envelope.body) } else { None };
    jobs(cx).into_iter().filter_map(body).collect()
}

/// The leader of a cluster of one.
pub(crate) fn leader() -> Raft {
    let recovered =
        core::Recovered { membership: Membership::of([NodeId(1)]), ..Default::default() };
    leader_with(recovered)
}

/// The leader of a cluster in which it is the only voter.
pub(crate) fn leader_with(recovered: core::Recovered) -> Raft {
    let mut raft = Raft::new(Instant(0), Config::new(NodeId(1)), recovered).unwrap();
    raft.step(raft.deadline().unwrap(), core::Input::Timeout);
    persist(&mut raft);
    assert!(raft.is_leader());
    raft
}

pub(crate) fn member() -> Member {
    Member::new(
        leader(),
        MachineStart { checkpoint: Index(0), stored: Index(0), time: None },
        &context().local,
    )
}

/// Commits and submits one entry.
pub(crate) fn commit(member: &mut Member, cx: &mut Context) -> Vec<Entry> {
    member.append(Token::ZERO, Payload::Noop, &cx.local).unwrap();
    let entries = persist(&mut member.raft);
    member.submit(&entries, cx);
    entries
}

/// Completes the core's writes, and returns the entries that it then applies.
pub(crate) fn persist(raft: &mut Raft) -> Vec<Entry> {
    let mut entries = Vec::new();
    while let Some(output) = raft.poll() {
        match output {
            Output::Persist(write) => {
                raft.step(Instant(0), core::Input::Persisted { write: write.id })
            }
            Output::Apply(apply) => entries.extend(apply.entries),
            _ => {}
        }
    }
    entries
}

pub(crate) const fn entry(index: u64) -> Entry {
    Entry { index: Index(index), term: Term(1), time: LogTime::ZERO, payload: Payload::Noop }
}

pub(crate) fn snapshot(index: u64, size: u64) -> SnapshotInfo {
    let position = Position::new(1, index);
    let membership = Membership::of([1, 2, 3].map(NodeId));
    SnapshotInfo {
        meta: SnapshotMeta { position, membership, ..SnapshotMeta::default() },
        size,
        checksum: 0,
    }
}

/// The store of one of three members, with entries 2 to `last` of term 1.
pub(crate) fn stored(last: u64) -> Stored {
    let log = Recovered {
        hard_state: HardState { term: Term(1), vote: None },
        base: Position::new(1, 1),
        last: Position::new(1, last),
        terms: vec![(Index(2), Term(1))],
        ..Recovered::default()
    };
    let mut snapshot = snapshot(1, 0);
    let local = context().local;
    snapshot.meta.codec.clone_from(&local.settings.machine.codec);
    restart::open(log, Some(snapshot), None, Opened::Empty, &local).unwrap()
}
