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
//!
//! # Measurements
//!
//! The page keeps the last 100 events, and five minutes of one sample per second:
//!
//! | Series | Measurement |
//! |---|---|
//! | commits | Rise of the commit index, including internal entries |
//! | requests | `skiff_calls_total` of this node, including status queries |
//! | commit, p99 | Mean and estimated p99 of `skiff_replication_seconds` |
//! | disk | Mean of `skiff_write_seconds` |
//! | slowest member | The largest number of committed entries that any member lacks |
//!
//! A follower samples the leader's mean and the slowest member only while the page is open.
//!
//! # Cost and access
//!
//! While a page is visible, and for five seconds afterwards, the node queries each member at most
//! once per second, with its own certificate. The page is part of the binary, and all its URLs are
//! relative. Its Content-Security-Policy allows only its own scripts, and forbids framing and the
//! parsing of strings as markup. If the node does not answer, the page greys out its data and
//! reconnects by itself.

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
