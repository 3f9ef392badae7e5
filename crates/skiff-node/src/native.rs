//! A node with Skiff's own transport and log. It runs on its own threads, and sends JavaScript only
//! jobs: entries to apply, responses and events.

mod answer;
mod client;
mod digest;
mod durable;
mod events;
mod handles;
mod job;
mod link;
mod machine;
mod mirror;
mod observation;
mod offline;
mod parts;
mod profile;
mod recovery;
mod refusal;
mod relay;
mod remedies;
mod request;
mod screen;
mod spool;
mod tls;
mod values;
mod versions;
mod watchdog;

use std::{
    cell::RefCell,
    error::Error as StdError,
    sync::{Arc, OnceLock},
    time::Duration,
};

use metrics_exporter_prometheus::PrometheusHandle;
use napi::bindgen_prelude::{Error, Result};
use napi_derive::napi;
use skiff::{
    Admission, Builder, Event, Events, Idle, Node, NodeError, OnLostData, Options, StartError,
    State, Tls,
};
use tokio::{
    runtime::{Builder as RuntimeBuilder, Runtime},
    sync::mpsc,
};

use self::{
    job::Job,
    link::{Link, Wake},
    machine::{Json, Machine},
    mirror::Mirror,
    observation::Observation,
    profile::{Durable, Emitting, Plain, Profile},
    remedies::Exposure,
    request::{Request, Requests, Submitted, serve},
    screen::Screen,
    tls::Credentials,
    values::{from_json, settle},
    versions::V8_FLAG,
};

/// How many deferred queries a node awaits at once, each on a blocking thread.
const DEFERRED_QUERIES: usize = 32;
/// The further ones for clients that wait for a lock; see `lib/lock-queries.js`.
const LOCK_QUERIES: usize = 64;

/// The nodes of the process share their threads, unless they are [observed](observation).
fn runtime() -> Result<&'static Runtime> {
    static RUNTIME: OnceLock<std::io::Result<Runtime>> = OnceLock::new();
    let runtime = RUNTIME.get_or_init(|| {
        // One: the nodes then take what has gathered instead of waking each other for each command.
        RuntimeBuilder::new_multi_thread()
            .worker_threads(1)
            .thread_name("skiff")
            .enable_all()
            .build()
    });
    runtime.as_ref().map_err(thread_failure)
}

fn thread_failure(error: &std::io::Error) -> Error {
    Error::from_reason(format!("cannot start Skiff's background threads: {error}"))
}

