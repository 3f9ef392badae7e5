//! Shows what a slow membership change is waiting for.

use std::{convert::Infallible, time::Duration};

use indicatif::HumanBytes;
use skiff::{Client, Status};
use skiff_kv::Kv;

use crate::{
    connect::{Nodes, connection_error},
    diagnosis::survey,
    output::{self, escaped},
};

/// Most changes complete within this time, and so print no progress.
const INTERVAL: Duration = Duration::from_secs(3);

/// Prints a line on stderr whenever the leader's view of the change differs from the last one.
pub(super) async fn show(client: Client<Kv>, nodes: &Nodes) -> Infallible {
    let mut shown = String::new();
    loop {
        tokio::time::sleep(INTERVAL).await;
        let survey = survey(&client, &nodes.nodes).await;
        let line = survey.leader().map_or_else(|| "no leader responds".to_owned(), describe);
        if line != shown {
            output::note(format_args!("waiting: {}", escaped(&line)));
            shown = line;
        }
    }
}

fn describe(leader: &Status) -> String {
    let mut reasons = leader.change_waits(|bytes| HumanBytes(bytes).to_string());
    // An invited node that does not respond is no member yet.
    for error in leader.connection_errors.iter().filter(|error| !error.incoming) {
        reasons.push(connection_error(&leader.id, error));
    }
    if reasons.is_empty() {
        return "the leader needs a response from the node concerned, or from a majority"
            .to_owned();
    }
    reasons.join("; ")
}
