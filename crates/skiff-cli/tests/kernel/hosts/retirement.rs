//! Retires two of five hosts of the example `sharded_kv` under load, beside two bad targets.

use std::{cell::Cell, path::Path, process::Stdio, time::Duration};

use serde::{Deserialize, Serialize};
use skiff::{At, Client, Consistency, Host, Queries, StateMachine};
use skiff_test_support::{TIMEOUT, eventually_async, example, free_address, output_text};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    process::{Child, Command},
    time::sleep,
};

use super::rig::{MEBI, Volume};

const SHARDS: u64 = 12;

/// Has the types of the example's state machine, but applies no command.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Panicking(std::collections::BTreeMap<String, String>);

impl StateMachine for Panicking {
    type Command = (String, String);
    type Response = ();

    fn apply(&mut self, _: Self::Command, _: At) {
        panic!("a faulty build");
    }
}

impl Queries for Panicking {
    type Query = String;
    type Answer = Option<String>;

    fn query(&self, _: String) -> Option<String> {
        None
    }
}

async fn start_example(name: &str, address: &str, dir: &Path, founders: &[String]) -> Child {
    let mut command = Command::new(example("sharded_kv"));
    command.args([name, address]).arg(dir).args([SHARDS.to_string(), founders.join(",")]);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut child = command.kill_on_drop(true).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.as_mut().unwrap()).lines();
    lines.next_line().await.unwrap().expect("the host did not start");
    child
}

/// Counts each shard's working replicas. A replica moves only to a later host of the list, so none
/// can be missed between two requests.
async fn working_replicas(client: &Client<Panicking>, hosts: &[String]) -> Vec<usize> {
    let mut counts = vec![0; usize::try_from(SHARDS).unwrap()];
    for address in hosts {
        for replica in client.host_status(address).await.unwrap().groups {
            if replica.running && replica.standing == "member" && replica.last_error.is_none() {
                counts[usize::try_from(replica.group).unwrap() - 1] += 1;
            }
        }
    }
    counts
}

#[tokio::test(flavor = "multi_thread")]
async fn two_hosts_retire_in_turn_beside_a_full_target_and_a_faulty_one() {
    let Some(volume) = Volume::tmpfs(96 * MEBI) else { return };
    let dir = tempfile::tempdir().unwrap();
    let addresses = [(); 7].map(|()| free_address());
    let founders = &addresses[..3];
    let mut processes = Vec::new();
    for (name, address) in ["a", "b", "c", "d", "e"].into_iter().zip(&addresses) {
        processes.push(start_example(name, address, &dir.path().join(name), founders).await);
    }
    let _full = start_example("full", &addresses[5], &volume.data_dir(), founders).await;
    volume.fill();
    let faulty = Host::builder().id("faulty").listen(&addresses[6]).accept_replicas(true);
    let faulty = faulty.data_dir(dir.path().join("faulty")).start().await.unwrap();
    faulty.supervise(|_, it| it.state_machine(Panicking::default())).unwrap();
    for founder in &mut processes[..3] {
        founder.stdin.as_mut().unwrap().write_all(b"create\n").await.unwrap();
    }

    let client = Client::<Panicking>::new("skiff", &addresses[..5]).unwrap().with_timeout(TIMEOUT);
    let written = Cell::new(0);
    let write = async || {
        let number: u64 = written.get();
        let put = (number.to_string(), "stored".to_owned());
        client.group(number % SHARDS + 1).command_once(put).await?;
        written.set(number + 1);
        Ok::<_, skiff::CommandError>(())
    };
    for _ in 0..SHARDS {
        eventually_async("the first write of a shard", async || write().await).await;
    }
    let is_complete =
        async || working_replicas(&client, &addresses[..5]).await.iter().all(|it| *it == 3);
    eventually_async("all replicas", is_complete).await;

    let is_done = Cell::new(false);
    let load = async {
        while !is_done.get() {
            write().await.unwrap();
            let counts = working_replicas(&client, &addresses[..5]).await;
            assert!(counts.iter().all(|count| *count >= 3), "{counts:?}");
            sleep(Duration::from_millis(20)).await;
        }
    };
    let drains = async {
        for name in ["a", "b"] {
            let mut command = Command::new(env!("CARGO_BIN_EXE_skiff"));
            command.args(["hosts", "drain", name, "--nodes", &addresses.join(",")]);
            let output = command.kill_on_drop(true).output().await.unwrap();
            let text = output_text(&output);
            assert!(output.status.success() && text.contains("moved 12 of 12"), "{text}");
            assert!(text.contains("avoided `full`, which has a full"), "{text}");
            assert!(text.contains("avoided `faulty`") && text.contains("a faulty build"), "{text}");
        }
        is_done.set(true);
    };
    tokio::join!(load, drains);

    let retired =
        async || working_replicas(&client, &addresses[..2]).await.iter().all(|it| *it == 0);
    eventually_async("the deletions", retired).await;
    // Only the new hosts remain, so every quorum needs both.
    for process in &mut processes[..3] {
        process.kill().await.unwrap();
    }
    for number in 0..written.take() {
        let shard = client.group(number % SHARDS + 1);
        let value = shard.query(Consistency::Linearizable, number.to_string()).await.unwrap();
        assert_eq!(value.as_deref(), Some("stored"), "key {number}");
    }
}
