//! etcd's HTTP probes: `/version`, `/health`, `/livez` and `/readyz`.
//!
//! The paths and the formats are etcd's, so that existing health checks keep working. A
//! *linearizable* probe needs a quorum, and fails if a condition makes the node unready. A
//! *serializable* one reads only this node's store and passes while the node starts, so it suits a
//! liveness check, whose failure restarts the process. The two paths that end in
//! `serializable_read` are neither. They only have the names of etcd's checks, and test the node's
//! state without a read.
//!
//! An *alarm* is etcd's cluster-wide flag for a full store (`NOSPACE`) or for corrupt data
//! (`CORRUPT`, which only a client raises here). A *condition* is a problem that the Skiff node
//! reports about itself. A probe's result is either the conditions that did not fail it, or the
//! reason for its failure.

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

/// Responds if the path is that of a probe. Only `/health` reads the query.
///
/// There is no service while a node loads its data, or after the server has finished serving a
/// node. This function cannot tell the two apart, and answers both as for a loading node. `/livez`
/// and the serializable probes therefore fail for a stopped node only until `serve` returns.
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
        // Clients choose features by the version, so it is that of the etcd 3.5 release whose API
        // is implemented. etcd reports a cluster's version with a patch level of zero.
        "/version" => {
            Probe::json(true, format!(r#"{{"etcdserver":"{VERSION}","etcdcluster":"3.5.0"}}"#))
        }
        "/health" => {
            // Any alarm fails this probe, unless the query names it, as in `exclude=NOSPACE`.
            let is_excluded = |alarm: AlarmType| has("exclude", alarm.as_str_name());
            let health = probe(service, has("serializable", "true"), is_excluded).await;
            let is_ok = health.is_ok();
            let reason = health.as_ref().err().cloned();
            // As in etcd, `health` is a string and not a boolean. `conditions` is Skiff's addition.
            let mut body =
                json!({ "health": is_ok.to_string(), "reason": reason.unwrap_or_default() });
            if let Some(conditions) = health.ok().filter(|all| !all.is_empty()) {
                body["conditions"] = json!(conditions);
            }
            Probe::json(is_ok, body.to_string())
        }
        // A node that is still loading its data is alive: a restart would only begin that again.
        "/livez" | "/livez/serializable_read" => Probe::text(match service {
            Some(service) if service.is_stopped() => Err("the node has stopped".to_owned()),
            _ => Ok(Vec::new()),
        }),
        // A linearizable probe that ignores `NOSPACE`: a full store still serves reads, and needs a
        // client to compact it. `readiness` is just that call of `probe`, under a name that the
        // gRPC health check shares.
        "/readyz" => Probe::text(match service {
            Some(service) => service.readiness().await,
            None => not_serving(),
        }),
        // The single checks that etcd offers below `/readyz`. This one is a linearizable probe that
        // ignores all alarms.
        "/readyz/linearizable_read" => Probe::text(probe(service, false, |_| true).await),
        // The node has caught up once, and is neither removed nor stopping.
        "/readyz/serializable_read" => Probe::text(match service {
            Some(service) if service.is_serving() => Ok(Vec::new()),
            _ => not_serving(),
        }),
        // A serializable probe that ignores every alarm except `CORRUPT`. It fails on a node that
        // is removed or stopping. Like `/health?serializable=true`, and unlike the other checks of
        // `/readyz`, it passes while the node starts, and on a node whose cluster was replaced by a
        // recovery or restore.
        "/readyz/data_corruption" => {
            Probe::text(probe(service, true, |alarm| alarm != AlarmType::Corrupt).await)
        }
        _ => return None,
    })
}

/// Probes the node with a read. `ignores` returns whether an alarm may be raised without failing
/// the probe. A node that is still loading passes the serializable form, so that a liveness check
/// does not restart it.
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
