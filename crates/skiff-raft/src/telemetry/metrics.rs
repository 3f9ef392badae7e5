//! A node's metrics, reported to the application's recorder through the `metrics` facade.
//!
//! Handles are kept after their registration. Most counters and all histograms are updated where
//! something happens. Most gauges are set by `measure`, each time the node publishes its status.
//!
//! A *host* can run thousands of nodes, its *groups*, in one process. By default they share its
//! series (`Scope::Summed`), so that the number of series does not grow with them.

use std::{
    collections::{BTreeMap, VecDeque},
    time::{Duration, Instant},
};

use metrics::{Counter, Gauge, Histogram, IntoF64, Unit};
use skiff_replica::{Event, Index, Outcome, State};

use crate::{
    Condition, Impact,
    condition::catalog::DISK_FULL,
    status::{PeerStatus, Status},
};

/// The description of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Metric {
    /// Its name.
    pub name: &'static str,
    /// Its type.
    pub kind: MetricKind,
    /// Its unit; `None` for a plain count.
    pub unit: Option<Unit>,
    /// Its labels besides `node`, which every metric has and which holds the node's name.
    pub labels: &'static [&'static str],
    /// Its help text.
    pub help: &'static str,
}

/// The type of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetricKind {
    /// A value that can rise and fall.
    Gauge,
    /// A value that only increases.
    Counter,
    /// A distribution of values.
    Histogram,
}

const fn metric(
    kind: MetricKind,
    name: &'static str,
    unit: Option<Unit>,
    labels: &'static [&'static str],
    help: &'static str,
) -> Metric {
    Metric { name, kind, unit, labels, help }
}

use MetricKind::{Counter as C, Gauge as G, Histogram as H};
const BYTES: Option<Unit> = Some(Unit::Bytes);
const SECONDS: Option<Unit> = Some(Unit::Seconds);

