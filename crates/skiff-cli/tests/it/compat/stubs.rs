//! A redb node with snapshots on demand. Its log is compacted and its newest snapshot is a stub,
//! so the engine's file has the only copy of the early commands.

use std::path::Path;

use skiff_kv::Kv;

use super::{
    assert_holds, releases_since, run,
    scenario::{COMMANDS, Kind, client},
    unpack,
    write::output,
};
use crate::common::{Server, eventually, free_address, path, said, skiff};

const ON_DEMAND: [&str; 3] = ["--snapshots-on-demand", "--snapshot-after=25", "--log-keep=1"];

#[tokio::test]
async fn a_directory_with_a_stub_opens_with_and_without_the_option() {
    for release in releases_since("e54399b") {
        for options in [&ON_DEMAND[..], &[]] {
            let root = unpack(release, "stubs");
            let dir = root.path().join("a");
            assert!(newest_snapshot_is_a_stub(&dir));
            run(&["log", "verify", path(&dir)]);

            let address = free_address();
            let _server = serve(&dir, &address, options);
            assert_holds(Kind::Redb, &address, COMMANDS).await;
            let status = client::<Kv>(&address).status(&address).await.unwrap();
            assert!(status.first > 20, "the log could have supplied the state: {status:?}");
        }
    }
}

#[tokio::test]
#[ignore = "run by compat/write-fixtures"]
async fn write_fixture() {
    let dir = output("stubs").join("a");
    let address = free_address();
    let mut server = serve(&dir, &address, &[&ON_DEMAND[..], &["--bootstrap"]].concat());
    for number in 0..COMMANDS {
        if number == 30 {
            eventually("a stub", || newest_snapshot_is_a_stub(&dir));
        }
        Kind::Redb.submit(&address, number).await;
    }
    server.kill();
}

fn serve(dir: &Path, address: &str, options: &[&str]) -> Server {
    let args = ["--engine=redb", "--id=a", "--data-dir", path(dir), "--listen", address];
    Server::start(&[&args, options].concat())
}

fn newest_snapshot_is_a_stub(dir: &Path) -> bool {
    let snapshots = said(&skiff(&["snapshot", "inspect", "--json", path(dir)]));
    snapshots.lines().last().is_some_and(|newest| newest.contains(r#""stub":true"#))
}
