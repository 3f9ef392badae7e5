//! `/version`, `/health`, `/livez` and `/readyz`.

use http_body_util::{BodyExt, Full};
use hyper::{StatusCode, Uri};
use serde_json::json;

use super::{Response, gateway::json_response};
use crate::service::{Service, VERSION};

/// Responds if the path is that of a probe.
pub(super) async fn handle(service: &Service, uri: &Uri) -> Option<Response> {
    let has = |name: &str, value: &str| {
        let mut pairs = uri.query().unwrap_or_default().split('&');
        pairs.any(|pair| pair.split_once('=') == Some((name, value)))
    };
    Some(match uri.path() {
        "/version" => {
            let body = format!(r#"{{"etcdserver":"{VERSION}","etcdcluster":"3.5.0"}}"#);
            json_response(StatusCode::OK, body)
        }
        "/health" => {
            let health =
                service.probe(has("serializable", "true"), |alarm| has("exclude", alarm)).await;
            let status = status(&health);
            let (health, reason) = (health.is_ok().to_string(), health.err().unwrap_or_default());
            json_response(status, json!({ "health": health, "reason": reason }).to_string())
        }
        "/livez" if service.is_stopped() => text(Err("the node has stopped".to_owned())),
        "/livez" => text(Ok(())),
        // A full store still serves reads, and needs a client to compact it.
        "/readyz" => text(service.probe(false, |alarm| alarm == "NOSPACE").await),
        _ => return None,
    })
}

const fn status(health: &Result<(), String>) -> StatusCode {
    if health.is_ok() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }
}

fn text(health: Result<(), String>) -> Response {
    let status = status(&health);
    let body = format!("{}\n", health.err().as_deref().unwrap_or("ok"));
    let mut response = Response::new(Full::from(body).boxed_unsync());
    *response.status_mut() = status;
    response
}