/// All metrics. They are registered with the recorder that is installed when the node
/// [starts](crate::Idle::start).
// `docs/metrics.md` is generated from this table, so the help texts may use Markdown's code spans.
#[rustfmt::skip]
pub const METRICS: &[Metric] = &[
    metric(G, "skiff_term", None, &[],
        "Current term. Steady growth means that elections are failing"),
    metric(G, "skiff_state", None, &["state"],
        "1 for the current state (`idle`, `follower`, `candidate` or `leader`), otherwise 0"),
    metric(G, "skiff_condition", None, &["code", "impact"],
        "1 while the node has the condition, otherwise 0. Most series appear with their condition"),
    metric(G, "skiff_voters", None, &[], "Number of voters"),
    metric(G, "skiff_tolerated_failures", None, &[],
        "Further voter failures that leave a quorum; leader only. Alert at 0"),
    metric(G, "skiff_log_first_index", None, &[], "Index of the first log entry"),
    metric(G, "skiff_log_last_index", None, &[], "Index of the last log entry"),
    metric(G, "skiff_log_durable_index", None, &[], "Index of the last locally durable entry"),
    metric(G, "skiff_commit_index", None, &[], "Index of the last committed entry"),
    metric(G, "skiff_applied_index", None, &[], "Index of the last applied entry"),
    metric(G, "skiff_snapshot_index", None, &[], "Last index in the newest snapshot"),
    metric(G, "skiff_commit_lag_entries", None, &[],
        "Log entries not yet committed. Grows if the quorum is missing or slow"),
    metric(G, "skiff_apply_lag_entries", None, &[],
        "Committed entries not yet applied. Grows if the state machine is slow"),
    metric(G, "skiff_log_bytes", BYTES, &[],
        "Size of the log on disk, including preallocated segments"),
    metric(G, "skiff_disk_free_bytes", BYTES, &[],
        "Space available to the log. Alert well before the reserve is reached"),
    metric(G, "skiff_disk_total_bytes", BYTES, &[], "Total size of the log's disk"),
    metric(G, "skiff_queue_bytes", BYTES, &[],
        "Size of the queued local commands. At the limit, callers get `EBUSY`"),
    metric(G, "skiff_waiting_calls", None, &[], "Pending requests"),
    metric(G, "skiff_waiting_bytes", BYTES, &[],
        "Size of the requests awaiting a leader or its response"),
    metric(G, "skiff_machine_queue_batches", None, &[], "Batches queued or being applied"),
    metric(G, "skiff_sessions", None, &[], "Sessions, including expired ones not yet removed"),
    metric(G, "skiff_session_bytes", BYTES, &[], "Size of the cached session responses"),
    metric(G, "skiff_tls_certificate_not_before_seconds", SECONDS, &[],
        "Unix time from which the first certificate of the node's chain to expire is valid"),
    metric(G, "skiff_tls_certificate_not_after_seconds", SECONDS, &[],
        "Unix time at which the first certificate of the node's chain expires"),
    metric(G, "skiff_tls_ca_not_before_seconds", SECONDS, &[],
        "Unix time from which the trusted CA that expires first is valid"),
    metric(G, "skiff_tls_ca_not_after_seconds", SECONDS, &[],
        "Unix time at which the first trusted CA expires"),
    metric(G, "skiff_tls_reload_failed", None, &[],
        "1 if the latest TLS reload was rejected, otherwise 0"),
    metric(G, "skiff_tls_required", None, &[],
        "1 if plaintext connections are refused, otherwise 0"),
    metric(G, "skiff_peer_connected", None, &["peer"], "1 if the peer is connected, otherwise 0"),
    metric(G, "skiff_peer_last_contact_seconds", SECONDS, &["peer"],
        "Time since the peer's last message"),
    metric(G, "skiff_peer_match_index", None, &["peer"],
        "Last index known to be durable on the peer; leader only"),
    metric(G, "skiff_peer_trails_by_entries", None, &["peer"],
        "Replication lag of the peer in entries; leader only"),
    metric(G, "skiff_peer_trails_by_seconds", SECONDS, &["peer"],
        "Age of the oldest entry that the peer lacks; leader only"),
    metric(G, "skiff_peer_snapshot_kept_bytes", BYTES, &["peer"],
        "Bytes stored so far of the snapshot being sent to or received from the peer"),
    metric(G, "skiff_peer_snapshot_size_bytes", BYTES, &["peer"],
        "Size of the snapshot being sent to or received from the peer"),
    metric(C, "skiff_leader_changes_total", None, &[], "Leader changes seen by this node"),
    metric(C, "skiff_state_changes_total", None, &["to"], "State transitions, by new state"),
    metric(C, "skiff_election_timeouts_total", None, &[], "Election timeouts"),
    metric(C, "skiff_calls_total", None, &["from", "outcome"],
        "Completed requests, from `this process` or `the network`. The outcome is `done`, `not \
         applied`, `unknown` or `response lost`"),
    metric(C, "skiff_refused_total", None, &[], "Rejected connections, handshakes and messages"),
    metric(C, "skiff_send_queue_full_total", None, &[],
        "Messages dropped at a full send queue; they are resent. Requests and responses wait \
         instead, up to 64 MiB"),
    metric(C, "skiff_send_too_large_total", None, &[], "Messages dropped as too large for a frame"),
    metric(C, "skiff_transport_total", None, &["what"],
        "Transport events. For TCP: connections (`accepted`, `dialled`, `refused_*`), connect and \
         handshake timeouts, corrupt frames, unresponsive connections closed (`silent`, \
         `stalled`), requests `denied`, connections `renewed` with new TLS credentials, \
         `sent_bytes` and `received_bytes`"),
    metric(C, "skiff_storage_trouble_total", None, &[],
        "Slow writes, refused writes, failed reads, full disks and corruption"),
    metric(C, "skiff_replicas_differ_total", None, &[],
        "Comparisons that found diverged state. Alert on any: if no majority agrees, no node \
         stops"),
    metric(C, "skiff_snapshots_total", None, &["what"],
        "Snapshots `taken`, `sent`, `installed` or `aborted`"),
    metric(C, "skiff_snapshot_bytes_total", BYTES, &["way"],
        "Snapshot bytes sent (`out`) and received (`in`)"),
    metric(H, "skiff_write_seconds", SECONDS, &[], "Time to write and sync a batch of entries"),
    metric(H, "skiff_replication_seconds", SECONDS, &[],
        "Time from the start of a batch's write to its commit; leader only"),
    metric(H, "skiff_apply_seconds", SECONDS, &[], "Time to apply a batch to the state machine"),
];

/// The owner of a set of metrics.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    Node,
    /// A group with its own label.
    Group(u64),
    /// A group that adds to its host's counters and histograms: it has the host's name and no
    /// `group` label, so it registers the same series. It has no gauges, which the groups would
    /// overwrite.
    Summed,
    /// A host, with the gauges for its disk and certificates.
    Host,
}

