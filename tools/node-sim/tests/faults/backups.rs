//! A backup keeps its snapshot only while it needs that snapshot.

use tokio::time::timeout;

use crate::{SECOND, simulate, single, until_power_cut};

#[test]
fn a_finished_backup_delays_no_snapshot() {
    let test = async {
        let node = single().start().await.unwrap();
        node.command("backed up").await.unwrap();
        node.backup("/data/backup".as_ref()).await.unwrap();
        // The second snapshot displaces the one that the backup has read.
        for _ in 0..2 {
            node.command("later").await.unwrap();
            timeout(2 * SECOND, node.snapshot()).await.unwrap().unwrap();
        }
    };
    simulate(1, |machine| until_power_cut(machine, test));
}

#[test]
fn a_backup_without_descriptors_waits_and_finds_no_corruption() {
    simulate(1, |machine| {
        until_power_cut(machine, async move {
            let node = single().start().await.unwrap();
            node.command("backed up").await.unwrap();
            node.snapshot().await.unwrap();
            machine.exhaust_descriptors(SECOND);
            node.backup_to(Vec::new()).await.unwrap();
            node.stop().await.unwrap();
        });
    });
}
