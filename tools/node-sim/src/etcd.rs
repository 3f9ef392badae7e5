//! The etcd workload: gRPC and JSON clients of `skiff-etcd`, and the checks of their responses.
//!
//! Each server serves the etcd port for as long as its node runs. Each step is one short scenario
//! of a client, such as the life of a lease. A scenario checks what it can at once, and adds the
//! rest to the [`Record`].
//!
//! The *auditor* is a watch of all keys from the first revision, which resumes on another server
//! after each failure. It gives the record the history of the store. At the end, the `model`
//! repeats every key-value request on that history, and must get the same response. For example,
//! if a transaction has returned revision 9, the model runs it on revision 8, and its writes must
//! be exactly the events of revision 9.
//!
//! | Keys | Used by |
//! |---|---|
//! | `k0` to `k3` | `registers`, for the linearizability checker |
//! | `d/`, `bulk/` | `kv` |
//! | `lease/` | `leases` |
//! | `lock`, `election` | `locks` |
//! | `user/` | `auth` |
//! | `json/` | `http` |

mod auth;
mod connection;
mod delayed;
mod ending;
mod http;
mod kv;
mod leases;
mod locks;
mod maintenance;
pub(crate) mod members;
mod mistakes;
mod model;
mod plan;
mod record;
mod registers;
mod requests;
mod server;
mod watches;

use std::sync::Arc;

use fastrand::Rng;

use self::connection::Connection;
pub(crate) use self::{
    connection::Channels,
    delayed::read_on_delayed_follower,
    ending::{check, serve_clients},
    plan::{Call, Options, adapt},
    record::Record,
    server::{serve_during, with_store},
};
use crate::{client::ClientProgram, plan::Engine, world::World};

const PORT: u16 = 2_379;

/// Runs one scenario on a client machine.
pub(crate) async fn call(program: Arc<ClientProgram>, rng: Rng, call: Call) {
    let etcd = &mut Connection::new(program, rng);
    etcd.draw_metadata();
    // Faults make any request fail. The scenarios check their results, and end at such an error.
    let result = match call {
        Call::Register => registers::any(etcd).await,
        Call::Contend => registers::contend(etcd).await,
        Call::Write => kv::write(etcd).await,
        Call::Range => kv::range(etcd).await,
        Call::RangeStream => kv::range_stream(etcd).await,
        Call::Txn => kv::transact(etcd).await,
        Call::Compact => kv::compact(etcd).await,
        Call::Bulk => kv::bulk(etcd).await,
        Call::Watch => watches::watch(etcd).await,
        Call::Lease => leases::live(etcd).await,
        Call::Lock => locks::lock(etcd).await,
        Call::Elect => locks::elect(etcd).await,
        Call::Observe => locks::observe(etcd).await,
        Call::Maintain => maintenance::any(etcd).await,
        Call::Alarm => maintenance::alarm(etcd).await,
        Call::Http => http::any(etcd).await,
        Call::Mistake => mistakes::any(etcd).await,
        Call::EnableAuth => auth::enable(etcd).await,
        Call::DisableAuth => auth::disable(etcd).await,
        Call::User => auth::user(etcd).await,
    };
    match result {
        Ok(()) => note!("etcd {call:?} is complete"),
        Err(status) => note!("etcd {call:?} has ended: {:?}, {}", status.code(), status.message()),
    }
}

/// Runs the auditor on the console, which no partition separates from the servers.
pub(crate) async fn audit(world: &'static World) {
    if world.plan.engine != Engine::Etcd {
        return;
    }
    let audit = |program| watches::audit(Connection::new(program, Rng::with_seed(world.plan.seed)));
    // The console's program may not have started yet.
    while world.console.program.run(audit).await.is_none() {
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    }
}
