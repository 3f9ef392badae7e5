//! The log of administrative requests.

use skiff_transport::{Ask, Request};

/// The `tracing` target of admin requests and of changes to the credentials.
pub(crate) const TARGET: &str = "skiff::audit";

/// The longest description, in characters. Names and addresses come from the client.
const DESCRIPTION_MAX: usize = 400;

/// Describes an admin request. `is_reading` tells whether the connection has already read a backup
/// chunk, so that a download is logged once.
pub(crate) fn describe(request: &Request, is_reading: impl FnOnce() -> bool) -> Option<String> {
    let description = match &request.ask {
        Ask::Change(change) => format!("{change:?}"),
        Ask::Transfer { to: Some(name) } => format!("Transfer to {name:?}"),
        Ask::Transfer { to: None } => "Transfer".to_owned(),
        Ask::StartReplica { group } => format!("Start a replica of group {group}"),
        Ask::SetDrained(true) => "Mark the host as drained".to_owned(),
        Ask::SetDrained(false) => "Let the drained host take replicas".to_owned(),
        Ask::DiscardReplica { group } => format!("Discard the empty replica of group {group}"),
        Ask::Snapshot => "Snapshot".to_owned(),
        Ask::Compare => "Compare".to_owned(),
        Ask::Backup { position: None, .. } => "Backup".to_owned(),
        Ask::Backup { .. } if !is_reading() => "Backup download".to_owned(),
        _ => return None,
    };
    Some(description.chars().take(DESCRIPTION_MAX).collect())
}
