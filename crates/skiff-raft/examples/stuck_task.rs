//! Shows how the doctor, the readiness probe and the metrics report a leader task that blocks its
//! thread. Run this in three terminals, as `a`, `b` and `c`, each with its own ports:
//!
//! ```sh
//! cargo run --example stuck_task -- a 127.0.0.1:7001 127.0.0.1:9461 \
//!     127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003
//! ```
//!
//! If `a` leads, create the file `a.block`, and run `skiff transfer`. Five seconds later, `a` has
//! the condition `leader-task-stuck`. Delete the file to end it.

use std::{env, error::Error, path::Path, thread, time::Duration};

use axum::{Router, extract::State, http::StatusCode, routing::get};
use metrics_exporter_prometheus::PrometheusBuilder;
use skiff::Node;
use tokio::{net::TcpListener, time::sleep};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

async fn task(block: &Path) {
    loop {
        if block.exists() {
            println!("blocked");
        }
        // This is the mistake: without an `.await`, the node cannot drop the run.
        while block.exists() {
            thread::sleep(POLL_INTERVAL);
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn readiness(State(node): State<Node>) -> (StatusCode, String) {
    match node.readiness(Duration::from_secs(1)).await {
        Ok(conditions) => {
            let lines: Vec<_> =
                conditions.iter().map(|it| format!("{}: {it}\n", it.code)).collect();
            (StatusCode::OK, format!("ok\n{}", lines.concat()))
        }
        Err(error) => (StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n")),
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let arguments: Vec<String> = env::args().collect();
    let [_, name, listen, http, peers] = &arguments[..] else {
        return Err("usage: stuck_task NAME ADDRESS HTTP_ADDRESS PEERS".into());
    };
    let metrics = PrometheusBuilder::new().install_recorder()?;
    let node = Node::builder()
        .id(name)
        .listen(listen)
        .in_memory()
        .peers(peers.split(','))
        .min_election_timeout(Duration::from_millis(600))
        .max_election_timeout(Duration::from_millis(900))
        .start()
        .await?;
    let router = Router::new()
        .route("/metrics", get(|| async move { metrics.render() }))
        .route("/readyz", get(readiness))
        .with_state(node.clone());
    tokio::spawn(axum::serve(TcpListener::bind(http).await?, router).into_future());

    let block = format!("{name}.block");
    Ok(node.while_leader(|_| task(Path::new(&block))).await?)
}
