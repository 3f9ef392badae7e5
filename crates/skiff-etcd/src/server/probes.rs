//! `/version`, `/health`, `/livez` and `/readyz`.

use http_body_util::{BodyExt, Full};
use hyper::{
    StatusCode,
    header::{CONTENT_TYPE, HeaderValue},
};
use serde_json::json;
use skiff::Condition;

use super::Response;
use crate::{
    proto::AlarmType,
    service::{Service, VERSION},
};

/// The response to a [probe](crate::Server::probe).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Probe {
    /// Whether the HTTP status is 200, and not 503.
    pub is_ok: bool,
    /// The media type of the body.
    pub content_type: &'static str,
    /// The result, with the reason and the node's conditions.
    pub body: String,
}

/// Responds if the path is that of a probe. There is no service while a node loads its data.
pub(super) async fn handle(
    service: Option<&Service>,
    path: &str,
    query: Option<&str>,
) -> Option<Probe> {
    let has = |name: &str, value: &str| {
        let mut pairs = query.unwrap_or_default().split('&');
        pairs.any(|pair| pair.split_once('=') == Some((name, value)))
    };
    Some(match path {
        "/version" => {
            Probe::json(true, format!(r#"{{"etcdserver":"{VERSION}","etcdcluster":"3.5.0"}}"#))
        }
        "/health" => {
            let is_excluded = |alarm: AlarmType| has("exclude", alarm.as_str_name());
            let health = probe(service, has("serializable", "true"), is_excluded).await;
            let is_ok = health.is_ok();
            let reason = health.as_ref().err().cloned();
            let mut body =
                json!({ "health": is_ok.to_string(), "reason": reason.unwrap_or_default() });
            if let Some(conditions) = health.ok().filter(|all| !all.is_empty()) {
                body["conditions"] = json!(conditions);
            }
            Probe::json(is_ok, body.to_string())
        }
        "/livez" | "/livez/serializable_read" => Probe::text(match service {
            Some(service) if service.is_stopped() => Err("the node has stopped".to_owned()),
            _ => Ok(Vec::new()),
        }),
        "/readyz" => Probe::text(match service {
            Some(service) => service.readiness().await,
            None => not_serving(),
        }),
        "/readyz/linearizable_read" => Probe::text(probe(service, false, |_| true).await),
        "/readyz/serializable_read" => Probe::text(match service {
            Some(service) if service.is_serving() => Ok(Vec::new()),
            _ => not_serving(),
        }),
        "/readyz/data_corruption" => {
            Probe::text(probe(service, true, |alarm| alarm != AlarmType::Corrupt).await)
        }
        _ => return None,
    })
}

async fn probe(
    service: Option<&Service>,
    is_serializable: bool,
    ignores: impl Fn(AlarmType) -> bool,
) -> Result<Vec<Condition>, String> {
    match service {
        Some(service) => service.probe(is_serializable, ignores).await,
        None if is_serializable => Ok(Vec::new()),
        None => not_serving(),
    }
}

fn not_serving() -> Result<Vec<Condition>, String> {
    Err("the node is starting, stopping or removed".to_owned())
}

impl Probe {
    const fn json(is_ok: bool, body: String) -> Self {
        Self { is_ok, content_type: "application/json", body }
    }

    fn text(health: Result<Vec<Condition>, String>) -> Self {
        let is_ok = health.is_ok();
        let lines = |all: Vec<Condition>| {
            all.iter().fold("ok".to_owned(), |text, one| format!("{text}\n{}: {one}", one.code))
        };
        let body = health.map_or_else(|reason| reason, lines) + "\n";
        Self { is_ok, content_type: "text/plain; charset=utf-8", body }
    }

    pub(super) fn into_response(self) -> Response {
        let mut response = Response::new(Full::from(self.body).boxed_unsync());
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(self.content_type));
        if !self.is_ok {
            *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
        }
        response
    }
}
