//! Clusters of `skiff serve` or etcd processes on loopback.

mod client;
mod cluster;
pub(crate) mod cpu;
mod delay;
mod environment;
pub(crate) mod etcd;
mod values;

use std::fmt;

pub(crate) use self::{
    client::Client,
    cluster::{Cluster, Layout, field},
    environment::{Environment, data_dir, host_program},
    values::{Values, key},
};
use crate::report::SKIFF;

pub(crate) const ETCD: &str = "etcd";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum System {
    Skiff,
    /// `skiff serve --etcd`.
    SkiffEtcd,
    /// The same with four threads for connections.
    SkiffThreads,
    /// `skiff serve --etcd` of another version.
    SkiffBaseline,
    Etcd,
}

impl System {
    pub(crate) const ALL: [Self; 2] = [Self::Skiff, Self::Etcd];

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Skiff | Self::SkiffEtcd => SKIFF,
            Self::SkiffThreads => "Skiff, 4 threads",
            Self::SkiffBaseline => "Baseline",
            Self::Etcd => ETCD,
        }
    }

    /// The numbers of connections to try.
    pub(crate) fn connections(self, callers: u64, tune: bool) -> Vec<Connections> {
        let counts: &[u64] = match (self, tune) {
            (Self::Skiff, _) => &[1],
            (_, false) => &[2, 16],
            (_, true) => &[1, 2, 4, 16, 64],
        };
        let mut counts: Vec<u64> = counts.iter().map(|count| callers.min(*count)).collect();
        counts.dedup();
        counts.into_iter().map(Connections).collect()
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Connections(pub(crate) u64);

impl fmt::Display for Connections {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} connection{}", self.0, if self.0 == 1 { "" } else { "s" })
    }
}