/// Registers series with the labels of their owner.
struct Owner {
    /// The value of the `node` label.
    name: String,
    /// Decides which gauges exist, and whether series have a `group` label.
    scope: Scope,
}

impl Owner {
    fn labels(&self, more: &[(&'static str, &str)]) -> Vec<(&'static str, String)> {
        let mut labels = vec![("node", self.name.clone())];
        if let Scope::Group(group) = self.scope {
            labels.push(("group", group.to_string()));
        }
        labels.extend(more.iter().map(|(name, value)| (*name, (*value).to_owned())));
        labels
    }

    fn counter(&self, name: &'static str, more: &[(&'static str, &str)]) -> Counter {
        metrics::counter!(name, &self.labels(more))
    }

    fn gauge(&self, name: &'static str, more: &[(&'static str, &str)]) -> Option<Gauge> {
        let is_shared = || {
            ["skiff_tls_", "skiff_disk_", "skiff_log_bytes"].iter().any(|it| name.starts_with(it))
        };
        let exists = self.scope != Scope::Summed && (self.scope != Scope::Host || is_shared());
        exists.then(|| metrics::gauge!(name, &self.labels(more)))
    }
}

/// The metric handles of one node.
pub(crate) struct NodeMetrics {
    node: Owner,
    gauges: BTreeMap<&'static str, Gauge>,
    states: [StateMetrics; 4],
    peers: BTreeMap<String, BTreeMap<&'static str, Gauge>>,
    conditions: BTreeMap<(String, Impact), Gauge>,
    transport: BTreeMap<&'static str, Counter>,
    leader_changes: Counter,
    election_timeouts: Counter,
    refused: Counter,
    /// The status's `refused` at the last measurement. The counter receives only the increase.
    refused_counted: u64,
    storage_faults: Counter,
    divergences: Counter,
    snapshots: Snapshots,
    pub(crate) snapshot_bytes_in: Counter,
    pub(crate) snapshot_bytes_out: Counter,
    pub(crate) queue_full: Counter,
    pub(crate) too_large: Counter,
    pub(crate) local: RequestCounters,
    pub(crate) remote: RequestCounters,
    pub(crate) write: Histogram,
    pub(crate) apply: Histogram,
    replication: Histogram,
    /// The batches that are being replicated, oldest first.
    in_flight: VecDeque<SentBatch>,
    /// The commits of the current second.
    commits: Commits,
    /// The mean of the previous second.
    mean_commit: Option<Duration>,
}

/// The series of one state of a node.
struct StateMetrics {
    /// The state that labels both series.
    state: State,
    /// 1 while the node is in this state, and otherwise 0.
    is_current: Gauge,
    /// Counts the changes to this state.
    entered: Counter,
}

/// A batch of entries that is being replicated.
struct SentBatch {
    /// The index of its last entry.
    last: Index,
    /// When its replication began.
    since: Instant,
}

/// The batches that were committed in one measuring period.
#[derive(Clone, Copy)]
struct Commits {
    /// When the period began.
    began: Instant,
    /// The sum of the batches' replication times.
    total: Duration,
    /// The number of batches.
    count: u32,
}

impl Commits {
    fn starting_now() -> Self {
        Self { began: Instant::now(), total: Duration::ZERO, count: 0 }
    }
}

/// The seconds since an instant, for a histogram. Reads the clock only if there is a recorder.
pub(crate) struct Since(pub(crate) Instant);

impl IntoF64 for Since {
    fn into_f64(self) -> f64 {
        self.0.elapsed().as_secs_f64()
    }
}

/// Counts snapshots by result.
struct Snapshots {
    taken: Counter,
    sent: Counter,
    installed: Counter,
    aborted: Counter,
}

impl Snapshots {
    fn new(node: &Owner) -> Self {
        let counter = |what| node.counter("skiff_snapshots_total", &[("what", what)]);
        Self {
            taken: counter("taken"),
            sent: counter("sent"),
            installed: counter("installed"),
            aborted: counter("aborted"),
        }
    }
}

/// Counts requests by outcome.
#[derive(Clone)]
pub(crate) struct RequestCounters {
    pub(crate) done: Counter,
    not_applied: Counter,
    unknown: Counter,
    response_lost: Counter,
}

impl RequestCounters {
    fn new(node: &Owner, from: &'static str) -> Self {
        let counter =
            |outcome| node.counter("skiff_calls_total", &[("from", from), ("outcome", outcome)]);
        Self {
            done: counter("done"),
            not_applied: counter("not applied"),
            unknown: counter("unknown"),
            response_lost: counter("response lost"),
        }
    }

