//! Reads a node's options from environment variables, by the library's rules.

use std::collections::HashMap;

use napi::bindgen_prelude::{Error, Result};
use napi_derive::napi;
use serde_json::json;
use skiff::internal::NodeVariables;

/// Returns the options as JSON, with `null` for those that are not set.
///
/// # Errors
///
/// If a variable is invalid or missing.
#[napi]
pub fn read_environment(prefix: String, variables: HashMap<String, String>) -> Result<String> {
    let found = NodeVariables::read(&prefix, &|name| variables.get(name).map(Into::into), false);
    let found = found.map_err(|error| Error::from_reason(error.to_string()))?;
    let options = json!({
        "id": found.id,
        "cluster": found.cluster,
        "listen": found.listen,
        "advertise": found.advertise,
        "dataDir": found.data_dir,
        "peers": (!found.peers.is_empty()).then_some(&found.peers),
        "tls": found.tls,
        "bootstrap": found.bootstraps().then_some(true),
        "insecure": found.insecure.then_some(true),
        "forbidBootstrap": found.no_bootstrap.then_some(true),
        "rejoin": found.rejoin.then_some(true),
        "learner": found.learner.then_some(true),
    });
    Ok(options.to_string())
}
