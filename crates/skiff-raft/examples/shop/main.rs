//! A shop that takes each order once, and tells a warehouse about it. Every member serves HTTP.
//!
//! Without any variable, it runs one node, with its data in `shop-data`. `compose.yaml` runs three.
//!
//! ```text
//! cargo run -p skiff-raft --example shop
//! curl -H 'Idempotency-Key: 1' --json '{"product": "tea"}' 127.0.0.1:8080/orders
//! curl 127.0.0.1:8080/orders
//! ```

use std::{env, error::Error, time::Duration};

use axum::{
    Json, Router,
    body::Body,
    extract::State,
    http::{HeaderMap, Request, StatusCode},
    routing::get,
};
use hyper_util::{client::legacy::Client, rt::TokioExecutor};
use serde::{Deserialize, Serialize};
use skiff::{At, CommandError, Consistency, Emitter, Node, StateMachine};
use tokio::{net::TcpListener, time::timeout};

// The state machine

#[derive(Clone, Default, Serialize, Deserialize)]
struct Shop {
    /// The product of each order.
    orders: Vec<String>,
}

#[derive(Serialize, Deserialize)]
struct Order {
    product: String,
}

#[derive(Serialize, Deserialize)]
struct Shipment {
    order: usize,
    product: String,
}

impl StateMachine for Shop {
    type Command = Order;
    /// The number of the order.
    type Response = usize;
    const EMITS: bool = true;

    fn apply_and_emit(&mut self, order: Order, _: At, feed: &mut Emitter<Self>) -> usize {
        self.orders.push(order.product.clone());
        feed.emit(&Shipment { order: self.orders.len(), product: order.product });
        self.orders.len()
    }
}

// The routes

type Reply<T> = Result<Json<T>, (StatusCode, String)>;

fn routes(node: Node<Shop>) -> Router {
    Router::new()
        .route("/orders", get(list).post(place))
        .route("/readyz", get(ready))
        .route("/livez", get(async || "ok"))
        .with_state(node)
}

async fn place(node: State<Node<Shop>>, headers: HeaderMap, order: Json<Order>) -> Reply<usize> {
    let Some(key) = headers.get("Idempotency-Key").filter(|key| !key.is_empty()) else {
        return Err((StatusCode::BAD_REQUEST, "the header Idempotency-Key is missing".into()));
    };
    match node.command_with_key(order.0, key).await {
        Ok(number) => Ok(Json(number)),
        Err(error @ CommandError::KeyReused) => {
            Err((StatusCode::UNPROCESSABLE_ENTITY, error.to_string()))
        }
        // With its key, the client can safely repeat the request, on any member.
        Err(error) => Err(unavailable(error)),
    }
}

async fn list(node: State<Node<Shop>>) -> Reply<Vec<String>> {
    let orders = node.read(Consistency::Linearizable, |shop| shop.orders.clone());
    orders.await.map(Json).map_err(unavailable)
}

async fn ready(node: State<Node<Shop>>) -> Reply<Vec<skiff::Condition>> {
    node.readiness(Duration::from_secs(1)).await.map(Json).map_err(unavailable)
}

fn unavailable(error: impl Error) -> (StatusCode, String) {
    (StatusCode::SERVICE_UNAVAILABLE, error.to_string())
}

// The rest of the service

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    tracing_subscriber::fmt().init();
    let http = env::var("SHOP_HTTP").unwrap_or_else(|_| "127.0.0.1:8080".into());
    let warehouse = env::var("SHOP_WAREHOUSE").unwrap_or_else(|_| "http://127.0.0.1:9000".into());
    let client = Client::builder(TokioExecutor::new()).build_http();
    let ship = async |key: String, shipment: Shipment| -> Result<(), Box<dyn Error>> {
        let request = Request::post(&warehouse).header("Idempotency-Key", key);
        let request = request.body(Body::from(serde_json::to_vec(&shipment)?))?;
        let status = timeout(Duration::from_secs(5), client.request(request)).await??.status();
        if !status.is_success() {
            return Err(format!("the warehouse has answered {status}").into());
        }
        Ok(())
    };

    let listener = TcpListener::bind(http).await?;
    let node = Node::builder().state_machine(Shop::default()).env("SHOP")?.start().await?;
    let service = async {
        tokio::select! {
            served = axum::serve(listener, routes(node.clone())) => Ok(served?),
            relayed = node.relay("warehouse", ship) => Ok(relayed?),
        }
    };
    node.run(service).await
}