    /// Counts a failed request.
    pub(crate) fn refused(&self, outcome: Outcome) {
        let counter = match outcome {
            Outcome::NotApplied => &self.not_applied,
            Outcome::Unknown => &self.unknown,
            Outcome::AppliedResponseLost => &self.response_lost,
        };
        counter.increment(1);
    }
}

fn condition_gauge(node: &Owner, code: &str, impact: Impact) -> Option<((String, Impact), Gauge)> {
    let gauge = node.gauge("skiff_condition", &[("code", code), ("impact", impact.as_str())])?;
    Some(((code.to_owned(), impact), gauge))
}

impl NodeMetrics {
    #[cfg(test)]
    pub(crate) fn new(name: &str) -> Self {
        Self::scoped(name, Scope::Node)
    }

    /// Registers the series of the node or host with this name, so that they are exported before
    /// their first change. The series of peers, transport counters and most conditions have labels
    /// that are not known yet, and are registered at their first measurement.
    pub(crate) fn scoped(name: &str, scope: Scope) -> Self {
        // Descriptions belong to a metric's name, so a group relies on those of its host.
        if matches!(scope, Scope::Node | Scope::Host) {
            METRICS.iter().for_each(describe);
        }
        let node = &Owner { name: label_of(name), scope };
        let counter = |name| node.counter(name, &[]);
        let histogram = |name: &'static str| metrics::histogram!(name, &node.labels(&[]));
        // The gauges without further labels are kept by name. `gauge` leaves out those that this
        // scope does not have.
        let plain = METRICS.iter().filter(|m| m.kind == G && m.labels.is_empty());
        let gauges = plain.filter_map(|m| Some((m.name, node.gauge(m.name, &[])?))).collect();
        let states = [State::Idle, State::Follower, State::Candidate, State::Leader].map(|state| {
            let name = state.as_str();
            let is_current =
                node.gauge("skiff_state", &[("state", name)]).unwrap_or_else(Gauge::noop);
            let entered = node.counter("skiff_state_changes_total", &[("to", name)]);
            StateMetrics { state, is_current, entered }
        });
        let snapshot_bytes = |way| node.counter("skiff_snapshot_bytes_total", &[("way", way)]);
        Self {
            node: Owner { name: label_of(name), scope },
            gauges,
            states,
            peers: BTreeMap::new(),
            // A condition is a reason why the node refuses requests or soon will. Its series
            // appears when it first occurs. This one is registered at once, so that a healthy node
            // exports the metric too.
            conditions: condition_gauge(node, DISK_FULL.code, Impact::Degraded)
                .into_iter()
                .collect(),
            transport: BTreeMap::new(),
            leader_changes: counter("skiff_leader_changes_total"),
            election_timeouts: counter("skiff_election_timeouts_total"),
            refused: counter("skiff_refused_total"),
            refused_counted: 0,
            divergences: counter("skiff_replicas_differ_total"),
            storage_faults: counter("skiff_storage_trouble_total"),
            snapshots: Snapshots::new(node),
            snapshot_bytes_in: snapshot_bytes("in"),
            snapshot_bytes_out: snapshot_bytes("out"),
            queue_full: counter("skiff_send_queue_full_total"),
            too_large: counter("skiff_send_too_large_total"),
            local: RequestCounters::new(node, "this process"),
            remote: RequestCounters::new(node, "the network"),
            write: histogram("skiff_write_seconds"),
            apply: histogram("skiff_apply_seconds"),
            replication: histogram("skiff_replication_seconds"),
            in_flight: VecDeque::new(),
            commits: Commits::starting_now(),
            mean_commit: None,
        }
    }

    /// The gauges for the number of sessions and the size of their cached responses.
    pub(crate) fn session_gauges(&self) -> [Gauge; 2] {
        ["skiff_sessions", "skiff_session_bytes"]
            .map(|name| self.gauges.get(name).cloned().unwrap_or_else(Gauge::noop))
    }

