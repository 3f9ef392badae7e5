//! Starts and stops that are cancelled, or that overlap.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    thread,
};

use skiff::{Builder, Host, HostError, NodeError, StartError, Stateless, storage::StoreError};
use tokio::time::{sleep, timeout};

use crate::{DATA_DIR, SECOND, simulate, single, until_power_cut};

async fn host() -> Host {
    let builder = Host::builder().id("a").listen("127.0.0.1:7000").data_dir(DATA_DIR);
    builder.start().await.expect("the host starts")
}

/// Cancels a start while its state machine opens. Returns a flag that is set once that has ended.
async fn cancel_while_opening(builder: Builder) -> Arc<AtomicBool> {
    let has_opened = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&has_opened);
    let open = move || {
        thread::sleep(5 * SECOND);
        flag.store(true, SeqCst);
        Ok(Stateless)
    };
    assert!(timeout(SECOND, builder.state_machine_with(open).start()).await.is_err());
    has_opened
}

#[test_fork::test]
fn a_cancelled_start_keeps_its_directory_until_the_state_machine_has_opened() {
    let test = async {
        let has_opened = cancel_while_opening(single()).await;
        let second = single().start().await;
        assert!(matches!(second, Err(StartError::Store(StoreError::Locked { .. }))), "{second:?}");
        sleep(10 * SECOND).await;
        assert!(has_opened.load(SeqCst));
        single().start().await.unwrap();
    };
    simulate(1, |machine| until_power_cut(machine, test));
}

#[test_fork::test]
fn a_cancelled_start_keeps_its_group_until_the_state_machine_has_opened() {
    let test = async {
        let host = host().await;
        cancel_while_opening(host.group(7).bootstrap()).await;
        let deleted = host.force_delete(7).await;
        assert!(matches!(deleted, Err(HostError::Running { .. })), "{deleted:?}");
        sleep(10 * SECOND).await;
        host.force_delete(7).await.unwrap();
    };
    simulate(1, |machine| until_power_cut(machine, test));
}

#[test_fork::test]
fn a_cancelled_start_keeps_its_group_until_the_store_has_opened() {
    simulate(1, |machine| {
        until_power_cut(machine, async move {
            let host = host().await;
            machine.hang_disk(5 * SECOND);
            assert!(timeout(SECOND, host.group(7).bootstrap().start()).await.is_err());
            let deleted = host.force_delete(7).await;
            assert!(matches!(deleted, Err(HostError::Running { .. })), "{deleted:?}");
        });
    });
}

#[test_fork::test]
fn a_wait_for_readiness_that_a_stop_ends_reports_no_panic() {
    let test = async {
        let host = host().await;
        let node = host.group(7).forbid_bootstrap().start().await.unwrap();
        let (ready, _) = tokio::join!(node.ready(), host.stop());
        assert!(matches!(ready, Err(NodeError::Stopped)), "{ready:?}");
    };
    simulate(1, |machine| until_power_cut(machine, test));
}
