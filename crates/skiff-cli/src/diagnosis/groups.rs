//! The remedies for a group. Its replicas run in the user's program, not in `skiff serve`.

use super::Finding;

/// The builder's methods for the flags that remedies name.
const METHODS: [(&str, &str); 3] = [
    ("--wait", "`forbid_bootstrap()`"),
    ("--rejoin", "`rejoin()`"),
    ("--snapshot-rate", "`snapshot_rate`"),
];

/// Rewrites a finding for a group. `flags` are the connection flags, with `--group`.
pub(crate) fn for_group(finding: &mut Finding, group: u64, flags: &str) {
    let Finding { remedy, command, .. } = finding;
    if remedy.contains("new director") {
        *remedy =
            "on each host of the wrong instance, save the group with `Inspection::extract`, since \
             it may hold the only copy of some writes. Then `force_delete` it, start it with \
             --wait, and run"
                .to_owned();
        *command = format!("skiff member add ADDRESS {flags}");
    }
    for (flag, method) in METHODS {
        *remedy = remedy.replace(flag, method);
    }
    match command.strip_prefix("skiff ").and_then(|rest| rest.split(' ').next()) {
        Some("serve" | "delete") => {
            *remedy += ". Then check the hosts";
            *command = format!("skiff hosts {flags}");
        }
        Some("backup" | "doctor" | "member" | "recover") if !command.contains(flags) => {
            *command += &format!(" --group {group}");
        }
        _ => {}
    }
}
