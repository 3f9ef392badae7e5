//! `skiff serve --engine redb --snapshots-on-demand`.

use std::{fs, thread, time::SystemTime};

use super::{FILE, ask, holds, put};
use crate::common::{Cluster, Server, eventually, free_address, output_text, path, skiff};

const OPTIONS: [&str; 4] =
    ["--engine=redb", "--snapshots-on-demand", "--snapshot-after=5", "--log-keep=1"];

fn until_stub(nodes: &Cluster, node: usize) {
    eventually("a stub", || {
        let all = output_text(&skiff(&["snapshot", "inspect", "--json", path(&nodes.dir(node))]));
        all.lines().last().is_some_and(|newest| newest.contains(r#""stub":true"#))
    });
}

#[test]
fn the_flag_needs_the_on_disk_engine() {
    let refused = skiff(&["serve", "--dev", "--snapshots-on-demand"]);
    assert_eq!(refused.status.code(), Some(2));
    assert!(output_text(&refused).contains("--engine redb"));
}

#[test]
fn a_lost_database_is_fetched_from_a_peer() {
    let mut nodes = Cluster::bootstrapped_with(|_| OPTIONS.to_vec());
    put(&nodes, 0..12);
    until_stub(&nodes, 2);
    nodes.kill(2);
    fs::remove_file(nodes.dir(2).join(FILE)).unwrap();
    nodes.start_with(2, &OPTIONS);
    nodes.server(2).wait_for_line("missing or outdated");
    assert_eq!(holds(&nodes, 2).lines().count(), 12);
    nodes.ok(&["backup", path(&nodes.directory.path().join("backup"))]);
}

/// A single node that has 12 keys, and stubs in place of their entries.
fn alone() -> Cluster {
    let mut nodes = Cluster::of(1);
    nodes.serve(0, &[&OPTIONS[..], &["--bootstrap"]].concat());
    put(&nodes, 0..12);
    until_stub(&nodes, 0);
    nodes
}

#[cfg(unix)]
fn stop(nodes: &mut Cluster) {
    nodes.signal(0, rustix::process::Signal::TERM);
    assert_eq!(nodes.server(0).ended().code(), Some(0));
}

/// Windows has no signal for a graceful shutdown of a single child.
#[cfg(not(unix))]
fn stop(nodes: &mut Cluster) {
    nodes.kill(0);
}

#[cfg(unix)]
#[test]
fn a_database_that_is_deleted_or_replaced_while_in_use_loses_no_write() {
    for is_replaced in [false, true] {
        let mut nodes = alone();
        let file = nodes.dir(0).join(FILE);
        let stale = nodes.directory.path().join("stale");
        stop(&mut nodes);
        fs::copy(&file, &stale).unwrap();
        nodes.serve(0, &OPTIONS);
        // The node must have opened the file.
        holds(&nodes, 0);
        if is_replaced {
            fs::rename(&stale, &file).unwrap();
        } else {
            fs::remove_file(&file).unwrap();
        }
        eventually("the condition", || {
            output_text(&nodes.run(&["doctor", "--json"])).contains("engine-files-displaced")
        });
        // Enough for several stubs, none of which may replace the full snapshot.
        put(&nodes, 12..30);
        nodes.kill(0);
        nodes.serve(0, &OPTIONS);
        assert_eq!(holds(&nodes, 0).lines().count(), 30);
    }
}

#[cfg(unix)]
#[test]
fn a_database_that_is_deleted_just_before_a_stop_loses_no_write() {
    let mut nodes = alone();
    fs::remove_file(nodes.dir(0).join(FILE)).unwrap();
    stop(&mut nodes);
    nodes.serve(0, &OPTIONS);
    assert_eq!(holds(&nodes, 0).lines().count(), 12);
}

/// That is how a node in another PID namespace appears.
#[test]
fn log_verify_does_not_judge_a_database_that_changes_meanwhile() {
    let mut nodes = alone();
    stop(&mut nodes);
    let dir = nodes.dir(0);
    fs::write(dir.join(FILE), [7; 8192]).unwrap();
    let verify = || skiff(&["log", "verify", path(&dir)]);
    let file = fs::File::options().write(true).open(dir.join(FILE)).unwrap();
    eventually("a change during the check", || {
        thread::scope(|scope| {
            let verifying = scope.spawn(verify);
            while !verifying.is_finished() {
                file.set_modified(SystemTime::now()).unwrap();
                thread::yield_now();
            }
            let output = verifying.join().unwrap();
            output.status.success()
                && output_text(&output).contains("is in use, and was not checked")
        })
    });
    assert_eq!(verify().status.code(), Some(5));
}

#[test]
fn log_verify_checks_the_database_behind_a_stub() {
    let mut nodes = alone();
    let dir = nodes.dir(0);
    let file = dir.join(FILE);
    let verify = |code, text: &str| {
        let output = skiff(&["log", "verify", path(&dir)]);
        assert_eq!(output.status.code(), Some(code), "{}", output_text(&output));
        assert!(output_text(&output).contains(text), "{}", output_text(&output));
    };
    verify(0, "is intact");
    stop(&mut nodes);
    let stale = fs::read(&file).unwrap();
    nodes.serve(0, &OPTIONS);
    put(&nodes, 12..30);
    nodes.kill(0);

    let current = fs::read(&file).unwrap();
    verify(0, "is intact");
    assert!(fs::read(&file).unwrap() == current, "the database was changed");
    fs::write(&file, stale).unwrap();
    verify(5, "missing or older");
    let mut corrupt = current.clone();
    for at in (0..current.len()).filter(|at| current[*at..].starts_with(b"value 7")) {
        corrupt[at] ^= 1;
    }
    fs::write(&file, corrupt).unwrap();
    verify(5, &format!("corrupt data in {}", path(&file)));
    fs::remove_file(&file).unwrap();
    verify(5, "missing or older");
    let plan = output_text(&skiff(&["log", "repair-plan", path(&dir), "--json"]));
    assert!(plan.contains(r#""start":"refuses""#), "{plan}");
}

#[test]
fn a_dry_run_of_a_recovery_promises_no_state_that_is_gone() {
    let mut nodes = alone();
    let dir = nodes.dir(0);
    let file = dir.join(FILE);
    let dry_run = |code, text: &str| {
        let output = skiff(&["recover", "--dry-run", path(&dir)]);
        assert_eq!(output.status.code(), Some(code), "{}", output_text(&output));
        assert!(output_text(&output).contains(text), "{}", output_text(&output));
    };
    stop(&mut nodes);
    let stale = fs::read(&file).unwrap();
    nodes.serve(0, &OPTIONS);
    put(&nodes, 12..30);
    nodes.kill(0);

    dry_run(0, "kept");
    // Another program's database has a name of its own.
    let other = dir.join("machine-shard.redb");
    fs::rename(&file, &other).unwrap();
    dry_run(0, "kept");
    fs::rename(&other, &file).unwrap();
    fs::write(&file, stale).unwrap();
    dry_run(1, "is older than entry");
    fs::remove_file(&file).unwrap();
    dry_run(1, "is missing");
}

#[test]
fn recovery_and_offline_backup_read_the_database() {
    let mut nodes = Cluster::bootstrapped_with(|_| OPTIONS.to_vec());
    put(&nodes, 0..12);
    for node in 0..2 {
        holds(&nodes, node);
    }
    nodes.kill_at_once(&[0, 1, 2]);
    let [file, restored] = ["backup", "restored"].map(|name| nodes.directory.path().join(name));
    for args in [
        &["recover", "--yes", "--force", path(&nodes.dir(0))][..],
        &["backup", "--data-dir", path(&nodes.dir(1)), path(&file)],
        &["restore", path(&file), "--data-dir", path(&restored), "--id", "r"],
    ] {
        let done = skiff(args);
        assert!(done.status.success(), "{}", output_text(&done));
    }
    for dir in [nodes.dir(0), restored] {
        let at = free_address();
        let mut server =
            Server::start(&[["--data-dir", path(&dir), "--listen", &at], OPTIONS].concat());
        server.wait_for_line("leads");
        assert_eq!(ask(&["list"], &at).lines().count(), 12);
    }
}

#[test]
fn a_recovery_uses_the_database_after_the_stubs_were_deleted() {
    let mut nodes = Cluster::of(1);
    nodes.serve(0, &[&OPTIONS[..], &["--bootstrap"]].concat());
    put(&nodes, 0..12);
    until_stub(&nodes, 0);
    stop(&mut nodes);
    let snapshots = skiff_wal::inspect::inspect(nodes.dir(0)).unwrap().snapshot_files();
    snapshots[1..].iter().for_each(|stub| fs::remove_file(stub).unwrap());
    let done = skiff(&["recover", "--yes", "--force", path(&nodes.dir(0))]);
    assert!(done.status.success(), "{}", output_text(&done));
    nodes.serve(0, &OPTIONS);
    assert_eq!(holds(&nodes, 0).lines().count(), 12);
}
