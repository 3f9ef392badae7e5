//! `skiff doctor` on slow and full disks.

#[path = "../common/findings.rs"]
mod findings;

use std::cell::Cell;

use crate::{
    history::History, mounted::Mounted, nodes::Nodes, requirements::can_trace, traced::Attached,
};

#[test]
fn a_slow_disk_is_named_until_it_recovers() {
    if !can_trace() {
        return;
    }
    let history = History::new();
    let mut nodes = Nodes::bootstrapped(3);
    let slow = (nodes.leader() + 1) % 3;
    let pid = nodes.server(slow).pid();
    let Some(attached) = Attached::to(pid, "fdatasync:delay_exit=400000") else { return };
    let flags = ["--nodes", nodes.address(0)];
    let count = Cell::new(0);
    // Only writes show the speed of a disk.
    let write = || drop(nodes.put(&history, &count.replace(count.get() + 1).to_string()));
    let found = findings::until(&flags, |found| {
        write();
        matches!(found, [one] if one.code == "disk-slow" && one.node == Some(format!("n{slow}")))
    });
    assert_eq!(found[0].severity, "warning");
    assert!(attached.leave().contains("(DELAYED)"));
    findings::until(&flags, |found| {
        write();
        found.is_empty()
    });
}

#[test]
fn a_full_disk_is_named_until_there_is_space() {
    for (count, severity, effect) in
        [(1, "critical", "refuses writes"), (3, "warning", "tolerates no further failure")]
    {
        let directory = tempfile::tempdir().unwrap();
        let Some(disk) = Mounted::tmpfs(&directory.path().join("disk"), 80 << 20) else { return };
        let mut nodes = Nodes::new(count);
        nodes.keep_in(0, disk.path().join("data"));
        (0..count).for_each(|node| nodes.start(node));
        let flags = ["--nodes", nodes.address(count - 1)];
        findings::healthy(&flags);
        let ballast = disk.fill_but(0);
        // The log's preallocated space lasts for a while.
        assert_eq!(findings::only(&flags, "disk-full").severity, "warning");
        let history = History::of_values(900_000);
        let key = Cell::new(0);
        let write = || nodes.put(&history, &key.replace(key.get() + 1).to_string());
        let is_full = |one: &findings::Finding| {
            one.code == "disk-full" && one.severity == severity && one.problem.contains(effect)
        };
        let found = findings::induced(&flags, |found| {
            let is_expected = matches!(found, [one] if is_full(one));
            if !is_expected {
                let _refused = (0..10).try_for_each(|_| write());
            }
            is_expected
        });
        assert_eq!(found[0].node.as_deref(), Some("n0"));
        ballast.remove();
        findings::healthy(&flags);
    }
}