/// The options of a [`Native`] node. Durations are in milliseconds.
#[napi(object)]
#[derive(Debug)]
pub struct NativeOptions {
    /// The node's configured ID, if any.
    pub id: Option<String>,
    /// The ID to use if none is configured or stored.
    pub fresh_id: String,
    /// The name of the cluster.
    pub cluster: Option<String>,
    /// The listen address.
    pub listen: Option<String>,
    /// The address at which peers reach the node, if it differs from `listen`.
    pub advertise: Option<String>,
    /// Whether to allow unencrypted connections on a non-loopback address.
    pub insecure: bool,
    /// The data directory.
    pub data_dir: Option<String>,
    /// Whether a node that listens may keep its data in memory.
    pub in_memory: Option<bool>,
    /// The addresses of the nodes to bootstrap with or join.
    pub peers: Option<Vec<String>>,
    /// Whether to create a single-node cluster.
    pub bootstrap: bool,
    /// Whether the node must never create a cluster.
    pub forbid_bootstrap: bool,
    /// Whether a removed or diverged node quarantines its data and rejoins as a new node.
    pub rejoin: bool,
    /// The name of the admission policy. Default: as the cluster was created.
    pub admission: Option<String>,
    /// Whether a follower forwards commands to the leader.
    pub forward_commands: bool,
    /// The interval between a leader's heartbeats.
    pub heartbeat_interval: f64,
    /// The minimum election timeout.
    pub min_election_timeout: f64,
    /// The maximum election timeout.
    pub max_election_timeout: f64,
    /// The default timeout of requests, such as reads.
    pub command_timeout: f64,
    /// Whether JavaScript applies commands, for the program or for locks.
    pub applies: bool,
    /// Whether `options.apply` is set.
    pub has_apply: bool,
    /// Whether `options.lastAppliedCommitIndex` is set.
    pub is_durable: bool,
    /// The program's version.
    pub version: u32,
    /// Whether `options.requiredVersion` is set.
    pub has_required_version: bool,
    /// Whether the members compare their states without a request.
    pub compares: bool,
    /// Whether `options.snapshot` is set.
    pub has_snapshot: bool,
    /// Whether the state machine can take and restore snapshots.
    pub keeps: bool,
    /// Whether `options.snapshotParts` is set.
    pub writes_parts: bool,
    /// Whether `options.digest` is set.
    pub digests: bool,
    /// Whether the `v8` encoding is enabled.
    pub structured: bool,
    /// The number of entries between snapshots.
    pub snapshot_after: Option<i64>,
    /// How long `apply` may make no progress before the node counts as stalled; 0 for no limit.
    pub stall_timeout: Option<f64>,
    /// Whether the state machine can have a timer.
    pub has_timer: bool,
    /// Whether `options.query` is set.
    pub answers_queries: bool,
    /// Whether `options.locks` is set.
    pub has_locks: bool,
    /// Whether the node joins as a learner.
    pub learner: Option<bool>,
    /// The node's priority for leadership.
    pub priority: Option<u32>,
    /// Whether the node leads only while no other voter can.
    pub last_resort: bool,
    /// Whether the node records the items that `apply` emits.
    pub emits: bool,
    /// The bytes of log that a feed hold may keep.
    pub max_feed_hold_bytes: Option<i64>,
    /// The clock drift that leases allow for. Enables lease reads.
    pub max_clock_drift: Option<f64>,
    /// Whether a node that has lost data refuses to start.
    pub refuses_lost_data: bool,
    /// The largest command, in bytes.
    pub max_command_bytes: Option<i64>,
    /// The bytes of commands that may be queued.
    pub max_queue_bytes: Option<i64>,
    /// The idle time after which a session expires.
    pub session_timeout: Option<f64>,
    /// The most open sessions and keys.
    pub max_sessions: Option<i64>,
    /// The bytes of responses that sessions and keys may record.
    pub max_session_bytes: Option<i64>,
    /// The timeout for membership changes and snapshots.
    pub change_timeout: Option<f64>,
    /// The lowest level that the logger gets, if there is a logger.
    pub log_level: Option<String>,
    /// Whether the node records metrics.
    pub has_metrics: bool,
}

/// A node with Skiff's own transport and log. It queues jobs for JavaScript and calls `wake` when
/// there are jobs to take.
#[napi]
#[derive(Debug)]
pub struct Native {
    link: Arc<Link>,
    requests: mpsc::UnboundedSender<Vec<Submitted>>,
    /// Commands wait here, so that the node wakes and syncs once for all of them.
    unsent: RefCell<Vec<Submitted>>,
    metrics: Option<PrometheusHandle>,
}

#[napi]
impl Native {
    /// Starts a node.
    ///
    /// # Errors
    ///
    /// Fails if an option is invalid. Other startup errors are reported as jobs.
    #[napi(constructor)]
    pub fn new(options: NativeOptions, wake: Wake, tls: Option<&Credentials>) -> Result<Self> {
        let link = Arc::new(Link::new(wake));
        let (requests, received) = mpsc::unbounded_channel();
        let start = match (options.has_apply, options.emits) {
            _ if options.is_durable => start::<Durable>,
            (false, false) => start::<Plain<false>>,
            (false, true) => start::<Emitting<false>>,
            (true, false) => start::<Plain<true>>,
            (true, true) => start::<Emitting<true>>,
        };
        let log_level = options.log_level.as_ref().and_then(|level| level.parse().ok());
        let observation = Observation::new(&link, log_level, options.has_metrics);
        let metrics = observation.metrics();
        let tls = tls.map(|credentials| credentials.tls.clone());
        start(options, tls, observation, &link, received)?;
        Ok(Self { link, requests, unsent: RefCell::default(), metrics })
    }

