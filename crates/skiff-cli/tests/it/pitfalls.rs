//! Bugs of other implementations that involve data directories, tested with real processes. Each
//! test is named after its pitfall.

use std::{fs, path::Path};

use crate::common::{
    Cluster, Server, eventually, free_address, output_text, path, skiff, such_that,
};

fn copy(from: &Path, to: &Path) {
    fs::create_dir(to).unwrap();
    for file in fs::read_dir(from).unwrap() {
        let file = file.unwrap().path();
        fs::copy(&file, to.join(file.file_name().unwrap())).unwrap();
    }
}

fn put(cluster: &Cluster, key: &str) {
    let output = cluster.run(&["put", key, "value"]);
    assert!(output.status.success(), "{}", output_text(&output));
}

/// Whether the client command succeeds within a second.
fn in_a_second(cluster: &Cluster, args: &[&str]) -> bool {
    skiff(&[args, &["--nodes", &cluster.nodes(), "--timeout", "1s"]].concat()).status.success()
}

/// The number of voters that each node reports.
fn voters(cluster: &Cluster) -> Vec<String> {
    let status = output_text(&cluster.run(&["status", "--json"]));
    let counts = status.split("\"voters\":").skip(1);
    counts.map(|text| text.chars().take_while(char::is_ascii_digit).collect()).collect()
}

/// The bug: a copied directory gave two live nodes with one ID. Here the copy is rejected, the
/// error names both addresses, and the original stays a member. Two processes cannot share a
/// directory.
#[test]
fn cloned_directory() {
    let mut cluster = Cluster::bootstrapped();
    put(&cluster, "before");
    let original = cluster.dir(1);
    // The write needed only a majority. A copy without it would be refused as stale instead.
    eventually("the write is in the original's log", || {
        output_text(&skiff(&["log", "export", path(&original)])).contains("before").then_some(())
    });
    let elsewhere = cluster.directory.path().join("copy");
    copy(&original, &elsewhere);
    let address = free_address();
    let nodes = cluster.nodes();
    let mut clone = Server::start(&[
        "--listen",
        &address,
        "--data-dir",
        path(&elsewhere),
        "--id",
        "n1",
        "--peers",
        &nodes,
    ]);
    let lives_at = cluster.addresses[1].clone();
    for node in [0, 2] {
        let line = cluster.server(node).wait_for_line("stop the one that runs on a copy");
        assert!(line.contains(&address) && line.contains(&lives_at), "{line}");
    }
    clone.wait_for_line("stop the one that runs on a copy");
    put(&cluster, "beside-the-copy");
    clone.kill();
    // From here on, the quorum needs the original node.
    cluster.kill(0);
    put(&cluster, "with-the-original");

    let twice = skiff(&["serve", "--listen", &address, "--data-dir", path(&original)]);
    let holder = cluster.servers[1].as_ref().unwrap().pid().to_string();
    assert!(
        !twice.status.success() && output_text(&twice).contains(&holder),
        "{}",
        output_text(&twice)
    );
}

/// A node restarts with an empty directory and the same `--bootstrap`. Its new cluster must not
/// replace the existing one, so the node exits when it meets its former peers.
#[test]
fn bootstrap_on_lost_disk() {
    let mut cluster = Cluster::bootstrapped();
    put(&cluster, "key");
    cluster.kill(0);
    fs::remove_dir_all(cluster.dir(0)).unwrap();
    let dir = cluster.dir(0);
    let args = ["--listen", &cluster.addresses[0], "--data-dir", path(&dir), "--id", "n0"];
    let mut alone = Server::start(&[&args[..], &["--bootstrap"]].concat());
    let line = alone.wait_for_line("bootstrapped instance");
    assert_eq!(alone.ended().code(), Some(1));
    let status = output_text(&skiff(&["status", "--json", "--nodes", &cluster.addresses[1]]));
    let theirs = status.split("\"instance\":\"").nth(1).unwrap().get(..8).unwrap();
    assert!(line.contains(&format!("of instance {theirs}")), "{line}");
    assert!(output_text(&cluster.run(&["get", "key"])).contains("value"), "the others serve");
}

/// The bug: two of three nodes restarted empty, and bootstrapped a second cluster without the data.
#[test]
fn two_of_three_wiped() {
    let mut cluster = Cluster::bootstrapped();
    put(&cluster, "key");
    (0..3).for_each(|node| cluster.kill(node));
    for node in [1, 2] {
        fs::remove_dir_all(cluster.dir(node)).unwrap();
        cluster.start(node);
    }
    let third = cluster.addresses[0].clone();
    for node in [1, 2] {
        let waits = format!("no response from {third}");
        cluster.server(node).wait_for_line(&waits);
    }
    cluster.start(0);
    for node in [1, 2] {
        cluster.server(node).wait_for_line("belongs to instance");
    }
    assert!(!in_a_second(&cluster, &["get", "key"]), "there is no quorum");
    let dump = output_text(&skiff(&["log", "dump", path(&cluster.dir(0))]));
    assert!(dump.contains("put \"key\", 5 bytes"), "the data is there: {dump}");
    assert_eq!(voters(&cluster), ["3", "0", "0"]);
}

/// The bug: an unnamed node lost its directory, and became a fourth voter under a new name. Here
/// the node is recognised by its address and replaces its old member, so three voters remain.
#[test]
fn wiped_without_a_name() {
    wipe_unnamed_nodes(&[1]);
}

#[test]
#[ignore = "long form: .ci/run runs it"]
fn wiped_without_a_name_long_form() {
    wipe_unnamed_nodes(&[1, 2]);
}

/// Each replacement waits until the old member has been silent for 16 seconds.
fn wipe_unnamed_nodes(in_turn: &[usize]) {
    let mut cluster = Cluster::new();
    let start = |cluster: &mut Cluster, node: usize| {
        let dir = cluster.dir(node);
        let nodes = cluster.nodes();
        let listen = cluster.addresses[node].clone();
        let args = ["--listen", &listen, "--data-dir", path(&dir), "--peers", &nodes];
        cluster.servers[node] = Some(Server::start(&args));
    };
    (0..3).for_each(|node| start(&mut cluster, node));
    for server in cluster.servers.iter_mut().flatten() {
        server.wait_for_line("member of a cluster of 3");
    }
    for &wiped in in_turn {
        put(&cluster, &format!("before-{wiped}"));
        cluster.kill(wiped);
        fs::remove_dir_all(cluster.dir(wiped)).unwrap();
        start(&mut cluster, wiped);
        cluster.server(wiped).wait_for_line("the node replaces that member");
        put(&cluster, &format!("with-two-{wiped}"));
        cluster.server(wiped).wait_for_line("follows");
        // Until the new node is promoted, the third voter is the member that it replaces.
        eventually("the replacement", || {
            such_that(output_text(&cluster.run(&["status", "--json"])), |status| {
                ["learner", "joining", "leaving"]
                    .iter()
                    .all(|role| !status.contains(&format!("\"role\":\"{role}\"")))
            })
        });
        eventually("three voters", || such_that(voters(&cluster), |all| *all == ["3"; 3]));
    }
}