    /// Counts an event.
    pub(crate) fn count(&self, event: &Event) {
        match event {
            Event::State(state) => {
                if let Some(to) = self.states.iter().find(|one| one.state == *state) {
                    to.entered.increment(1);
                }
            }
            Event::LeaderChanged { leader: Some(_), .. } => self.leader_changes.increment(1),
            Event::ElectionTimeout => self.election_timeouts.increment(1),
            Event::SlowDisk { .. }
            | Event::Full { .. }
            | Event::WriteRefused { .. }
            | Event::LoadFailed { .. }
            | Event::Hole(_)
            | Event::HoleStays(_)
            | Event::MendRefused { .. } => self.storage_faults.increment(1),
            Event::ReplicasDiffer(_) => self.divergences.increment(1),
            Event::SnapshotTaken { .. } => self.snapshots.taken.increment(1),
            Event::SnapshotSent { .. } => self.snapshots.sent.increment(1),
            Event::SnapshotInstalled { .. } => self.snapshots.installed.increment(1),
            Event::SnapshotAborted { .. } => self.snapshots.aborted.increment(1),
            _ => {}
        }
    }

    /// Starts timing the replication of a batch that ends at `last`.
    pub(crate) fn sent(&mut self, last: Index, is_leader: bool) {
        if is_leader {
            self.in_flight.push_back(SentBatch { last, since: Instant::now() });
        } else {
            self.in_flight.clear();
        }
    }

    /// Records the replication time of the batches up to `index`.
    pub(crate) fn committed(&mut self, index: Index) {
        while let Some(batch) = self.in_flight.front().filter(|batch| batch.last <= index) {
            let took = batch.since.elapsed();
            self.replication.record(took);
            self.commits.total += took;
            self.commits.count = self.commits.count.saturating_add(1);
            self.in_flight.pop_front();
        }
    }

    /// The mean replication time in the last whole second, if it had a commit.
    pub(crate) fn recent_commit_us(&mut self) -> Option<u64> {
        let Commits { began, total, count } = self.commits;
        if began.elapsed() >= Duration::from_secs(1) {
            self.mean_commit = total.checked_div(count);
            self.commits = Commits::starting_now();
        }
        self.mean_commit.and_then(|mean| mean.as_micros().try_into().ok())
    }

    pub(crate) fn has_gauges(&self) -> bool {
        self.node.scope != Scope::Summed
    }

    /// Updates the gauges from the status. `queue_bytes` is the size of the queued local commands,
    /// and `batches` the number of batches that the state machine has yet to finish.
    pub(crate) fn measure(&mut self, status: &Status, queue_bytes: usize, batches: usize) {
        // A learner counts as a follower here.
        for StateMetrics { state, is_current, .. } in &self.states {
            is_current.set(u32::from(*state == status.role().into()));
        }
        // The status has a total. Add only its increase, because several groups may share the
        // counter. For the same reason, this precedes the return for a group without gauges.
        self.refused.increment(status.refused.saturating_sub(self.refused_counted));
        self.refused_counted = status.refused;
        if !self.has_gauges() {
            return;
        }
        self.measure_conditions(&status.conditions);
        // A series cannot be withdrawn, and zero would look like a measurement, so unknown is NaN.
        let known = |value: Option<u64>| value.map_or(f64::NAN, number);
        // The earliest expiry is the one to alert on, both in the node's own chain and among the
        // CAs.
        let tls = status.tls.as_ref();
        let own = tls.map(|tls| tls.first_to_expire());
        let ca = tls.and_then(|tls| tls.authorities.iter().min_by_key(|ca| ca.not_after));
        let time = |at: Option<i64>| known(at.map(|at| u64::try_from(at).unwrap_or(0)));
        let flag = |is_set: bool| f64::from(u8::from(is_set));
        for (name, gauge) in &self.gauges {
            gauge.set(match *name {
                "skiff_term" => number(status.term),
                "skiff_voters" => number(status.voters as u64),
                "skiff_tolerated_failures" => known(status.tolerates.map(|count| count as u64)),
                "skiff_log_first_index" => number(status.first),
                "skiff_log_last_index" => number(status.last),
                "skiff_log_durable_index" => number(status.durable),
                "skiff_commit_index" => number(status.committed),
                "skiff_applied_index" => number(status.applied),
                "skiff_snapshot_index" => number(status.snapshot),
                "skiff_commit_lag_entries" => number(status.last.saturating_sub(status.committed)),
                "skiff_apply_lag_entries" => {
                    number(status.committed.saturating_sub(status.applied))
                }
                "skiff_log_bytes" => known(status.log_bytes),
                "skiff_disk_free_bytes" => known(status.disk_free_bytes),
                "skiff_disk_total_bytes" => known(status.disk_total_bytes),
                "skiff_queue_bytes" => number(queue_bytes as u64),
                "skiff_waiting_calls" => number(status.waiting_calls as u64),
                "skiff_waiting_bytes" => number(status.waiting_bytes as u64),
                "skiff_machine_queue_batches" => number(batches as u64),
                "skiff_tls_certificate_not_before_seconds" => time(own.map(|own| own.not_before)),
                "skiff_tls_certificate_not_after_seconds" => time(own.map(|own| own.not_after)),
                "skiff_tls_ca_not_before_seconds" => time(ca.map(|ca| ca.not_before)),
                "skiff_tls_ca_not_after_seconds" => time(ca.map(|ca| ca.not_after)),
                "skiff_tls_reload_failed" => {
                    flag(tls.is_some_and(|tls| tls.reload_error.is_some()))
                }
                "skiff_tls_required" => flag(tls.is_some_and(|tls| tls.is_required())),
                // The state machine's task sets the remaining gauges, through `session_gauges`.
                _ => continue,
            });
        }
        // Only members get series. Other peers can come and go under ever new names, and a series
        // is never freed.
        let is_member = |peer: &&PeerStatus| {
            status.members.iter().any(|member| peer.id.as_ref() == Some(&member.name))
        };
        self.measure_peers(&status.peers.iter().filter(is_member).collect::<Vec<_>>());
    }