    /// The metrics in Prometheus's text format, if the node records them.
    #[napi]
    #[must_use]
    pub fn metrics(&self) -> Option<String> {
        self.metrics.as_ref().map(PrometheusHandle::render)
    }

    /// Returns the next batch of jobs as JSON, or `None` if the queue is empty.
    #[napi]
    #[must_use]
    pub fn take(&self) -> Option<String> {
        self.link.take()
    }

    /// Delivers the result of the pending state machine job, or of the job with this ticket.
    #[napi]
    pub fn answer(&self, text: String, ticket: Option<u32>) {
        self.link.answer(ticket, text);
    }

    /// The instance that the node's cursors name, or `None` unless the node runs.
    #[napi]
    #[must_use]
    pub fn instance(&self) -> Option<String> {
        self.link.cursor().map(|cursor| values::hex(cursor.instance().0))
    }

    /// Adds a peer's address.
    #[napi]
    pub fn join(&self, peer: String) {
        self.send(None, Request::Join(peer));
    }

    /// Queues a JSON-encoded command until the next flush or other request.
    #[napi]
    pub fn command(&self, token: u32, command: String, timeout: f64) {
        let request = Request::Command(Json(command.into()), span(timeout));
        self.unsent.borrow_mut().push(Submitted { token: Some(token), request });
    }

    /// Like [`command`](Self::command), for a command that is retried and executes once.
    #[napi]
    pub fn command_once(&self, token: u32, command: String, timeout: f64, key: Option<String>) {
        let command = Json(command.into());
        let request = Request::CommandOnce { command, key, timeout: span(timeout) };
        self.unsent.borrow_mut().push(Submitted { token: Some(token), request });
    }

    /// Proposes the queued commands.
    #[napi]
    pub fn flush(&self) {
        let _ended = self.requests.send(self.unsent.take());
    }

    /// Starts a request that is given as JSON.
    #[napi]
    pub fn call(&self, token: u32, call: String) {
        match from_json(&call) {
            Ok(call) => self.send(Some(token), Request::Call(call)),
            Err(refusal) => settle(&self.link, token, Err(refusal)),
        }
    }

    /// Shuts the node down gracefully. The last job is `Ended`.
    #[napi]
    pub fn stop(&self) {
        self.send(None, Request::Stop);
    }

    /// Drops the `wake` callback, so that the process can exit.
    #[napi]
    pub fn close(&self) {
        self.link.close();
    }

    /// Does something with the node as soon as it runs, if it ever does.
    fn send(&self, token: Option<u32>, request: Request) {
        self.unsent.borrow_mut().push(Submitted { token, request });
        self.flush();
    }
}

impl Drop for Native {
    /// JavaScript has ended, or has forgotten the node.
    fn drop(&mut self) {
        self.link.close();
        self.stop();
    }
}

fn start<P: Profile>(
    options: NativeOptions,
    tls: Option<Tls>,
    observation: Observation,
    link: &Arc<Link>,
    requests: Requests,
) -> Result<()> {
    let is_insecure = options.insecure;
    let exposure = Exposure {
        may_be_public: is_insecure || tls.is_some(),
        is_advertised: options.advertise.is_some(),
    };
    let (screen, entrance) = Screen::new(&options, link);
    let mut builder = builder::<P>(options, link);
    if let Some(entrance) = entrance {
        builder = builder.screen_requests(move |request| entrance.receive(request));
    }
    if let Some(tls) = tls {
        builder = builder.tls(tls);
    }
    let idle = builder
        .build()
        .map_err(|error| Error::from_reason(remedies::options(&error, is_insecure)))?;
    let node = Box::pin(run(idle, screen, exposure, Arc::clone(link), requests));
    if observation.is_empty() {
        runtime()?.spawn(node);
        return Ok(());
    }
    observation.spawn(node).map_err(|error| thread_failure(&error))
}

