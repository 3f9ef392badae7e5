//! Five minutes of large writes to 1,000 groups on a small volume, with faults.

use std::time::{Duration, Instant};

use skiff::Node;
use skiff_test_support::print_line;
use tokio::{
    task::{JoinSet, block_in_place},
    time::{sleep, timeout},
};

use super::rig::{Ids, Load, MEBI, Site, Volume, command};

const GROUPS: u64 = 1000;
const DURATION: Duration = Duration::from_secs(300);
const CALM: Duration = Duration::from_secs(25);
const FAULT: Duration = Duration::from_secs(15);
/// Every group must write within this time after a fault ends.
const RECOVERY_MAX: Duration = Duration::from_secs(30);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes five minutes"]
async fn a_thousand_groups_outlast_a_volume_that_fills_and_freezes() {
    let Some(volume) = Volume::ext4(400 * MEBI) else { return };
    let site = Site::alone(&volume.data_dir(), GROUPS).await;
    let load = Load::start(&site.nodes, 16);
    let began = Instant::now();
    let mut faults = 0;
    while began.elapsed() < DURATION {
        sleep(CALM).await;
        faults += 1;
        let fault = if faults == 2 {
            let _frozen = block_in_place(|| volume.freeze());
            sleep(FAULT).await;
            "frozen"
        } else {
            // The other program also takes whatever the host frees.
            let end = Instant::now() + FAULT;
            while Instant::now() < end {
                block_in_place(|| volume.fill());
                sleep(Duration::from_millis(200)).await;
            }
            volume.free();
            "full"
        };
        let ended = Instant::now();
        let written = timeout(RECOVERY_MAX, write_to_all(&site.nodes)).await;
        assert!(written.is_ok(), "some groups do not write after the volume was {fault}");
        let acknowledged = load.acknowledged();
        print_line(&format!(
            "{fault}: all wrote after {:.1?}; {acknowledged} writes",
            ended.elapsed()
        ));
    }
    assert!(faults > 2, "{faults}");
    let history = load.stop().await;
    assert!(history.refused() > 0, "the volume was never full");

    site.host.stop().await.unwrap();
    block_in_place(|| volume.fill());
    history.verify(&Site::alone(&volume.data_dir(), GROUPS).await.nodes).await;
}

async fn write_to_all(nodes: &[Node<Ids>]) {
    let mut writers = JoinSet::new();
    for share in nodes.chunks(nodes.len() / 20).map(<[_]>::to_vec) {
        writers.spawn(async move {
            for node in share {
                while node.command(command(0)).await.is_err() {
                    sleep(Duration::from_millis(20)).await;
                }
            }
        });
    }
    writers.join_all().await;
}
