//! Throughput of the three libraries with memory logs.

use std::time::Duration;

use super::{CALLERS, ROUNDS, rotated};
use crate::{
    args::Args,
    child::{self, Job},
    libraries::{Library, Runtime, Trial, openraft, raft_rs},
    payload::Encoding,
    report::{Metric, Report, Row, SKIFF},
};

const OPENRAFT: &str = "openraft";
const RAFT_RS: &str = "raft-rs";
const RAFT_RS_ONE_TASK: &str = "raft-rs, one task";
/// Commands in flight in the pipelined row.
const PIPELINE_DEPTH: u64 = 1024;
const GROUPS: [(&str, Runtime, Encoding); 4] = [
    ("two workers, raw", Runtime::TwoWorkers, Encoding::Raw),
    ("two workers, serde", Runtime::TwoWorkers, Encoding::Serde),
    ("current thread, raw", Runtime::CurrentThread, Encoding::Raw),
    ("current thread, serde", Runtime::CurrentThread, Encoding::Serde),
];

pub(super) async fn run(args: &Args) -> Report {
    let mut report = Report {
        name: "memory",
        title: "Three nodes in one process, memory logs, 64-byte commands".into(),
        axis: "Callers",
        systems: &[SKIFF, OPENRAFT, RAFT_RS, RAFT_RS_ONE_TASK],
        metrics: const { &[Metric::higher("Commands/s")] },
        ..Report::default()
    };
    let duration = args.duration(1);
    let limit = 2 * duration + Duration::from_secs(90);
    for round in 0..args.rounds(ROUNDS) {
        for (group, runtime, encoding) in GROUPS {
            for callers in args.callers(&CALLERS) {
                let row = Row::new(group, callers);
                let contestants = contestants(&report, &row, runtime, encoding, args.tune);
                for (system, setting, library) in rotated(contestants, round) {
                    let job = Job::Memory(Trial { library, runtime, encoding, callers, duration });
                    report.record(&row, system, &setting, child::run(&job, None, limit).await);
                }
            }
            let (library, callers) = (Library::SkiffPipelined, PIPELINE_DEPTH);
            let job = Job::Memory(Trial { library, runtime, encoding, callers, duration });
            let row = Row::new(group, "one task, pipelined");
            report.record(&row, SKIFF, "", child::run(&job, None, limit).await);
        }
    }
    report
}

fn contestants(
    report: &Report,
    row: &Row,
    runtime: Runtime,
    encoding: Encoding,
    tune: bool,
) -> Vec<(&'static str, String, Library)> {
    let mut all = vec![(SKIFF, String::new(), Library::Skiff)];
    // In one process, openraft would pass a serde command on without encoding it.
    if encoding == Encoding::Raw {
        let candidates = openraft::Settings::candidates(runtime, tune);
        for settings in report.shortlist(row, OPENRAFT, candidates, tune) {
            all.push((OPENRAFT, settings.to_string(), Library::Openraft(settings)));
        }
    }
    let candidates = raft_rs::Settings::candidates(runtime, tune).into_iter();
    let (together, apart) = candidates.partition(|settings| settings.is_one_task());
    for (system, candidates) in [(RAFT_RS, apart), (RAFT_RS_ONE_TASK, together)] {
        for settings in report.shortlist(row, system, candidates, tune) {
            all.push((system, settings.to_string(), Library::RaftRs(settings)));
        }
    }
    all
}
