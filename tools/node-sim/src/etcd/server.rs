//! Serves the etcd port of a server while its node runs.

use std::{pin::pin, time::Duration};

use skiff::{Address, Builder, Node};
use skiff_etcd::{Config, Retention, Server, SnapshotFormat, Store};
use tokio::{sync::Notify, time::sleep};

use super::PORT;
use crate::{
    engine::AnyNode,
    plan::{Action, Fault, Restart},
    server::ServerProgram,
};

/// The options of `skiff serve --etcd` that the plan's settings do not always replace.
pub(crate) fn with_store(builder: Builder) -> Builder<Store> {
    builder.state_machine(Store::new()).isolated(false).offload_encoded(Store::is_slow_encoded)
}

/// Awaits `running`. For an etcd node, it serves clients meanwhile, and drains them afterwards.
pub(crate) async fn serve_during(
    program: &ServerProgram,
    node: &AnyNode,
    running: impl Future<Output = Option<Restart>>,
) -> Option<Restart> {
    let AnyNode::Etcd(node) = node else { return running.await };
    let shutdown = Notify::new();
    let mut serving = Box::pin(serve(program, node, &shutdown));
    let mut running = pin!(running);
    let how = tokio::select! {
        how = &mut running => how,
        () = &mut serving => return running.await,
    };
    // An application that drops its handles drops the server's future too, without a drain.
    if how != Some(Restart::DropHandles) {
        shutdown.notify_one();
        serving.await;
    }
    how
}

async fn serve(program: &ServerProgram, node: &Node<Store>, shutdown: &Notify) {
    let server = loop {
        match Server::bind(config(program)).await {
            Ok(server) => break server,
            // The process may be out of descriptors.
            Err(error) => note!("cannot bind the etcd port: {error}"),
        }
        tokio::select! {
            () = sleep(Duration::from_millis(500)) => {}
            () = shutdown.notified() => return,
        }
    };
    note!("serves etcd clients at {} of {:?}", server.url(), server.urls());
    let early = server.probe("/readyz", None).await;
    require!(early.is_some(), Mistakes, "`/readyz` is no probe");
    if let Err(error) = server.serve_until(node.clone(), shutdown.notified()).await {
        fail!(NoStop, "the etcd server has failed: {error}");
    }
}

fn config(program: &ServerProgram) -> Config {
    let options = &program.world.plan.etcd;
    let millis = Duration::from_millis;
    let address = Address::listen(&format!("0.0.0.0:{PORT}")).expect("the address is valid");
    let mut config = Config::new(address);
    config.insecure = true;
    config.quota = options.quota.unwrap_or(config.quota);
    let age = options.keep_ms.map(millis).map(Retention::Age);
    config.retention = options.keep_revisions.map(Retention::Revisions).or(age);
    config.progress_interval =
        options.progress_interval_ms.map_or(config.progress_interval, millis);
    config.max_request_bytes = options.max_request_bytes.unwrap_or(config.max_request_bytes);
    config.max_txn_ops = options.max_txn_ops.unwrap_or(config.max_txn_ops);
    config.token_ttl = options.token_ttl_ms.map_or(config.token_ttl, millis);
    config.threads = options.threads.unwrap_or(config.threads);
    config.limits.calls = options.max_calls.unwrap_or(config.limits.calls);
    if let Some(bytes) = options.buffer_bytes {
        config.limits.request_bytes = bytes;
        config.limits.stream_bytes = bytes;
        config.limits.unread_bytes = bytes;
    }
    if options.saves_etcd_format {
        config.snapshot_format = SnapshotFormat::Etcd;
    }
    if options.advertises {
        config.advertise = vec![format!("{}:{PORT}", program.server.name)];
    }
    // A static semaphore guards the rendering, and the simulated processes share it. Only one
    // server uses it, and only if no crash can leave it taken.
    let is_crash = |action: &Action| {
        use Fault::{CrashAtDisk, Kill, PowerCut};
        matches!(action, Action::Fault(_, Kill { .. } | PowerCut { .. } | CrashAtDisk { .. }))
    };
    let has_crashes = program.world.plan.steps.iter().any(|step| is_crash(&step.action));
    if program.server.index == 0 && !has_crashes {
        config.metrics = Some(|| "simulated 1\n".to_owned());
    }
    config
}
