//! The node's own settings, identity and clock, and its queue of jobs.

use std::collections::VecDeque;

use skiff_core::{self as core, Change, Instant, Node, NodeId, Raft, Token};
use skiff_storage::{Identity, InstanceId, Standing};
use skiff_transport::{Body, Envelope};

use crate::{event::Event, job::Job, policy::MembersOnly, sessions::Limits, settings::Settings};

/// The Raft group of every envelope. A node runs one group.
pub(crate) const GROUP: u64 = 0;
pub(crate) const MILLISECOND: u64 = 1_000_000;
pub(crate) const SECOND: u64 = 1_000 * MILLISECOND;

/// The limit of a graceful shutdown, in multiples of `max_election_timeout`.
#[doc(alias = "shutdown timeout")]
pub const LEAVING_TIMEOUTS: u32 = 5;

/// The replica's timeouts in nanoseconds, derived from `max_election_timeout`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timeouts {
    /// `max_election_timeout` itself. Also the interval between hellos.
    pub(crate) election: u64,
    /// A peer that is silent for longer counts as down.
    pub(crate) peer_silence: u64,
    /// A voter should store an entry, and a leader commit it, within this time.
    pub(crate) progress: u64,
    /// An accepted connection must send a hello within this time.
    pub(crate) handshake: u64,
    /// The delay before a rejected address is dialled again.
    pub(crate) redial: u64,
    /// The leader's time to record a member's new address before peers pass it on.
    pub(crate) address_gossip: u64,
    /// The lifetime of a conflict with another instance. Spans several reconnections.
    pub(crate) conflict: u64,
    /// A peer list that is not closed explicitly is final after this long without a change.
    pub(crate) peer_list: u64,
    /// The minimum interval between two sends of the genesis on one connection.
    pub(crate) genesis_resend: u64,
    /// A new node may replace the member of its name after that member was silent this long.
    pub(crate) replacement: u64,
    /// The limit of the read that confirms a peer's removal.
    pub(crate) removal_check: u64,
    /// The wait for further digests before a divergence without a majority is reported.
    pub(crate) divergence_report: u64,
    /// The wait for a peer's answer to a request for lost entries.
    pub(crate) repair_response: u64,
    /// A gap is reported as permanent once all voters have lacked its entries this long.
    pub(crate) repair_failure: u64,
    /// The first delay after a failed snapshot.
    pub(crate) snapshot_retry: u64,
    /// A snapshot is offered again after this long without progress.
    pub(crate) snapshot_offer: u64,
    /// The sender aborts a transfer after this long without progress.
    pub(crate) snapshot_send: u64,
    /// The receiver accepts another sender after this long without a chunk.
    pub(crate) snapshot_receive: u64,
    /// A snapshot is kept this long after a backup last read it.
    pub(crate) backup_idle: u64,
    /// The limit of a graceful shutdown.
    pub(crate) shutdown: u64,
}

impl Timeouts {
    fn new(election: u64) -> Self {
        Self {
            election,
            peer_silence: election.saturating_mul(3),
            progress: election.saturating_mul(10).max(3 * SECOND),
            handshake: election.saturating_mul(40),
            redial: election.saturating_mul(4),
            address_gossip: election.saturating_mul(4),
            conflict: election.saturating_mul(20),
            peer_list: election.saturating_mul(10),
            genesis_resend: election.saturating_mul(4),
            replacement: election.saturating_mul(20).saturating_add(10 * SECOND),
            removal_check: election.saturating_mul(20),
            divergence_report: election.saturating_mul(4),
            repair_response: election.saturating_mul(4),
            repair_failure: election.saturating_mul(20),
            snapshot_retry: election.saturating_mul(10),
            snapshot_offer: election.saturating_mul(2),
            snapshot_send: election.saturating_mul(40),
            snapshot_receive: election.saturating_mul(20),
            backup_idle: election.saturating_mul(40),
            shutdown: election.saturating_mul(LEAVING_TIMEOUTS as u64),
        }
    }
}

/// The lowest layer: it queues jobs and events, and calls no other component.
#[derive(Debug)]
pub(crate) struct Local {
    pub(crate) settings: Settings,
    pub(crate) timeouts: Timeouts,
    pub(crate) identity: Identity,
    pub(crate) now: Instant,
    /// Whether any command had a field that this program would drop. Until then, routing need not
    /// decode each command a second time to look for such a field.
    pub(crate) has_seen_dropped_field: bool,
    pub(crate) members_only: MembersOnly,
    /// Whether the applied state requires a login.
    pub(crate) requires_login: bool,
    jobs: VecDeque<Job>,
}

impl Local {
    pub(crate) fn new(now: Instant, settings: Settings, identity: Identity) -> Self {
        let timeouts = Timeouts::new(settings.core.max_election_timeout);
        Self {
            settings,
            timeouts,
            identity,
            now,
            has_seen_dropped_field: false,
            members_only: MembersOnly::Never,
            requires_login: false,
            jobs: VecDeque::new(),
        }
    }

    pub(crate) const fn serves_only_members(&self) -> bool {
        match self.members_only {
            MembersOnly::Never => false,
            MembersOnly::WhileLoginRequired => self.requires_login,
            MembersOnly::Always => true,
        }
    }

    pub(crate) fn push(&mut self, job: Job) {
        self.jobs.push_back(job);
    }

    pub(crate) fn pop(&mut self) -> Option<Job> {
        self.jobs.pop_front()
    }

    pub(crate) fn emit(&mut self, event: Event) {
        self.push(Job::Event(event));
    }

    pub(crate) const fn id(&self) -> NodeId {
        self.identity.node
    }

    pub(crate) fn instance(&self) -> InstanceId {
        self.identity.instance.unwrap_or_default()
    }

    /// This node's entry in a membership.
    pub(crate) fn as_member(&self) -> Node {
        let name = self.identity.name.clone();
        let address = self.settings.address.clone();
        Node { name, address, level: self.settings.feature_level }
            .with_machine_version(self.settings.machine.version)
    }

    pub(crate) const fn session_limits(&self) -> Limits {
        Limits { sessions: self.settings.sessions_max, bytes: self.settings.sessions_bytes }
    }

    pub(crate) const fn envelope(&self, to: NodeId, body: Body) -> Envelope {
        Envelope { group: GROUP, from: self.identity.node, to, boot: self.identity.boot, body }
    }

    /// Asks the store to record a new standing. The identity in memory does not change.
    pub(crate) fn persist_standing(&mut self, standing: Standing) {
        self.push(Job::Identify(Box::new(Identity { standing, ..self.identity.clone() })));
    }

    /// Proposes a membership change that no request waits for.
    pub(crate) fn propose_change(&self, raft: &mut Raft, change: Change) {
        raft.step(self.now, core::Input::ChangeMembership { token: Token::ZERO, change });
    }

    /// Checks that the state machine can read a state of this version and encoding.
    pub(crate) fn check_format(&self, version: u32, codec: &str) -> Result<(), String> {
        let known = &self.settings.machine;
        if codec != known.codec {
            let known = &known.codec;
            return Err(format!(
                "the state is encoded as `{codec}`, but this node reads `{known}`"
            ));
        }
        if version > known.version {
            let known = known.version;
            return Err(format!(
                "the state has version {version}, but this node's state machine reads up to \
                 version {known}: upgrade this node"
            ));
        }
        Ok(())
    }
}
