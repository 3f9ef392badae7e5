//! Runs a range of seeds on several cores.

use std::{
    io::{Write, stdout},
    num::NonZero,
    ops::Range,
    sync::{
        Mutex,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    thread,
    time::Instant,
};

use anyhow::{Result, ensure};
use serde_json::json;

use super::child::Child;
use crate::{
    failure::{Check, Failure},
    plan::{Engine, Plan, Topology, generate},
    run::{Report, Trace},
    trials::Trial,
    world::lock,
};

pub(super) struct Campaign {
    pub(super) seeds: Range<u64>,
    pub(super) topology: Option<Topology>,
    pub(super) engine: Option<Engine>,
    pub(super) trial: Option<Trial>,
    pub(super) repeat_every: NonZero<u64>,
    pub(super) fail_fast: bool,
    pub(super) json: bool,
    pub(super) jobs: usize,
}

#[derive(Default)]
struct Totals {
    seeds: u32,
    skipped: u64,
    repeated: u32,
    failed: u32,
    simulated_ms: u128,
    /// The sum of all hashes, which does not depend on the order in which the seeds end.
    hash: u64,
}

pub(super) fn describe(plan: &Plan, report: &Report) -> String {
    let Plan { seed, topology, engine, .. } = plan;
    let Report { hash, simulated_ms, system_calls, failure } = report;
    let run = format!("seed {seed} ({topology:?}, {engine:?})");
    match failure {
        Some(Failure { check, message }) => {
            format!("{run} FAILED {check} at {simulated_ms} ms: {message}")
        }
        None => format!("{run} passed: {simulated_ms} ms, {system_calls} calls, hash {hash:016x}"),
    }
}

impl Campaign {
    /// Prints each failure and a summary. Returns `true` if all seeds have passed.
    pub(super) fn run(&self) -> Result<bool> {
        let began = Instant::now();
        let next = AtomicU64::new(self.seeds.start);
        let totals = Mutex::new(Totals::default());
        thread::scope(|scope| {
            let next = &next;
            let totals = &totals;
            let spawn = |core| scope.spawn(move || self.work(core, next, totals));
            let workers: Vec<_> = (0..self.jobs).map(spawn).collect();
            workers.into_iter().try_for_each(|worker| worker.join().expect("no worker panics"))
        })?;
        let Totals { seeds, skipped, repeated, failed, simulated_ms, hash } = *lock(&totals);
        ensure!(seeds > 0, "no seed has run; raise --seeds, or remove a filter");
        let rate = f64::from(seeds) * 60.0 / began.elapsed().as_secs_f64();
        let summary = format!(
            "{seeds} seeds from {}, {failed} failed, {repeated} run twice, {skipped} skipped by a \
             filter, {} s simulated, hash {hash:016x}, {rate:.0} seeds per minute",
            self.seeds.start,
            simulated_ms / 1_000,
        );
        if self.json {
            eprintln!("{summary}");
            return Ok(failed == 0);
        }
        writeln!(stdout(), "{summary}")?;
        if failed > 0 {
            writeln!(stdout(), "to examine a failure, use: --seed SEED --shrink --trace")?;
        }
        Ok(failed == 0)
    }

    fn work(&self, core: usize, next: &AtomicU64, totals: &Mutex<Totals>) -> Result<()> {
        // Campaigns that run at the same time should not all choose the first core.
        let core = core + std::process::id() as usize;
        loop {
            let seed = next.fetch_add(1, Relaxed);
            if !self.seeds.contains(&seed) || (self.fail_fast && lock(totals).failed > 0) {
                return Ok(());
            }
            let plan = generate(seed);
            let is_skipped = self.topology.is_some_and(|wanted| wanted != plan.topology)
                || self.trial.is_some_and(|wanted| Some(wanted) != plan.trial)
                || self.engine.is_some_and(|wanted| wanted != plan.engine);
            if is_skipped {
                lock(totals).skipped += 1;
                continue;
            }
            let mut report = Child::start(&plan, core, Trace::None)?.report()?;
            let is_repeated = seed % self.repeat_every == 0;
            if is_repeated {
                let second = Child::start(&plan, core, Trace::None)?.report()?;
                if second != report {
                    let message = format!("two runs differ: {report:?} and {second:?}");
                    report.failure = Some(Failure { check: Check::Determinism, message });
                }
            }
            match &report.failure {
                Some(Failure { check, message }) if self.json => {
                    writeln!(
                        stdout(),
                        "{}",
                        json!({ "seed": seed, "check": check, "message": message })
                    )?;
                }
                Some(_) => writeln!(stdout(), "{}", describe(&plan, &report))?,
                None => {}
            }
            let mut totals = lock(totals);
            totals.seeds += 1;
            totals.repeated += u32::from(is_repeated);
            totals.failed += u32::from(report.failure.is_some());
            totals.simulated_ms += report.simulated_ms;
            totals.hash = totals.hash.wrapping_add(report.hash);
        }
    }
}
