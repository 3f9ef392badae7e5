//! A key-value store with one Raft group for each shard. Run this in three terminals, as `a`, `b`
//! and `c` on ports 7001 to 7003:
//!
//! ```sh
//! cargo run --release --example sharded_kv -- a 127.0.0.1:7001 data/a 1000 \
//!     127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003
//! ```
//!
//! Type `create` into each, once. Then type `put KEY VALUE`, `get KEY` or `status` into any.
//!
//! To retire `a`, start a fourth host with the same list, and type `drain a 127.0.0.1:7004` into a
//! host that has the shards. `replace a 127.0.0.1:7004` replaces a dead or wiped host. The commands
//! `skiff hosts drain` and `skiff hosts replace` do the same from outside.
//!
//! With `HTTP_ADDRESS=127.0.0.1:9464` in its environment, a host serves `/metrics` for Prometheus,
//! and the readiness of each replica at `/readyz/SHARD`.

use std::{collections::BTreeMap, env, error::Error, time::Duration};

use axum::{
    Router,
    extract::{Path, State},
    http::StatusCode,
    routing::get,
};
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle};
use serde::{Deserialize, Serialize};
use skiff::{At, Client, Consistency, Host, MoveProgress, Queries, StateMachine, Supervisor};
use tokio::{
    io::{AsyncBufReadExt, BufReader, stdin},
    net::TcpListener,
};

type Result<T = ()> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

const COMMANDS: &str =
    "expected create, put KEY VALUE, get KEY, status, drain NAME ADDRESSES or replace NAME ADDRESS";

#[derive(Clone, Default, Serialize, Deserialize)]
struct Shard(BTreeMap<String, String>);

impl StateMachine for Shard {
    type Command = (String, String);
    type Response = ();

    fn apply(&mut self, (key, value): Self::Command, _: At) {
        self.0.insert(key, value);
    }
}

impl Queries for Shard {
    type Query = String;
    type Answer = Option<String>;

    fn query(&self, key: String) -> Option<String> {
        self.0.get(&key).cloned()
    }
}

#[derive(Clone)]
struct Store {
    host: Host,
    client: Client<Shard>,
    /// The hosts on which the shards are created.
    first_hosts: Vec<String>,
    shards: u64,
    replicas: Supervisor<Shard>,
}

impl Store {
    /// A client that finds the current hosts through this one, and has time to copy a shard.
    fn admin(&self) -> Result<Client<Shard>> {
        Ok(Client::new("skiff", [self.host.address()])?.with_timeout(Duration::from_secs(60)))
    }

    /// The hash must be the same in every process and release, which the standard library's is not.
    fn shard_of(&self, key: &str) -> Client<Shard> {
        self.client.group(xxhash_rust::xxh3::xxh3_64(key.as_bytes()) % self.shards + 1)
    }

    async fn execute(&self, line: &str) -> Result<String> {
        match line.split_whitespace().collect::<Vec<_>>()[..] {
            ["put", key, value] => {
                self.shard_of(key).command((key.to_owned(), value.to_owned())).await?
            }
            ["get", key] => {
                let value = self.shard_of(key).query(Consistency::Linearizable, key.into()).await?;
                return Ok(format!("{value:?}"));
            }
            ["create"] => {
                for shard in 1..=self.shards {
                    self.replicas.create(shard, &self.first_hosts).await?;
                }
            }
            ["drain", name, targets] => {
                self.admin()?.drain_host(name, targets.split(','), show_progress).await?;
            }
            ["replace", name, address] => {
                self.admin()?.replace_host(name, address, show_progress).await?;
            }
            ["status"] => {
                let status = self.host.status();
                let (ready, leading) = (status.count(|it| it.ready), status.count(|it| it.leading));
                return Ok(format!(
                    "{} shards, {ready} ready, {leading} led here",
                    status.groups.len()
                ));
            }
            _ => return Err(COMMANDS.into()),
        }
        Ok("ok".to_owned())
    }
}

fn show_progress(progress: &MoveProgress) {
    eprintln!("{} of {} shards have moved", progress.moved, progress.total);
}

async fn readiness(State(store): State<Store>, Path(shard): Path<u64>) -> (StatusCode, String) {
    let Some(node) = store.replicas.get(shard) else {
        return (StatusCode::SERVICE_UNAVAILABLE, format!("shard {shard} does not run here\n"));
    };
    match node.readiness(Duration::from_secs(1)).await {
        Ok(conditions) => {
            let lines: Vec<_> =
                conditions.iter().map(|it| format!("{}: {it}\n", it.code)).collect();
            (StatusCode::OK, format!("ok\n{}", lines.concat()))
        }
        Err(error) => (StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n")),
    }
}

struct Monitoring {
    listener: TcpListener,
    metrics: PrometheusHandle,
}

impl Monitoring {
    /// Call this before the host starts, which is when it registers its metrics.
    async fn from_environment() -> Result<Option<Self>> {
        let Ok(address) = env::var("HTTP_ADDRESS") else { return Ok(None) };
        let listener = TcpListener::bind(address).await?;
        // Without buckets, durations become summaries, which the alert rules cannot use.
        let recorder = PrometheusBuilder::new().set_buckets(&[0.001, 0.01, 0.1, 1.0])?;
        Ok(Some(Self { listener, metrics: recorder.install_recorder()? }))
    }

    async fn serve(self, store: Store) {
        let metrics = self.metrics.clone();
        let router = Router::new()
            .route("/metrics", get(|| async move { metrics.render() }))
            .route("/readyz/{shard}", get(readiness));
        tokio::spawn(axum::serve(self.listener, router.with_state(store)).into_future());
        // Samples would otherwise accumulate while nothing scrapes them.
        loop {
            tokio::time::sleep(Duration::from_secs(5)).await;
            self.metrics.run_upkeep();
        }
    }
}

#[tokio::main]
async fn main() -> Result {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let arguments: Vec<String> = env::args().collect();
    let [_, name, listen, dir, shards, hosts, advertise @ ..] = &arguments[..] else {
        return Err("usage: sharded_kv NAME ADDRESS DIRECTORY SHARDS HOSTS [ADVERTISE]".into());
    };
    let shards = shards.parse::<std::num::NonZeroU64>()?.get();
    let monitoring = Monitoring::from_environment().await?;
    let host = Host::builder().id(name).listen(listen).data_dir(dir).accept_replicas(true);
    let host = host.advertise(advertise.first().unwrap_or(listen)).start().await?;
    let first_hosts: Vec<_> = hosts.split(',').map(String::from).collect();
    let client = Client::new("skiff", &first_hosts)?.with_timeout(Duration::from_secs(10));
    let peers = first_hosts.clone();
    let replicas = host.supervise(move |_, builder| {
        builder.state_machine(Shard::default()).answer_queries().peers(&peers)
    })?;
    let store = Store { host, client, first_hosts, shards, replicas };
    if let Some(monitoring) = monitoring {
        tokio::spawn(monitoring.serve(store.clone()));
    }

    println!("serving at {}", store.host.address());
    let mut lines = BufReader::new(stdin()).lines();
    while let Some(line) = lines.next_line().await? {
        println!(
            "{}",
            store.execute(&line).await.unwrap_or_else(|error| format!("error: {error}"))
        );
    }
    Ok(store.host.stop().await?)
}
