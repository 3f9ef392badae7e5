//! The leftovers of imports and deletions on a host.

use std::{fs, path::Path};

use skiff::{Consistency, Host, Node, disk::journal::Inspection};
use skiff_kv::{Command, Kv};
use skiff_sim_kernel::{Crash, Machine};

use crate::{DATA_DIR, simulate, single, try_until_power_cut, until_power_cut};

const SOURCE: &str = "/data/source";
/// The file of a durable state machine that does not belong to the group 7.
const FOREIGN_FILE: &str = "machine-foreign";

async fn start_host() -> Host {
    let host = Host::builder().id("a").listen("127.0.0.1:7001").data_dir(DATA_DIR);
    host.start().await.expect("the host starts")
}

async fn start_group(host: &Host) -> Node<Kv> {
    let node = host.group(7).bootstrap().state_machine(Kv::new());
    let node = node.start().await.expect("the group starts");
    node.ready().await.expect("the group runs");
    node
}

/// Creates the data directory of a node with one key.
async fn create_source(directory: &str) {
    let source = single().data_dir(directory).state_machine(Kv::new());
    let source = source.start().await.expect("the node starts");
    source.command(Command::put("key", "value")).await.expect("a quorum");
    source.stop().await.expect("the node stops");
}

/// Durably creates a directory with the foreign file.
fn create_leftover(directory: &Path) {
    let file = directory.join(FOREIGN_FILE);
    fs::create_dir_all(directory).expect("space");
    fs::write(&file, "old").expect("space");
    for path in file.ancestors().take(4) {
        fs::File::open(path).and_then(|it| it.sync_all()).expect("the disk works");
    }
}

fn has_foreign_file(host: &Host) -> bool {
    host.group_dir(7).expect("a data directory").join(FOREIGN_FILE).exists()
}

#[test_fork::test]
fn a_group_can_be_extracted_after_its_import_and_a_power_cut() {
    for seed in 0..12 {
        let test = |machine: Machine| {
            until_power_cut(machine, async {
                create_source(SOURCE).await;
                start_host().await.import(7, SOURCE).await.unwrap();
            });
            until_power_cut(machine, async {
                let host = Inspection::of(DATA_DIR.as_ref()).unwrap().unwrap();
                host.extract(7, "/data/copy".as_ref()).map_err(|error| error.to_string())
            })
        };
        assert_eq!(simulate(seed, test), Ok(None), "seed {seed}");
    }
}

#[test_fork::test]
fn an_unfinished_import_that_was_moved_away_does_not_replace_later_writes() {
    const UNFINISHED: &str = "/data/node/import/7";

    for seed in 0..12 {
        let test = |machine: Machine| {
            until_power_cut(machine, async move {
                let host = start_host().await;
                create_source(UNFINISHED).await;
                let refused = host.group(7).start().await.unwrap_err();
                assert!(refused.to_string().contains("unfinished"), "{refused}");
                machine.operate(|| fs::rename(UNFINISHED, "/data/node/import/moved")).unwrap();

                let node = start_group(&host).await;
                node.command(Command::put("first", "value")).await.unwrap();
                node.command(Command::put("second", "value")).await.unwrap();
                std::mem::forget(node);
            });
            until_power_cut(machine, async {
                let node = start_group(&start_host().await).await;
                node.read(Consistency::Linearizable, Kv::len).await.unwrap()
            })
        };
        assert_eq!(simulate(seed, test), 2, "seed {seed}");
    }
}

#[test_fork::test]
fn an_import_takes_no_files_from_the_copy_of_a_failed_one() {
    simulate(1, |machine| {
        until_power_cut(machine, async {
            let host = start_host().await;
            create_source(SOURCE).await;
            create_leftover("/data/node/import/7.tmp".as_ref());
            host.import(7, SOURCE).await.unwrap();
            assert!(!has_foreign_file(&host));
        });
    });
}

#[test_fork::test]
fn a_new_group_takes_no_files_from_a_deletion_whose_last_sync_failed() {
    const MARKED: &str = "/data/node/groups/7.deleting";

    for seed in 0..60 {
        let test = move |machine: Machine| {
            try_until_power_cut(machine, async move {
                let host = start_host().await;
                create_leftover(MARKED.as_ref());
                fs::remove_dir_all(MARKED).unwrap();
                machine.crash_at(Crash::PowerCut, None, u32::try_from(seed % 6).unwrap());
                start_group(&host).await;
            });
            until_power_cut(machine, async { has_foreign_file(&start_host().await) })
        };
        assert!(!simulate(seed, test), "seed {seed}");
    }
}
