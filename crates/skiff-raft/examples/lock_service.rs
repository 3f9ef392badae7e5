//! A lock service with expiry and fencing tokens. Any node serves any request. After a 503 or a
//! lost response, repeat the request on any node. Start each of three nodes like this first one:
//!
//! ```text
//! cargo run -p skiff-raft --example lock_service -- \
//!     127.0.0.1:8001 data-1 127.0.0.1:7001 127.0.0.1:7002 127.0.0.1:7003
//! curl 127.0.0.1:8001/locks/printer --json '{"acquire": {"owner": "ann", "ttl_ms": 60000}}'
//! curl 127.0.0.1:8002/locks/printer --json '{"renew": {"token": 3, "ttl_ms": 60000}}'
//! curl 127.0.0.1:8003/locks/printer --json '{"release": {"token": 3}}'
//! curl 127.0.0.1:8001/locks/printer
//! curl 127.0.0.1:8001/feed/0
//! ```

use std::{collections::BTreeMap, error::Error, time::Duration};

use axum::extract::{Json, Path, State};
use axum::{Router, body::Body, http::StatusCode, routing::get};
use futures_util::TryStreamExt;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use skiff::{At, Consistency, Cursor, FeedItem, Index, Leadership, LogTime, Node, StateMachine};

#[derive(Clone, Default, Serialize, Deserialize)]
struct Locks(BTreeMap<String, Lock>);

#[derive(Clone, Serialize, Deserialize)]
struct Lock {
    /// Unique to one client, so that a repeated `Acquire` finds its own lock.
    owner: String,
    /// Rises with each grant. A guarded resource rejects tokens below the highest it has seen.
    token: u64,
    /// Log time is the same on every node.
    expires: LogTime,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Action {
    Acquire { owner: String, ttl_ms: u64 },
    Renew { token: u64, ttl_ms: u64 },
    Release { token: u64 },
    Expire,
}

impl StateMachine for Locks {
    type Command = (String, Action);
    /// Whether the action succeeded, and the lock's holder afterwards.
    type Response = (bool, Option<Lock>);

    fn apply(&mut self, (name, action): Self::Command, at: At) -> Self::Response {
        // With many locks, keep an index by deadline instead of scanning them here and in `timer`.
        self.0.retain(|_, lock| lock.expires > at.time);
        let after = |ttl_ms| at.time + Duration::from_millis(ttl_ms);
        match (action, self.0.get_mut(&name)) {
            (Action::Acquire { owner, ttl_ms }, None) => {
                let lock = Lock { owner, token: at.fencing_token(), expires: after(ttl_ms) };
                self.0.insert(name.clone(), lock);
            }
            (Action::Acquire { owner, ttl_ms }, Some(lock)) if lock.owner == owner => {
                lock.expires = lock.expires.max(after(ttl_ms));
            }
            (Action::Renew { token, ttl_ms }, Some(lock)) if lock.token == token => {
                lock.expires = lock.expires.max(after(ttl_ms));
            }
            (Action::Release { token }, Some(lock)) if lock.token == token => {
                self.0.remove(&name);
            }
            (Action::Release { .. } | Action::Expire, _) => {}
            (_, holder) => return (false, holder.cloned()),
        }
        (true, self.0.get(&name).cloned())
    }

    fn timer(&self) -> Option<(LogTime, Self::Command)> {
        let (name, lock) = self.0.iter().min_by_key(|(_, lock)| lock.expires)?;
        Some((lock.expires, (name.clone(), Action::Expire)))
    }
}

type App = State<Node<Locks>>;
type Failure = (StatusCode, String);
type Reply = Result<(StatusCode, Json<Value>), Failure>;

async fn change(node: App, Path(name): Path<String>, Json(action): Json<Action>) -> Reply {
    let invalid = |reason: &str| Err((StatusCode::BAD_REQUEST, reason.to_owned()));
    match &action {
        Action::Acquire { ttl_ms, .. } | Action::Renew { ttl_ms, .. }
            if !(1..=86_400_000).contains(ttl_ms) =>
        {
            return invalid("ttl_ms must be from 1 to 86400000 (one day)");
        }
        Action::Acquire { owner, .. } if !(1..=256).contains(&owner.len()) => {
            return invalid("the owner must have 1 to 256 bytes");
        }
        _ if name.len() > 256 => return invalid("the name must have at most 256 bytes"),
        _ => {}
    }
    let ((is_done, holder), index) = node.command_indexed((name, action)).await.map_err(retry)?;
    let status = if is_done { StatusCode::OK } else { StatusCode::CONFLICT };
    Ok((status, Json(json!({ "index": index, "holder": holder }))))
}

async fn inspect(node: App, Path(name): Path<String>) -> Reply {
    let read = |locks: &Locks| json!({ "index": node.applied(), "holder": locks.0.get(&name) });
    Ok((StatusCode::OK, Json(node.read(Consistency::Lease, read).await.map_err(retry)?)))
}

/// Streams one JSON line per command. To resume, ask any node for the index after the last line's.
async fn feed(node: App, Path(from): Path<Index>) -> Result<Body, Failure> {
    // A cursor names the last entry that the consumer has already passed.
    let cursor = Cursor::new(node.instance().unwrap_or_default(), Index(from.0.saturating_sub(1)));
    let feed = node.feed_from(cursor).await.map_err(|e| (StatusCode::GONE, e.to_string()))?;
    // At a gap the stream fails, and the attempt to resume gets a 410.
    Ok(Body::from_stream(feed.into_stream().try_filter_map(async |(item, _)| {
        let FeedItem::Command { command, at, .. } = item else { return Ok(None) };
        let line = json!({ "index": at.index, "time": at.time, "command": command });
        Ok(Some(format!("{line}\n")))
    })))
}

fn retry(error: impl Error) -> Failure {
    (StatusCode::SERVICE_UNAVAILABLE, format!("{error}; it is safe to repeat the request"))
}

/// Runs on the leader only. Two runs can overlap briefly, so each report carries the token.
async fn report(node: &Node<Locks>, Leadership { token, .. }: Leadership) {
    loop {
        if let Ok(held) = node.read(Consistency::Local, |locks| locks.0.len()).await {
            println!("leader token {token}: {held} held");
        }
        tokio::time::sleep(Duration::from_secs(10)).await;
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let args: Vec<String> = std::env::args().collect();
    let [_, http, dir, address, ..] = &args[..] else {
        return Err("usage: lock_service HTTP_ADDRESS DIR RAFT_ADDRESS [PEER]...".into());
    };
    let listener = tokio::net::TcpListener::bind(http).await?;
    let builder = Node::builder().state_machine(Locks::default()).data_dir(dir).id(address);
    let builder = builder.listen(address).peers(&args[3..]).forward_commands(true);
    // Clocks may drift by 10%. A feed can resume up to 1,000 entries before the newest snapshot.
    let node = builder.lease_reads(0.1).log_keep(1_000, 1 << 20).start().await?;
    let app = Router::new().route("/locks/{name}", get(inspect).post(change));
    let app = app.route("/feed/{from}", get(feed)).with_state(node.clone());
    tokio::select! {
        served = axum::serve(listener, app) => served?,
        stopped = node.while_leader(|leadership| report(&node, leadership)) => stopped?,
        _ = tokio::signal::ctrl_c() => node.stop().await?,
    }
    Ok(())
}