fn builder<P: Profile>(options: NativeOptions, link: &Arc<Link>) -> Builder<Machine<P>> {
    let machine = Machine::new(Arc::clone(link), &options);
    let version = machine.version.to_machine();
    let NativeOptions { keeps, fresh_id, .. } = options;
    let builder = if P::IS_DURABLE {
        Node::builder().state_machine_with(|| machine.open())
    } else {
        Node::builder().state_machine(machine)
    };
    let mut builder = builder
        .machine_version(version, V8_FLAG)
        .urgent_commands(machine::is_lock_renewal)
        // The runtime already belongs to Skiff, and the state machine has its own thread.
        .isolated(false)
        .id_generator(move || fresh_id.clone())
        .insecure(options.insecure)
        .last_resort(options.last_resort)
        .forward_commands(options.forward_commands)
        .heartbeat_interval(span(options.heartbeat_interval))
        .min_election_timeout(span(options.min_election_timeout))
        .max_election_timeout(span(options.max_election_timeout))
        .command_timeout(span(options.command_timeout));
    if !options.compares {
        builder = builder.compare_after(None);
    }
    if !keeps {
        builder = builder.snapshot_after(None, None);
    } else if let Some(entries) = options.snapshot_after.and_then(|count| count.try_into().ok()) {
        let Options { snapshot_after_bytes, log_keep_bytes, .. } = Options::default();
        builder = builder.snapshot_after(Some(entries), snapshot_after_bytes);
        builder = builder.log_keep(entries, log_keep_bytes);
    }
    if let Some(timeout) = options.stall_timeout {
        builder = builder.stall_timeout((timeout > 0.0).then(|| span(timeout)));
    }
    if let Some(id) = options.id {
        builder = builder.id(id);
    }
    if let Some(cluster) = options.cluster {
        builder = builder.cluster(cluster);
    }
    if let Some(address) = options.listen {
        builder = builder.listen(address);
    }
    if let Some(address) = options.advertise {
        builder = builder.advertise(address);
    }
    if let Some(path) = options.data_dir {
        builder = builder.data_dir(path);
    }
    if options.in_memory == Some(true) {
        builder = builder.in_memory();
    }
    if let Some(peers) = options.peers {
        builder = builder.peers(peers);
    }
    if options.forbid_bootstrap {
        builder = builder.forbid_bootstrap();
    }
    if options.rejoin {
        builder = builder.rejoin();
    }
    let mut policies = [Admission::Listed, Admission::Open, Admission::Invitation].into_iter();
    if let Some(admission) = policies.find(|it| options.admission.as_deref() == Some(it.as_str())) {
        builder = builder.admission(admission);
    }
    if options.answers_queries {
        let for_locks = if options.has_locks { LOCK_QUERIES } else { 0 };
        builder = builder.answer_queries().max_deferred_queries(DEFERRED_QUERIES + for_locks);
    }
    if options.learner == Some(true) {
        builder = builder.learner();
    }
    if let Some(priority) = options.priority {
        builder = builder.priority(priority);
    }
    if let Some(drift) = options.max_clock_drift {
        builder = builder.lease_reads(drift);
    }
    if options.refuses_lost_data {
        builder = builder.on_lost_data(OnLostData::Refuse);
    }
    if let Some(bytes) = options.max_command_bytes {
        builder = builder.max_command_bytes(bytes.try_into().unwrap_or(usize::MAX));
    }
    if let Some(bytes) = options.max_queue_bytes {
        builder = builder.max_queue_bytes(bytes.try_into().unwrap_or(usize::MAX));
    }
    if let Some(bytes) = options.max_feed_hold_bytes {
        builder = builder.max_feed_hold_bytes(bytes.unsigned_abs());
    }
    if let Some(timeout) = options.session_timeout {
        builder = builder.session_timeout(span(timeout));
    }
    if let Some(count) = options.max_sessions {
        builder = builder.max_sessions(count.unsigned_abs());
    }
    if let Some(bytes) = options.max_session_bytes {
        builder = builder.max_session_bytes(bytes.unsigned_abs());
    }
    if let Some(timeout) = options.change_timeout {
        builder = builder.change_timeout(span(timeout));
    }
    if options.bootstrap { builder.bootstrap() } else { builder }
}

