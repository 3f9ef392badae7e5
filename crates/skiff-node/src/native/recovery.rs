//! Recovery of a survivor's data directory as a new cluster instance.

use std::path::Path;

use napi_derive::napi;
use serde_json::{Value, json};
use skiff::{
    Index, Tls,
    recover::{RecoverError, Recovery, finish},
};

/// The options of `Node.recover`.
#[napi(object)]
#[derive(Debug)]
pub struct RecoverOptions {
    /// Whether to describe the recovery without performing it.
    pub dry_run: bool,
    /// Whether to recover without asking the other members for a leader.
    pub force: bool,
    /// The positive log indices of commands to drop.
    pub skip: Vec<i64>,
    /// The node's name, if it is to change.
    pub id: Option<String>,
    /// The cluster's name, if it is to change.
    pub cluster: Option<String>,
}

pub(crate) fn recover(
    dir: &Path,
    options: RecoverOptions,
    tls: Option<Tls>,
) -> Result<Value, RecoverError> {
    let skipped = options.skip.iter().map(|index| Index(index.unsigned_abs()));
    let mut recovery = skipped.fold(Recovery::new(dir), Recovery::skip);
    if let Some(id) = options.id {
        recovery = recovery.id(id);
    }
    if let Some(cluster) = options.cluster {
        recovery = recovery.cluster(cluster);
    }
    let (recovered, plan) = match recovery.plan() {
        Err(RecoverError::Interrupted(_)) if !options.dry_run => {
            (Some(finish(dir)?), Recovery::new(dir).plan()?)
        }
        plan => {
            let mut plan = plan?;
            if let Some(tls) = tls {
                plan = plan.tls(tls);
            }
            if options.force {
                plan = plan.force();
            }
            (if options.dry_run { None } else { Some(plan.execute()?) }, plan)
        }
    };
    let mut warnings = plan.warnings.clone();
    if options.dry_run {
        warnings.extend(plan.check_members().unwrap_or_else(|refusal| vec![explain(&refusal)]));
    }
    let member = |(name, address): &(_, _)| json!({ "name": name, "address": address });
    Ok(json!({
        "id": plan.id,
        "cluster": plan.cluster,
        "index": plan.last.index.0,
        "term": plan.last.term.0,
        "fencedOut": plan.other_members.iter().map(member).collect::<Value>(),
        "warnings": warnings,
        "summary": plan.to_string(),
        "originals": recovered.map(|recovered| recovered.originals),
    }))
}

/// Adds the options that the error's remedy needs.
pub(crate) fn explain(error: &RecoverError) -> String {
    match error {
        RecoverError::LeaderAlive { .. } | RecoverError::CheckFailed(_) => {
            format!("{error} with the option force: true")
        }
        RecoverError::MemberUnverified { .. } => {
            format!("{error}: use the option tls, or force: true")
        }
        _ => error.to_string(),
    }
}
