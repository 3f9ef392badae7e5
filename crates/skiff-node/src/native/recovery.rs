//! Recovery of a survivor's data directory as a new cluster instance.

use std::path::Path;

use napi_derive::napi;
use serde_json::{Value, json};
use skiff::{
    Index,
    recover::{RecoverError, Recovery, finish},
};

/// The options of `Node.recover`.
#[napi(object)]
#[derive(Debug)]
pub struct RecoverOptions {
    /// Whether to describe the recovery without performing it.
    pub dry_run: bool,
    /// The positive log indices of commands to drop.
    pub skip: Vec<i64>,
    /// The node's name, if it is to change.
    pub id: Option<String>,
    /// The cluster's name, if it is to change.
    pub cluster: Option<String>,
}

pub(crate) fn recover(dir: &Path, options: RecoverOptions) -> Result<Value, RecoverError> {
    let skipped = options.skip.iter().map(|index| Index(index.unsigned_abs()));
    let mut recovery = skipped.fold(Recovery::new(dir), Recovery::skip);
    if let Some(id) = options.id {
        recovery = recovery.id(id);
    }
    if let Some(cluster) = options.cluster {
        recovery = recovery.cluster(cluster);
    }
    let (recovered, plan) = match recovery.plan() {
        plan if options.dry_run => (None, plan?),
        Ok(plan) => (Some(plan.execute()?), plan),
        Err(RecoverError::Interrupted(_)) => (Some(finish(dir)?), Recovery::new(dir).plan()?),
        Err(error) => return Err(error),
    };
    let member = |(name, address): &(_, _)| json!({ "name": name, "address": address });
    Ok(json!({
        "id": plan.id,
        "cluster": plan.cluster,
        "index": plan.last.index.0,
        "term": plan.last.term.0,
        "fencedOut": plan.other_members.iter().map(member).collect::<Value>(),
        "warnings": plan.warnings,
        "summary": plan.to_string(),
        "originals": recovered.map(|recovered| recovered.originals),
    }))
}
