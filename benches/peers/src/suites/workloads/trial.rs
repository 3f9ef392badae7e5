//! One cluster on which workloads are measured.

use std::{
    fmt,
    ops::Range,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, anyhow, ensure};
use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::{runtime::Builder, sync::oneshot, time::timeout};

use crate::{
    report::{Report, Row},
    servers::{
        Cluster, Environment, Layout, System, Values,
        etcd::{Etcd, TXN_PUTS, messages::PutRequest},
    },
    wait,
};

pub(super) const CALLERS: usize = 64;
pub(super) const SMALL_VALUE_BYTES: usize = 256;
const PUT_INTERVAL: Duration = Duration::from_millis(50);
const WORKLOAD_TIMEOUT: Duration = Duration::from_secs(1800);

/// A multiple of the workloads' sizes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Scale {
    percent: u64,
}

impl Scale {
    pub(super) const SMOKE: Self = Self { percent: 1 };

    pub(super) const fn times(factor: u64) -> Self {
        Self { percent: 100 * factor }
    }
}

impl fmt::Display for Scale {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.percent as f64 / 100.0)
    }
}

pub(super) struct Trial<'a> {
    cluster: Cluster,
    system: System,
    leader: usize,
    scale: Scale,
    report: &'a mut Report,
    /// The token for all further calls, once authentication is enabled.
    pub(super) token: Option<String>,
}

/// What the concurrent puts have seen.
#[derive(Default)]
struct Puts {
    slowest: Duration,
    failed: u32,
}

impl<'a> Trial<'a> {
    pub(super) async fn start(
        environment: &Environment,
        system: System,
        nodes: usize,
        scale: Scale,
        report: &'a mut Report,
    ) -> Result<Self> {
        let layout = Layout { nodes, delay: Duration::ZERO, for_restart: false };
        let mut cluster = Cluster::create(environment, system, layout)?;
        cluster.start()?;
        let leader = cluster.wait_until_caught_up().await?;
        Ok(Self { cluster, system, leader, scale, report, token: None })
    }

    pub(super) const fn scaled(&self, size: u64) -> u64 {
        size * self.scale.percent / 100
    }

    /// A new connection to the leader.
    pub(super) fn connect(&self) -> Result<Etcd> {
        self.cluster.etcd(self.leader)?.with_token(self.token.as_deref())
    }

    /// A new connection to each node.
    pub(super) fn connect_to_all(&self) -> Result<Vec<Etcd>> {
        (0..self.cluster.nodes()).map(|node| self.cluster.etcd(node)).collect()
    }

    /// Puts the keys with these numbers under `prefix`, in transactions.
    pub(super) async fn load(&self, prefix: &str, numbers: Range<u64>, bytes: usize) -> Result<()> {
        let etcd = self.connect()?;
        let values = Values::new(bytes, 0);
        let put = async |first: u64| {
            let part = first..numbers.end.min(first + TXN_PUTS);
            let pairs = part.map(|number| (key(prefix, number), values.get(number)));
            etcd.clone().put_all(pairs.collect()).await
        };
        let firsts = numbers.clone().step_by(TXN_PUTS as usize);
        stream::iter(firsts).map(Ok).try_for_each_concurrent(4, &put).await?;
        self.cluster.wait_until_caught_up().await.map(drop)
    }

    /// The store's revision after a write.
    pub(super) async fn revision(&self) -> Result<u64> {
        Ok(self.connect()?.write(probe()).await?.revision)
    }

    /// Runs `work`, and records its figures under `name`. It fails if Skiff holds an election or
    /// fails a concurrent put meanwhile.
    pub(super) async fn measure<T>(
        &mut self,
        name: &str,
        work: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let term = self.connect()?.write(probe()).await?.raft_term;
        let (stop, stopped) = oneshot::channel::<()>();
        let address = self.cluster.address(self.leader);
        let token = self.token.clone();
        // On this runtime, the puts would also wait for the workload's own clients.
        let prober = thread::spawn(move || {
            Builder::new_current_thread().enable_all().build()?.block_on(async {
                let etcd = Etcd::new(address)?.with_token(token.as_deref())?;
                anyhow::Ok(put_until(etcd, stopped).await)
            })
        });
        let cpu_before = self.cluster.cpu_micros()?;
        let began = Instant::now();
        let result = timeout(WORKLOAD_TIMEOUT, work).await??;
        let elapsed = began.elapsed();
        drop(stop);
        let puts = prober.join().map_err(|_| anyhow!("the concurrent puts have panicked"))??;
        let cpu = self.cluster.cpu_micros()? - cpu_before;

        let elections = self.connect()?.write(probe()).await?.raft_term - term;
        let check = || {
            let is_clean = elections == 0 && puts.failed == 0;
            ensure!(
                is_clean || self.system != System::SkiffEtcd,
                "{elections} elections and {} failed puts",
                puts.failed
            );
            Ok(vec![cpu / 1000.0, millis(elapsed), millis(puts.slowest)])
        };
        self.report.record(&Row::new(name, self.scale), self.system.name(), "", check());
        Ok(result)
    }

    /// Kills the nodes, and records the cost of their start, up to the first put.
    pub(super) async fn measure_restart(&mut self, name: &str) -> Result<()> {
        self.cluster.kill();
        let began = Instant::now();
        self.cluster.start()?;
        wait::until("a put after the restart", async || self.revision().await).await?;
        let figures = vec![self.cluster.cpu_micros()? / 1000.0, millis(began.elapsed())];
        self.report.record(&Row::new(name, self.scale), self.system.name(), "", Ok(figures));
        Ok(())
    }
}

async fn put_until(mut etcd: Etcd, mut stopped: oneshot::Receiver<()>) -> Puts {
    let mut puts = Puts::default();
    loop {
        let began = Instant::now();
        puts.failed += u32::from(etcd.write(probe()).await.is_err());
        puts.slowest = puts.slowest.max(began.elapsed());
        if timeout(PUT_INTERVAL, &mut stopped).await.is_ok() {
            return puts;
        }
    }
}

fn probe() -> PutRequest {
    PutRequest { key: "probe".to_owned(), ..PutRequest::default() }
}

const fn millis(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1000.0
}

pub(super) fn key(prefix: &str, number: u64) -> String {
    format!("{prefix}/{number:08}")
}

/// The first key under `prefix`, and the end of their range.
pub(super) fn bounds(prefix: &str) -> [String; 2] {
    [format!("{prefix}/"), format!("{prefix}0")]
}

/// Makes `count` calls, by `CALLERS` at a time.
pub(super) async fn call_each(count: u64, call: impl AsyncFn(u64) -> Result<()>) -> Result<()> {
    stream::iter(0..count).map(Ok).try_for_each_concurrent(CALLERS, |number| call(number)).await
}

/// Puts `count` small values, and takes the connections in turn.
pub(super) async fn small_puts(connections: &[Etcd], prefix: &str, count: u64) -> Result<()> {
    let values = Values::new(SMALL_VALUE_BYTES, 0);
    let put = async |number: u64| {
        let mut etcd = connections[number as usize % connections.len()].clone();
        etcd.put(key(prefix, number), values.get(number)).await
    };
    call_each(count, put).await
}
