//! etcd's `--force-new-cluster`, which makes a survivor the only member of its cluster.

use std::path::Path;

use skiff::{
    Tls,
    recover::{self, RecoverError, Recovery},
};

use super::value::Value;
use crate::{error::Failure, filesystem::KeepOwner, logging};

/// Recovers the store in `dir`, unless its node is the only member. The flag often stays in a
/// manifest, and must then not start a new instance at each restart.
pub(super) fn force_new_cluster(flag: &Value, dir: &Path, tls: Option<Tls>) -> Result<(), Failure> {
    let _owner = KeepOwner::of(dir);
    let mut plan = match Recovery::new(dir).plan() {
        Err(RecoverError::Interrupted(_)) => return Ok(recover::finish(dir).map(drop)?),
        // As in etcd, the flag has no effect on an empty directory.
        Err(RecoverError::NoData(_)) => return Ok(()),
        plan => plan?,
    };
    if plan.other_members.is_empty() {
        return Ok(());
    }
    let report = plan.to_string();
    if let Some(tls) = tls {
        plan = plan.tls(tls);
    }
    let refuse = |problem: String| {
        Failure::failed(format!("{}: {problem}. Nothing was changed", flag.origin()))
    };
    let recovered = plan.execute().map_err(|error| match error {
        RecoverError::LeaderAlive { address, .. } => refuse(format!(
            "the cluster has a leader, according to the member at {address}, so this would create \
             a second cluster; remove the setting, or stop the other members"
        )),
        RecoverError::MemberUnverified { address, reason, .. } => refuse(format!(
            "the member at {address} runs, but cannot be asked whether it has a leader ({reason}); \
             stop that member"
        )),
        error => error.into(),
    })?;
    report.lines().for_each(logging::status);
    logging::status(format_args!(
        "this node is now the only member, and its earlier files are kept as {}*; remove {}, and \
         add the other members again with `etcdctl member add`, on empty directories",
        dir.join(recovered.originals).display(),
        flag.name()
    ));
    Ok(())
}
