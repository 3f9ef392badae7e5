//! The read-only status page, served by `skiff serve --metrics` and `skiff demo --ui`.
//!
//! A source, which is a node or the demo, feeds statuses and metrics to a [`Monitor`]. Browsers
//! poll the monitor's cached report, so their number does not affect the cluster.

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
