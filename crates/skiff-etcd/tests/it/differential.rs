//! Sends the same random requests to etcd 3.5 and to Skiff, and compares the responses and the
//! watch events. [`exemptions`] lists all that is not compared.
//!
//! | Variable | Meaning | Default |
//! |---|---|---|
//! | `ETCD_BIN` | the etcd binary, with `etcdutl` beside it | `etcd` on `PATH`; without it, skip, or fail if `CI` is set |
//! | `SKIFF_BIN` | a `skiff` binary to run as one node | three nodes in this process |
//! | `DIFFERENTIAL_SEED` | the seed | 1 |
//! | `DIFFERENTIAL_REQUESTS` | the least number of requests | 2,000 |
//!
//! The requests depend only on the seed, so a longer run starts with those of a shorter one.

mod api;
mod auth;
mod coverage;
mod exemptions;
mod generate;
mod migration;
mod run;
mod servers;
mod watch;

use std::{
    env,
    fmt::Debug,
    time::{Duration, Instant},
};

use self::{run::Run, servers::Servers};

const DEFAULT_SEED: u64 = 1;
const DEFAULT_REQUESTS: u64 = 2000;
/// The longest wait for anything that must happen.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The error describes a difference, or a server that does not respond.
type Checked<T = ()> = Result<T, String>;

#[tokio::test]
async fn skiff_responds_as_etcd_does() {
    let Some(binary) = servers::find_etcd() else {
        return skiff_test_support::skip("etcd is not on PATH, and ETCD_BIN is not set");
    };
    let seed = setting("DIFFERENTIAL_SEED", DEFAULT_SEED);
    let requests = setting("DIFFERENTIAL_REQUESTS", DEFAULT_REQUESTS);
    let servers = Servers::start(&binary).await;
    let mut run = Run::new(&servers, seed).await;
    let began = Instant::now();
    for phase in 0.. {
        if let Err(difference) = run.phase(phase).await {
            panic!("DIFFERENTIAL_SEED={seed}, request {}: {difference}", run.requests);
        }
        if run.requests >= requests {
            break;
        } else if phase % 20 == 19 {
            println!("{} requests in {:.0?}", run.requests, began.elapsed());
        }
    }
    println!("{}seed {seed}: {} requests in {:.1?}", run.coverage, run.requests, began.elapsed());
    if requests >= DEFAULT_REQUESTS {
        run.coverage.assert_complete(seed, run.requests);
    }
    migration::check(&binary, &servers.etcd).await.unwrap_or_else(|found| panic!("{found}"));
}

#[tokio::test]
async fn skiff_permits_what_etcd_permits() {
    let Some(binary) = servers::find_etcd() else {
        return skiff_test_support::skip("etcd is not on PATH, and ETCD_BIN is not set");
    };
    let servers = Servers::start(&binary).await;
    let seed = setting("DIFFERENTIAL_SEED", DEFAULT_SEED);
    let requests = setting("DIFFERENTIAL_REQUESTS", DEFAULT_REQUESTS).max(DEFAULT_REQUESTS);
    let fail = |difference| panic!("DIFFERENTIAL_SEED={seed}: {difference}");
    auth::run(&servers, seed, requests).await.unwrap_or_else(fail);
    migration::check(&binary, &servers.etcd).await.unwrap_or_else(fail);
}

fn setting(name: &str, default: u64) -> u64 {
    let parse = |text: String| text.parse().unwrap_or_else(|_| panic!("{name} is not a number"));
    env::var(name).map_or(default, parse)
}

fn compare<T: Debug + PartialEq>(request: &impl Debug, etcd: &T, skiff: &T) -> Checked {
    if etcd == skiff {
        return Ok(());
    }
    let request = show(request);
    let etcd = show(etcd);
    let skiff = show(skiff);
    Err(format!("the responses differ\nrequest: {request}\n\netcd:    {etcd}\n\nskiff:   {skiff}"))
}

/// Formats a message, without the end of a very long one.
fn show(message: &impl Debug) -> String {
    format!("{message:?}").chars().take(100_000).collect()
}
