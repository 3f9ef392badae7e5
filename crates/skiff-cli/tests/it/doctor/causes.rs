//! Messages name the cause of a failure.

use std::{fs, thread, time::Duration};

use super::{discovery::status_until, findings::only};
use crate::common::{Cluster, eventually, free_address, output_text, path, skiff, such_that};

#[test]
fn the_doctor_names_a_closed_port() {
    let finding = only(&["--nodes", &free_address()], "no-response");
    // The rest of the text differs between operating systems.
    assert!(finding.problem.contains("refused"), "{finding:?}");
}

#[test]
fn status_names_a_closed_port_in_json() {
    let output = skiff(&["status", "--json", "--nodes", &free_address()]);
    let line = String::from_utf8(output.stdout).unwrap();
    assert!(line.contains("refused"), "{line}");
}

#[test]
fn status_says_that_a_wiped_member_is_gone() {
    let mut cluster = Cluster::new();
    let dir = cluster.dir(0);
    let init =
        skiff(&["init", "--id", "n0", "--data-dir", path(&dir), "--listen", cluster.address(0)]);
    assert!(init.status.success(), "{}", output_text(&init));
    (0..3).for_each(|node| cluster.serve(node, &["--no-bootstrap"]));
    for node in [1, 2] {
        cluster.server(node).wait_for_line("listens on");
        cluster.ok(&["member", "add", cluster.address(node)]);
    }
    cluster.kill(2);
    fs::remove_dir_all(cluster.dir(2)).unwrap();
    cluster.serve(2, &["--no-bootstrap"]);
    let text = status_until(&["--nodes", &cluster.nodes()], |text| text.contains("`n2` is gone"));
    assert!(!text.contains("is connected to the cluster"), "{text}");
}

#[test]
fn an_addition_that_times_out_names_the_voter_that_is_down() {
    let mut cluster = Cluster::bootstrapped();
    cluster.kill(2);
    let new = cluster.add();
    cluster.serve(new, &["--no-bootstrap"]);
    let add =
        ["member", "add", cluster.address(new), "--nodes", cluster.address(0), "--timeout", "2s"];
    eventually("the reason", || {
        such_that(skiff(&add), |output| {
            let reason = "`n3` stays a learner while a voter is unreachable (n2)";
            output.status.code() == Some(4) && output_text(output).contains(reason)
        })
    });
}

#[test]
fn a_slow_addition_shows_its_progress() {
    let mut cluster = Cluster::of(2);
    cluster.serve(0, &["--bootstrap", "--log-keep=0,0B", "--snapshot-rate=64KiB"]);
    for key in 0..40 {
        cluster.ok(&["put", &key.to_string(), &"v".repeat(30_000)]);
    }
    cluster.ok(&["snapshot", "take"]);
    cluster.serve(1, &["--no-bootstrap"]);
    let add = ["member", "add", cluster.address(1), "--timeout=60s", "--nodes", cluster.address(0)];
    let mut adding = crate::common::Server::spawn(crate::common::command(&add));
    adding.wait_for_line("waiting: `n1` has received");
}

#[test]
fn an_addition_without_a_timeout_waits_for_a_slow_transfer() {
    let mut cluster = Cluster::of(2);
    // The transfer takes twice the default timeout of a request.
    cluster.serve(0, &["--bootstrap", "--log-keep=0,0B", "--snapshot-rate=64KiB"]);
    for key in 0..14 {
        cluster.ok(&["put", &key.to_string(), &"v".repeat(30_000)]);
    }
    cluster.ok(&["snapshot", "take"]);
    cluster.serve(1, &["--no-bootstrap"]);
    let added = skiff(&["member", "add", cluster.address(1), "--nodes", cluster.address(0)]);
    let text = output_text(&added);
    assert!(added.status.success() && text.contains("is now a voter"), "{text}");
    assert!(text.contains("waiting: `n1` has received"), "{text}");
}

#[test]
fn a_waiting_addition_does_not_undo_its_cancellation() {
    let mut cluster = Cluster::of(2);
    cluster.serve(0, &["--bootstrap", "--log-keep=0,0B", "--snapshot-rate=64KiB"]);
    for key in 0..40 {
        cluster.ok(&["put", &key.to_string(), &"v".repeat(30_000)]);
    }
    cluster.ok(&["snapshot", "take"]);
    cluster.serve(1, &["--no-bootstrap"]);
    let add = ["member", "add", cluster.address(1), "--nodes", cluster.address(0)];
    let mut adding = crate::common::Server::spawn(crate::common::command(&add));
    adding.wait_for_line("waiting: `n1` has received");
    // The command's first request has ended by now, and its second one waits.
    thread::sleep(Duration::from_secs(2));
    cluster.ok(&["member", "demote", "n1"]);
    // A command that repeated its request would do so within the default timeout.
    thread::sleep(Duration::from_secs(4));
    assert!(cluster.ok(&["member", "list"]).contains("learner"));
}

#[test]
fn a_replacement_without_a_timeout_waits_for_a_slow_learner() {
    let mut cluster = Cluster::of(3);
    cluster.serve(0, &["--bootstrap", "--log-keep=0,0B", "--snapshot-rate=64KiB"]);
    cluster.serve(1, &["--no-bootstrap"]);
    cluster.ok(&["member", "add", "--learner", cluster.address(1)]);
    for key in 0..14 {
        cluster.ok(&["put", &key.to_string(), &"v".repeat(30_000)]);
    }
    cluster.ok(&["snapshot", "take"]);
    cluster.serve(2, &["--no-bootstrap"]);
    let replace = ["member", "replace", "n1", cluster.address(2), "--nodes", cluster.address(0)];
    let replaced = skiff(&replace);
    assert!(replaced.status.success(), "{}", output_text(&replaced));
    let members = Cluster::ok_at(cluster.address(0), &["member", "list"]);
    assert!(members.contains("n2") && !members.contains("n1"), "{members}");
}

#[test]
fn replacing_a_running_member_with_itself_says_that_nothing_changed() {
    let cluster = Cluster::bootstrapped();
    let text = cluster.ok(&["member", "replace", "n2", cluster.address(2)]);
    assert!(text.contains("is already `n2`; nothing changed"), "{text}");
}

#[test]
fn a_new_members_snapshot_is_a_note_and_no_finding() {
    let mut cluster = Cluster::of(2);
    cluster.serve(0, &["--bootstrap", "--log-keep=0,0B", "--snapshot-rate=64KiB"]);
    // The transfer outlasts the test.
    for key in 0..150 {
        cluster.ok(&["put", &key.to_string(), &"v".repeat(30_000)]);
    }
    cluster.ok(&["snapshot", "take"]);
    cluster.serve(1, &["--no-bootstrap"]);
    let add = ["member", "add", cluster.address(1), "--timeout=5m", "--nodes", cluster.address(0)];
    let mut adding = crate::common::Server::spawn(crate::common::command(&add));
    adding.wait_for_line("waiting: `n1` has received");
    eventually("the note", || {
        such_that(output_text(&skiff(&["doctor", "--nodes", cluster.address(0)])), |text| {
            text.contains("`n1` is receiving a snapshot") && !text.contains("[member-")
        })
    });
}
