//! The state behind the page, shared by its source, the surveyor and the HTTP handlers.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant, SystemTime},
};

use bytes::Bytes;
use skiff::{Role, Status};
use tokio::sync::Notify;

use super::{
    events::{EventLog, Kind, Sentence, Tone},
    history::{History, Measurement},
    readings::Readings,
    report::{Condition, Demo, Report, Step},
    view::{Source, View},
};
use crate::{
    clock,
    diagnosis::{Finding, Survey},
};

/// All requests within this time get the same report.
const REPORT_LIFETIME: Duration = Duration::from_millis(200);
/// The page counts as open for this long after a request for the report.
const VIEWER_TIMEOUT: Duration = Duration::from_secs(5);

/// A survey with its findings, or the reason why none can be taken.
pub(super) type Diagnosis = Result<(Survey, Vec<Finding>), String>;

pub(crate) struct Monitor {
    started: Instant,
    state: Mutex<State>,
    requested: Notify,
}

#[derive(Default)]
struct State {
    source: Source,
    /// The latest status of each node that the source watches and that is running, by name.
    watched: BTreeMap<String, Status>,
    /// A node whose statuses are ignored, because one may arrive after its death.
    killed: Option<String>,
    is_unresponsive: bool,
    diagnosis: Option<Diagnosis>,
    /// See [`View::progress`].
    progress: BTreeMap<String, u64>,
    /// Whether there was no leader at some time since the last sample.
    was_leaderless: bool,
    history: History,
    events: EventLog,
    demo: Option<Demo>,
    requested_at: Option<Instant>,
    cached: Option<(Instant, Bytes)>,
}

impl Monitor {
    pub(crate) fn new(source: Source) -> Self {
        let state = State { source, ..State::default() };
        Self { started: Instant::now(), state: Mutex::new(state), requested: Notify::new() }
    }

    /// Takes the latest status of a watched node.
    pub(crate) fn observe(&self, status: Status) {
        let mut state = self.state();
        if state.killed.as_ref() == Some(&status.id) {
            return;
        }
        let before = state.watched.remove(&status.id).unwrap_or_default();
        state.events.observe(self.now_ms(), &before, &status);
        state.note_progress(&status);
        state.watched.insert(status.id.clone(), status);
        state.was_leaderless |= state.is_leaderless();
    }

    /// Drops the status of a watched node that has stopped.
    pub(crate) fn forget(&self, name: &str) {
        let mut state = self.state();
        state.watched.remove(name);
        state.was_leaderless |= state.is_leaderless();
    }

    /// Names the node that the demo has killed and not yet restarted.
    pub(crate) fn set_killed(&self, name: Option<&str>) {
        self.state().killed = name.map(str::to_owned);
        name.inspect(|name| self.forget(name));
    }

    /// Ends an interval of the charts, in which the metrics rose by `increase`.
    pub(crate) fn sample(&self, increase: &Readings) {
        let mut state = self.state();
        let is_leaderless = state.is_leaderless();
        // A failover is often shorter than an interval, and must still show in the charts.
        let has_leader = !std::mem::replace(&mut state.was_leaderless, is_leaderless);
        // A node without a leader learns of no commits. Its later jump must not be shown as
        // throughput.
        let committed = match state.source {
            Source::Node if is_leaderless || state.is_unresponsive => None,
            _ => state.watched.values().map(|status| status.committed).max(),
        };
        let lag = state.view().and_then(|view| view.max_lag());
        let leader_commit_us = state.view().and_then(|view| {
            view.leader_status().filter(|one| one.node != view.reference.node)?.recent_commit_us
        });
        let measured = Measurement { committed, has_leader, lag, leader_commit_us, increase };
        state.history.record(self.now_ms(), &measured);
    }

    /// Adds an event that no status shows.
    pub(crate) fn log(&self, kind: Kind, tone: Tone, sentence: Sentence) {
        self.state().events.push(self.now_ms(), kind, tone, sentence);
    }

    /// Sets the demo's current step.
    pub(crate) fn narrate(&self, step: Step, narration: Sentence, next_kill: Option<Duration>) {
        let next_kill_ms = next_kill.map(|delay| self.now_ms().saturating_add(millis(delay)));
        self.state().demo = Some(Demo { step, narration, next_kill_ms });
    }

    pub(super) fn set_unresponsive(&self, is_unresponsive: bool) {
        self.state().is_unresponsive = is_unresponsive;
    }

