//! The cost of what etcd's users do besides small puts and gets.
//!
//! A *scenario* starts a cluster, prepares its data, and measures one or more workloads on it. Each
//! workload is a fixed amount of work, and checks its results. Meanwhile another client puts a key
//! at intervals, which shows whether the workload holds up the rest of the server.

mod clients;
mod keys;
mod leases;
mod trial;
mod watches;

use anyhow::Result;
use clap::ValueEnum;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use self::trial::{Scale, Trial};
use super::rotated;
use crate::{
    args::Args,
    report::{Metric, Report, SKIFF},
    servers::{ETCD, Environment, System},
};

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Scenario {
    Delete,
    Resume,
    IdleWatches,
    Replay,
    Updates,
    SmallList,
    LargeList,
    Renewals,
    Expiry,
    Locks,
    Connections,
    Users,
}

impl Scenario {
    const fn nodes(self) -> usize {
        if matches!(self, Self::Resume | Self::Updates | Self::Renewals) { 3 } else { 1 }
    }

    async fn run(self, trial: &mut Trial<'_>) -> Result<()> {
        match self {
            Self::Delete => watches::delete(trial).await,
            Self::Resume => watches::resume(trial).await,
            Self::IdleWatches => watches::idle(trial).await,
            Self::Replay => watches::replay(trial).await,
            Self::Updates => keys::updates(trial).await,
            Self::SmallList => keys::small_list(trial).await,
            Self::LargeList => keys::large_list(trial).await,
            Self::Renewals => leases::renewals(trial).await,
            Self::Expiry => leases::expiry(trial).await,
            Self::Locks => leases::locks(trial).await,
            Self::Connections => clients::connections(trial).await,
            Self::Users => clients::restricted_user(trial).await,
        }
    }
}

pub(super) async fn run(args: &Args, environment: &Environment) -> Result<Report> {
    let mut report = Report {
        name: "workloads",
        title: "Workloads of etcd's users".into(),
        axis: "Scale",
        systems: &[SKIFF, ETCD],
        baselines: const { &[System::SkiffBaseline.name()] },
        metrics: const {
            &[
                Metric::lower("Server CPU, ms"),
                Metric::lower("Elapsed, ms"),
                Metric::lower("Slowest concurrent put, ms"),
            ]
        },
        ..Report::default()
    };
    // One scenario has thousands of connections.
    let files = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files })?;
    let mut systems = vec![System::SkiffEtcd, System::Etcd];
    if args.baseline.is_some() {
        systems.push(System::SkiffBaseline);
    }
    let scenarios =
        if args.scenarios.is_empty() { Scenario::value_variants() } else { &args.scenarios };
    let scales = match args.smoke {
        true => vec![Scale::SMOKE],
        false => args.scales.iter().copied().map(Scale::times).collect(),
    };
    for round in 0..args.rounds(1) {
        for scale in &scales {
            for scenario in scenarios {
                for system in rotated(systems.clone(), round) {
                    let run = async {
                        let nodes = scenario.nodes();
                        let trial = Trial::start(environment, system, nodes, *scale, &mut report);
                        scenario.run(&mut trial.await?).await
                    };
                    if let Err(error) = run.await {
                        report.fail(&format!("{scenario:?}; {scale}; {}", system.name()), &error);
                    }
                }
            }
        }
    }
    Ok(report)
}