    /// Updates the transport's counters.
    pub(crate) fn measure_transport(&mut self, counts: &[(&'static str, u64)]) {
        for (what, count) in counts {
            let node = &self.node;
            let counter = self
                .transport
                .entry(what)
                .or_insert_with(|| node.counter("skiff_transport_total", &[("what", what)]));
            counter.absolute(*count);
        }
    }

    fn measure_conditions(&mut self, conditions: &[Condition]) {
        for Condition { code, impact, .. } in conditions {
            if !self.conditions.contains_key(&(code.clone(), *impact)) {
                self.conditions.extend(condition_gauge(&self.node, code, *impact));
            }
        }
        for ((code, impact), gauge) in &self.conditions {
            let holds = conditions.iter().any(|one| one.code == *code && one.impact == *impact);
            gauge.set(u32::from(holds));
        }
    }

    fn measure_peers(&mut self, peers: &[&PeerStatus]) {
        let gone = |id: &String| !peers.iter().any(|peer| peer.id.as_ref() == Some(id));
        self.peers.iter().filter(|(id, _)| gone(id)).for_each(|(_, gauges)| {
            gauges.values().for_each(|gauge| gauge.set(f64::NAN));
        });
        self.peers.retain(|id, _| !gone(id));
        let of_peers = || METRICS.iter().filter(|m| m.kind == G && m.labels == ["peer"]);
        let known = |value: Option<u64>| value.map_or(f64::NAN, number);
        for peer in peers {
            let Some(id) = &peer.id else { continue };
            let node = &self.node;
            let gauges = self.peers.entry(id.clone()).or_insert_with(|| {
                let gauge =
                    |m: &Metric| Some((m.name, node.gauge(m.name, &[("peer", &label_of(id))])?));
                of_peers().filter_map(gauge).collect()
            });
            for (name, gauge) in gauges {
                gauge.set(match *name {
                    "skiff_peer_connected" => f64::from(u8::from(peer.connected)),
                    "skiff_peer_last_contact_seconds" => known(peer.last_contact_ms) / 1000.0,
                    "skiff_peer_match_index" => known(peer.matched),
                    "skiff_peer_trails_by_entries" => known(peer.trails_by),
                    "skiff_peer_trails_by_seconds" => known(peer.trails_by_ms) / 1000.0,
                    "skiff_peer_snapshot_kept_bytes" => known(peer.transfer.map(|one| one.kept)),
                    "skiff_peer_snapshot_size_bytes" => known(peer.transfer.map(|one| one.size)),
                    _ => continue,
                });
            }
        }
    }
}

#[expect(clippy::cast_precision_loss, reason = "metrics are floating point")]
fn number(value: u64) -> f64 {
    value as f64
}

/// Names stored by the first release may contain control characters, which exporters pass on.
pub(super) fn label_of(name: &str) -> String {
    name.replace(|c: char| c.is_control() && c != '\n', "\u{fffd}")
}

fn describe(metric: &Metric) {
    let Metric { name, kind, unit, help, .. } = *metric;
    let unit = unit.unwrap_or(Unit::Count);
    match kind {
        G => metrics::describe_gauge!(name, unit, help),
        C => metrics::describe_counter!(name, unit, help),
        H => metrics::describe_histogram!(name, unit, help),
    }
}