    pub(super) fn set_diagnosis(&self, diagnosis: Option<Diagnosis>) {
        let mut state = self.state();
        if let Some(Ok((survey, _))) = &diagnosis {
            survey.statuses().for_each(|status| state.note_progress(status));
        }
        state.diagnosis = diagnosis;
    }

    /// The status that supplies the membership.
    pub(super) fn reference(&self) -> Option<Status> {
        self.state().reference().cloned()
    }

    pub(super) fn has_viewers(&self) -> bool {
        self.state().requested_at.is_some_and(|at| at.elapsed() < VIEWER_TIMEOUT)
    }

    pub(super) async fn wait_for_viewers(&self) {
        while !self.has_viewers() {
            self.requested.notified().await;
        }
    }

    /// The report as JSON. It never waits for the cluster.
    pub(super) fn report(&self) -> serde_json::Result<Bytes> {
        let mut state = self.state();
        state.requested_at = Some(Instant::now());
        self.requested.notify_one();
        match &state.cached {
            Some((at, json)) if at.elapsed() < REPORT_LIFETIME => Ok(json.clone()),
            _ => {
                let json = Bytes::from(serde_json::to_vec(&state.report(self.now_ms()))?);
                state.cached = Some((Instant::now(), json.clone()));
                Ok(json)
            }
        }
    }

    fn now_ms(&self) -> u64 {
        millis(self.started.elapsed())
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// The most up-to-date watched status: by term, then the leader's, then by commit index.
    fn reference(&self) -> Option<&Status> {
        self.watched
            .values()
            .max_by_key(|one| (one.term, one.role() == Role::Leader, one.committed))
    }

    fn view(&self) -> Option<View<'_>> {
        let reference = self.reference()?;
        // A watched status comes first, because it is more recent than a surveyed one.
        let mut statuses: Vec<&Status> = self.watched.values().collect();
        if let (Source::Node, Some(Ok((survey, _)))) = (self.source, &self.diagnosis) {
            // Terms and indexes of another instance are not comparable with this one's.
            let is_peer =
                |one: &&Status| one.instance == reference.instance && one.node != reference.node;
            statuses.extend(survey.statuses().filter(is_peer));
        }
        Some(View { source: self.source, reference, statuses, progress: &self.progress })
    }

    fn is_leaderless(&self) -> bool {
        self.view().is_none_or(|view| view.leader().is_none())
    }

    /// Remembers how far a member has come, so that its lag is still known once it is down.
    fn note_progress(&mut self, status: &Status) {
        if !status.members.is_empty() {
            let index = self.progress.entry(status.node.clone()).or_default();
            *index = status.committed.min(status.durable).max(*index);
            self.progress.retain(|node, _| status.members.iter().any(|one| one.node == *node));
        }
    }

    fn report(&self, now_ms: u64) -> Report<'_> {
        let unix = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let view = self.view();
        let reference = self.reference();
        let view = view.as_ref();
        let diagnosis = self.diagnosis.as_ref().map(Result::as_ref);
        let leader = view.and_then(View::leader);
        Report {
            now_ms,
            unix_ms: millis(unix),
            state: match view {
                None => Condition::Starting,
                Some(_) if self.is_unresponsive => Condition::Unresponsive,
                Some(view) => view.condition(),
            },
            reasons: view.map(View::reasons).unwrap_or_default(),
            cluster: reference.map_or("", |status| &status.cluster),
            node: reference.filter(|_| self.source == Source::Node).map(|status| &*status.id),
            leader,
            term: reference.map_or(0, |status| status.term),
            committed: reference.map_or(0, |status| status.committed),
            voters: reference.map_or(0, |status| status.voters),
            tolerates: leader.and(view).and_then(|view| view.leader_status()?.tolerates),
            members: view.map(|view| view.members(clock::now())).unwrap_or_default(),
            links: view.map(View::links).unwrap_or_default(),
            samples: &self.history.samples,
            events: &self.events.events,
            findings: diagnosis.and_then(Result::ok).map(|(_, findings)| findings.as_slice()),
            survey_error: diagnosis.and_then(Result::err).map(String::as_str),
            demo: self.demo.as_ref(),
        }
    }
}

fn millis(duration: Duration) -> u64 {
    duration.as_millis().try_into().unwrap_or(u64::MAX)
}
