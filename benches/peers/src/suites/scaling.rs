//! Instructions per Skiff command as the number of entries grows.

use std::{path::PathBuf, time::Duration};

use anyhow::Result;
use serde::{Deserialize, Serialize};
use tokio::runtime::Builder;

use crate::{
    args::Args,
    child::{self, Job},
    instructions::{self, Counter},
    libraries::{
        Cluster,
        skiff::{Nodes, RawTally},
    },
    load::{self, Acknowledged},
    report::{Metric, Report, Row, SKIFF},
    table,
};

const ENDS: [u64; 4] = [10_000, 100_000, 1_000_000, 10_000_000];
/// Commands per window.
const WINDOW: u64 = 8192;
/// Stretches the timers under Callgrind, where the defaults would cause elections.
const CALLGRIND_SLOWDOWN: u32 = 10;
const TIMEOUT: Duration = Duration::from_secs(1800);

pub(super) async fn run(args: &Args) -> Result<Report> {
    let has_counters = Counter::hardware().is_ok();
    let source = if has_counters { "hardware counters" } else { "Callgrind" };
    let mut report = Report {
        name: "scaling",
        title: format!("Instructions per command, three nodes in memory ({source})"),
        axis: "Entries",
        systems: &[SKIFF],
        metrics: const { &[Metric::lower("Instructions"), Metric::lower("Ratio to first window")] },
        ..Report::default()
    };
    let ends = if args.smoke { &ENDS[..1] } else { &ENDS };
    for _ in 0..args.rounds(1) {
        for callers in args.callers(&[64]) {
            let group = format!("{callers} callers");
            let dir = tempfile::tempdir()?;
            let callgrind_dir = (!has_counters).then(|| dir.path().to_owned());
            let wrapper = callgrind_dir.as_deref().map(instructions::callgrind);
            let job = Job::Scaling(Windows { ends: ends.to_vec(), callers, callgrind_dir });
            match child::run(&job, wrapper, TIMEOUT).await {
                Ok(counts) => {
                    for (end, count) in ends.iter().zip(&counts) {
                        let row = Row::new(&group, table::number(*end as f64));
                        report.record(&row, SKIFF, "", Ok(vec![*count, count / counts[0]]));
                    }
                }
                Err(error) => report.fail(&group, &error),
            }
        }
    }
    Ok(report)
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Windows {
    ends: Vec<u64>,
    callers: u64,
    callgrind_dir: Option<PathBuf>,
}

impl Windows {
    /// Returns the instructions per command of each window.
    pub(crate) fn run(self) -> Result<Vec<f64>> {
        let (mut counter, slowdown) = match self.callgrind_dir {
            Some(dir) => (Counter::under_callgrind(dir), CALLGRIND_SLOWDOWN),
            None => (Counter::hardware()?, 1),
        };
        Builder::new_current_thread().enable_all().build()?.block_on(async {
            let nodes = Nodes::<RawTally>::start(slowdown).await?;
            let (mut total, mut counts) = (Acknowledged::default(), Vec::new());
            for end in self.ends {
                let send = |ids| load::for_ids(nodes.callers(self.callers), ids);
                let before = send(total.count..end - WINDOW).await?;
                let (window, instructions) = counter.count(send(end - WINDOW..end)).await?;
                for part in [before, window?] {
                    total.add(part.count, part.checksum);
                }
                counts.push(instructions as f64 / WINDOW as f64);
            }
            nodes.check(total).await?;
            Ok(counts)
        })
    }
}
