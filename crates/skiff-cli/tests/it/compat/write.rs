//! Writes the fixtures that every release has. `compat/write-fixtures` compiles the tests of
//! `compat` against a release, and runs those named `write_fixture`.

use std::{
    env, fs,
    path::{Path, PathBuf},
    time::Instant,
};

use skiff::{Status, internal::SessionAsk};

use super::{
    interface, run,
    scenario::{COMMANDS, IN_BACKUP, IN_SESSIONS, Kind, NAMES, Opaque, client, in_session},
};
use crate::common::{PATIENCE, free_address, path};

#[tokio::test]
#[ignore = "run by compat/write-fixtures"]
async fn write_fixture() {
    let facts: String = interface::describe().into_iter().map(|fact| fact + "\n").collect();
    fs::write(output("interface.txt"), facts).unwrap();
    for kind in [Kind::Memory, Kind::Redb, Kind::Serde, Kind::Node] {
        write_cluster(kind, &output(&kind.name())).await;
    }
}

/// The path of a new fixture. The script archives it if it is a directory.
pub(super) fn output(name: &str) -> PathBuf {
    Path::new(&env::var_os("FIXTURE_OUT").unwrap()).join(name)
}

/// Grows a cluster from one node to three, with a snapshot in between, and kills all nodes.
async fn write_cluster(kind: Kind, root: &Path) {
    let addresses = NAMES.map(|_| free_address());
    let first = &addresses[0];
    let mut servers = Vec::new();
    let mut sessions = Vec::new();
    let client = client::<Opaque>(first);
    for number in 0..COMMANDS {
        if [0, 5, 25].contains(&number) {
            let node = servers.len();
            let peers = if node == 0 { "" } else { first };
            servers.push(kind.serve(root, NAMES[node], &addresses[node], peers));
            wait_for(&addresses[node], |status| status.is_ready() && status.voter).await;
        }
        if number == IN_BACKUP {
            run(&["backup", path(&root.join("backup")), "--nodes", first]);
            for address in &addresses[..2] {
                client.snapshot(address).await.unwrap();
            }
        }
        if IN_SESSIONS.contains(&number) {
            let running = &addresses[..servers.len()];
            let begun = in_session(running, SessionAsk::Begin { timeout_ms: 3_600_000 }).await;
            let session = u64::from_le_bytes(begun[..].try_into().unwrap());
            in_session(running, kind.session_command(session, number)).await;
            sessions.push(session);
        } else if number % 7 == 0 {
            kind.submit(first, number).await;
        } else {
            client.command(kind.command(number)).await.unwrap();
        }
    }
    let last = client.status(first).await.unwrap().last;
    for address in &addresses {
        wait_for(address, |status| status.durable >= last).await;
    }
    servers.iter_mut().for_each(|server| server.kill());
    fs::write(root.join("sessions"), format!("{sessions:?}")).unwrap();
}

async fn wait_for(address: &str, wanted: impl Fn(&Status) -> bool) {
    let client = client::<Opaque>(address);
    let end = Instant::now() + PATIENCE;
    while !wanted(&client.status(address).await.unwrap()) {
        assert!(Instant::now() < end, "timed out waiting for {address}");
    }
}