/// Runs a node and forwards its events to JavaScript.
async fn run<P: Profile>(
    mut idle: Idle<Machine<P>>,
    screen: Screen,
    exposure: Exposure,
    link: Arc<Link>,
    mut requests: Requests,
) {
    // A `join` right after the constructor must keep the node from creating a cluster alone.
    // JavaScript flushes its requests at the end of that turn, even if there are none.
    let mut first = Vec::new();
    if idle.options().bootstrap {
        first = requests.recv().await.unwrap_or_default();
    }
    for submitted in &first {
        if let Request::Join(peer) = &submitted.request {
            idle.join(peer);
        }
    }
    let mut events = idle.events();
    let node = match idle.start().await {
        Ok(node) => node,
        Err(error) => {
            let message = remedies::start(&error, exposure).await;
            link.put(failed(code(&error), message, &error));
            return link.put(Job::Ended);
        }
    };
    let running = node.clone();
    link.set_cursor(Arc::new(move || running.cursor()));
    let id = node.id().to_owned();
    let cluster = node.cluster().to_owned();
    let mut watch = node.watch();
    let mut mirror = Mirror::default();
    if let Some(status) = watch.next().await {
        mirror.update(&link, &status);
    }
    link.put(Job::Started { id, cluster, address: node.address() });
    let screened = node.clone();
    let other_leader = move || screened.leader().filter(|leader| leader.name != screened.id());
    let screening = tokio::spawn(screen.run(other_leader));
    let ending = tokio::spawn(serve(node.clone(), Arc::clone(&link), first, requests));
    loop {
        let event = tokio::select! {
            biased;
            event = next_event(&mut events) => event,
            Some(status) = watch.next() => {
                mirror.update(&link, &status);
                mirror.update_conditions(&link, &status);
                mirror.update_term(&link, status.term);
                continue;
            }
        };
        let Some(event) = event else { break };
        if matches!(event, Event::Lagged(_)) {
            // The missed events may have changed the role, leader or term.
            let leader = node.leader().map(|leader| leader.name);
            let term = node.term();
            link.put(Job::Enter { state: State::from(node.role()).as_str(), term });
            link.put(Job::Follow { leader, term });
        }
        // Listeners must see the membership that the event refers to.
        if let Some(status) = node.watch().next().await {
            mirror.update(&link, &status);
        }
        events::jobs(event, &node, &mirror).for_each(|job| link.put(job));
    }
    if let Err(error) = node.stopped().await {
        let message = link.incompatibility().unwrap_or_else(|| remedies::stop(&error));
        link.put(failed("ESTOPPED", message, &error));
    }
    screening.abort();
    ending.abort();
    // A promise that never settles must not keep the state machine's threads.
    link.abandon();
    // Only `stop` waits until the data directory is free.
    while let Err(NodeError::StopTimeout(_)) = node.stop().await {
        link.put(Job::SlowStop);
    }
    link.put(Job::Ended);
}

/// Skips the event that each command causes: JavaScript emits its own.
async fn next_event(events: &mut Events) -> Option<Event> {
    loop {
        match events.next().await {
            Some(Event::AppliedLog(_)) => {}
            event => return event,
        }
    }
}

fn failed(code: &'static str, message: String, error: &impl StdError) -> Job {
    let cause = error.source().map(ToString::to_string);
    Job::Failed { code, message, cause }
}

const fn code(error: &StartError) -> &'static str {
    match error {
        _ if error.is_damage() => "EDAMAGED",
        StartError::Options(_) => "EOPTIONS",
        StartError::Store(_) => "ESTORE",
        StartError::Transport(_) => "ETRANSPORT",
        _ => "ESTART",
    }
}

fn span(milliseconds: f64) -> Duration {
    Duration::try_from_secs_f64(milliseconds / 1000.0).unwrap_or(Duration::MAX)
}
