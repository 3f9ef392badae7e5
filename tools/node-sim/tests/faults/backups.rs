//! A backup keeps its snapshot only while it needs that snapshot.

use skiff::{Host, Node, Role};
use skiff_sim_kernel::Machine;
use tokio::{
    io::duplex,
    time::{sleep, timeout},
};

use crate::{DATA_DIR, SECOND, simulate, single, until_power_cut};

#[test_fork::test]
fn a_finished_backup_delays_no_snapshot() {
    let test = async {
        let node = single().start().await.unwrap();
        node.command("backed up").await.unwrap();
        node.backup("/data/backup").await.unwrap();
        // The second snapshot displaces the one that the backup has read.
        for _ in 0..2 {
            node.command("later").await.unwrap();
            timeout(2 * SECOND, node.snapshot()).await.unwrap().unwrap();
        }
    };
    simulate(1, |machine| until_power_cut(machine, test));
}

#[test_fork::test]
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

async fn hosted_member(name: &str, port: u16) -> Node {
    let host = Host::builder().id(name).listen(format!("127.0.0.1:{port}"));
    let host = host.data_dir(format!("/data/{name}")).start().await.expect("the host starts");
    let node =
        host.group(7).peers(["127.0.0.1:7000", "127.0.0.1:7001"]).snapshot_after(Some(5), None);
    node.start().await.expect("the group starts")
}

#[test_fork::test]
fn an_abandoned_backup_expires_on_a_follower_that_is_never_awake_for_long() {
    let test = async {
        let members = [hosted_member("a", 7000).await, hosted_member("b", 7001).await];
        // The leadership first moves to the member with the higher priority.
        sleep(60 * SECOND).await;
        let leader = members.iter().find(|it| it.role() == Role::Leader).unwrap();
        let follower = members.iter().find(|it| it.role() != Role::Leader).unwrap();
        leader.command("backed up").await.unwrap();
        // A backup reads ahead, but a snapshot that two backups share is kept until it expires.
        let [(first, _unread), (second, _also_unread)] = [duplex(1), duplex(1)];
        let backups = async { tokio::join!(follower.backup_to(first), follower.backup_to(second)) };
        timeout(SECOND / 2, backups).await.unwrap_err();

        for _ in 0..100 {
            leader.command("later").await.unwrap();
            sleep(3 * SECOND / 2).await;
        }
        let status = follower.status().await;
        assert!(status.snapshot + 20 > status.applied, "{status:?}");
    };
    simulate(1, |machine| until_power_cut(machine, test));
}

#[test_fork::test]
fn an_abandoned_backup_gives_way_when_the_journal_refuses_a_write() {
    let test = |machine: Machine, capacity: usize| async move {
        machine.set_capacity(capacity);
        let host = Host::builder().id("a").listen("127.0.0.1:7000").data_dir(DATA_DIR);
        let node = host.start().await.unwrap().group(7).bootstrap().start().await.unwrap();
        node.command("backed up").await.unwrap();
        let [(first, _unread), (second, _also_unread)] = [duplex(1), duplex(1)];
        let backups = async { tokio::join!(node.backup_to(first), node.backup_to(second)) };
        timeout(SECOND / 2, backups).await.unwrap_err();

        // The backups expire after 80 s.
        let writes = async {
            for _ in 0..100 {
                while node.command(vec![0; 900_000]).await.is_err() {
                    sleep(SECOND / 2).await;
                }
            }
        };
        timeout(60 * SECOND, writes).await.expect("no snapshot has freed the log");
    };
    // With some sizes, the free space ends above the watermark, but below a segment of 4 MiB.
    for capacity in (64 << 20..68 << 20).step_by(256 << 10) {
        simulate(1, move |machine| until_power_cut(machine, test(machine, capacity)));
    }
}
