//! The list of scripts.

use super::{cluster::ClusterScript, log::LogScript, outcome::Outcome};
use crate::{plan::MS, power_cut::PowerCut, world::Tracer};

type Build = fn() -> Kind;

const SCRIPTS: &[(&str, Build)] = &[
    ("form", || cluster(ClusterScript::bootstrap())),
    ("join", || cluster(ClusterScript::join())),
    ("alone", || cluster(ClusterScript::single_node())),
    ("elect", || cluster(ClusterScript::elect())),
    ("rivals", || cluster(ClusterScript::competing_candidates())),
    ("transfer", || cluster(ClusterScript::transfer())),
    ("replicate", || cluster(ClusterScript::replicate())),
    ("slow", || cluster(ClusterScript::slow_leader_disk())),
    ("conflict", || cluster(ClusterScript::conflict())),
    ("restart", || cluster(ClusterScript::restart())),
    ("recover", || cluster(ClusterScript::recover())),
    ("snapshot", || cluster(ClusterScript::snapshot())),
    ("ask", || cluster(ClusterScript::requested_snapshots())),
    ("backup", || cluster(ClusterScript::backup())),
    ("install", || cluster(ClusterScript::install())),
    ("resume", || cluster(ClusterScript::resume())),
    ("mark", || cluster(ClusterScript::checkpoint())),
    ("stub", || cluster(ClusterScript::on_demand())),
    ("refetch", || cluster(ClusterScript::lost_machine())),
    ("joint", || cluster(ClusterScript::joint())),
    ("remove", || cluster(ClusterScript::remove())),
    ("leave", || cluster(ClusterScript::remove_leader())),
    ("rejoin", || cluster(ClusterScript::rejoin())),
    ("invite", || cluster(ClusterScript::invite())),
    ("replace", || cluster(ClusterScript::replace())),
    ("wipe", || cluster(ClusterScript::wipe())),
    ("nameless", || cluster(ClusterScript::lose_file(0))),
    ("logless", || cluster(ClusterScript::lose_file(2))),
    ("put-back", || cluster(ClusterScript::stale_directory())),
    ("roll", || Kind::Log(LogScript::TINY)),
    ("recycle", || Kind::Log(LogScript::SMALL)),
];

/// A deterministic run that varies only in its power cut.
#[derive(Debug)]
pub(crate) struct Script {
    pub(crate) name: &'static str,
    kind: Kind,
}

#[derive(Debug)]
enum Kind {
    Cluster(Box<ClusterScript>),
    Log(LogScript),
}

impl Script {
    /// The names of all scripts.
    pub(crate) const NAMES: &[&str] = &{
        let mut names = [""; SCRIPTS.len()];
        let mut index = 0;
        while index < names.len() {
            names[index] = SCRIPTS[index].0;
            index += 1;
        }
        names
    };

    pub(crate) fn all() -> Vec<Self> {
        Self::NAMES.iter().filter_map(|name| Self::named(name)).collect()
    }

    pub(crate) fn named(name: &str) -> Option<Self> {
        let (name, build) = SCRIPTS.iter().find(|(known, _)| *known == name)?;
        Some(Self { name, kind: build() })
    }

    /// Runs the script with an optional power cut.
    pub(crate) fn run(&self, cut: Option<&PowerCut>, tracer: Option<Tracer<'_>>) -> Outcome {
        match &self.kind {
            Kind::Cluster(cluster) => cluster.run(cut, tracer),
            Kind::Log(log) => log.run(cut, tracer),
        }
    }

    /// The downtimes to try, in nanoseconds: one too short for the other nodes to detect, and one
    /// long enough.
    pub(crate) fn downtime_choices(&self) -> &'static [u64] {
        match &self.kind {
            Kind::Cluster(_) => &[10 * MS, 600 * MS],
            Kind::Log(_) => &[0],
        }
    }
}

fn cluster(script: ClusterScript) -> Kind {
    Kind::Cluster(Box::new(script.with_suitable_seed()))
}
