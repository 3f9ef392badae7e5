//! The read-only status page, served by `skiff serve --metrics` and `skiff demo --ui`.
//!
//! A source, which is a node or the demo, feeds statuses and metrics to a [`Monitor`]. Browsers
//! poll the monitor's cached report, so their number does not affect the cluster.
//!
//! ```text
//!  node_source, or the demo -- statuses, metrics --> Monitor --> routes --> browser
//!  surveyor ------------------ survey, findings ---> (view, events, history)
//! ```
//!
//! The page matters most when the cluster is unhealthy, so a request never waits for a node. `view`
//! combines the latest statuses, `events` logs the differences between successive statuses, and
//! `history` keeps the samples for the charts. The `surveyor` queries the other members, but only
//! while a browser is polling.
//!
//! For example, when a follower loses its leader, its next status names no leader. The monitor logs
//! that as an event, and marks the current interval of the charts as leaderless. The next report
//! has the state `no_leader`, and a survey adds the doctor's findings.

mod events;
mod history;
pub(crate) mod listener;
mod monitor;
pub(crate) mod node_source;
mod readings;
mod report;
mod routes;
pub(crate) mod surveyor;
mod view;

pub(crate) use self::{
    events::{Kind, Sentence, Tone},
    history::SAMPLE_INTERVAL,
    monitor::Monitor,
    readings::Readings,
    report::Step,
    routes::route,
    view::Source,
};

/// The default status with these JSON fields replaced.
#[cfg(test)]
fn status(fields: serde_json::Value) -> skiff::Status {
    serde_json::from_value(fields).unwrap()
}
