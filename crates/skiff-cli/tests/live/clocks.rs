//! Wall clocks that jump forwards and backwards while the nodes run.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use skiff::Consistency;
use skiff_kv::Query;

use crate::{
    clients::{ATTEMPT, get},
    cluster::Cluster,
    common::{output_text, skip},
    history::End,
    partitions::leader_alone,
    store::{Action, Op},
};

/// A wall clock for each node, offset from the host's clock by `libfaketime`.
pub(crate) struct WallClocks {
    library: PathBuf,
    directory: tempfile::TempDir,
}

impl WallClocks {
    /// Returns `None`, and reports the test as skipped, if `libfaketime` is not installed.
    pub(crate) fn new() -> Option<Self> {
        let places = ["/usr/lib/x86_64-linux-gnu", "/usr/lib/aarch64-linux-gnu", "/usr/lib64"];
        let library = places.map(|place| Path::new(place).join("faketime/libfaketime.so.1"));
        let Some(library) = library.into_iter().find(|library| library.exists()) else {
            skip("libfaketime is not installed");
            return None;
        };
        let clocks = Self { library, directory: tempfile::tempdir().unwrap() };
        clocks.set(0, -3600);
        let mut date = Command::new("date");
        clocks.give(0, date.arg("+%s"));
        let shown = output_text(&date.output().unwrap());
        let is = output_text(&run_date());
        let behind = is.trim().parse::<u64>().unwrap() - shown.trim().parse::<u64>().unwrap();
        assert!(behind >= 3599, "{} sets no clock", clocks.library.display());
        clocks.set(0, 0);
        Some(clocks)
    }

    fn file(&self, node: usize) -> PathBuf {
        self.directory.path().join(node.to_string())
    }

    /// Sets the offset of the node's wall clock, in seconds.
    fn set(&self, node: usize, seconds: i64) {
        let new = self.directory.path().join("new");
        fs::write(&new, format!("{seconds:+}\n")).unwrap();
        fs::rename(new, self.file(node)).unwrap();
    }

    /// Makes `program` use the wall clock of `node`.
    pub(crate) fn give(&self, node: usize, program: &mut Command) {
        if !self.file(node).exists() {
            self.set(node, 0);
        }
        program
            .env("LD_PRELOAD", &self.library)
            .env("FAKETIME_TIMESTAMP_FILE", self.file(node))
            .env("FAKETIME_NO_CACHE", "1")
            .env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
    }
}

fn run_date() -> std::process::Output {
    Command::new("date").arg("+%s").output().unwrap()
}

/// Election timeouts that are long enough for a slow host to cause no election.
pub(crate) const LONG_TIMEOUTS: &[&str] =
    &["--min-election-timeout-ms", "2000", "--max-election-timeout-ms", "3000"];

const LEASED: &[&str] =
    &["--min-election-timeout-ms=2000", "--max-election-timeout-ms=3000", "--lease-reads=0.01"];

/// A lease that is measured on the wall clock grows when that clock is set back, and a deposed
/// leader then serves stale data.
#[test]
fn lease_not_by_wall_clock() {
    let Some(clocks) = WallClocks::new() else { return };
    let cluster = Cluster::bootstrapped_by(3, |_| LEASED, Some(clocks));
    let clients = cluster.clients();
    cluster.history.wait_for_more(100);
    let leader = cluster.leader();
    let term = || cluster.status((leader + 1) % 3).map(|status| status.term);
    let before = term();
    for (node, seconds) in [leader, (leader + 1) % 3].into_iter().flat_map(|n| [(n, -1), (n, 3600)])
    {
        cluster.clocks().set(node, seconds);
        cluster.history.wait_for_more(100);
        assert_eq!(
            (cluster.leader(), term()),
            (leader, before),
            "the clock of {node}: {seconds} s"
        );
    }

    assert!(cluster.status(leader).is_some_and(|status| status.lease_ms.is_some()));
    cluster.network.cut(leader_alone(3, leader));
    cluster.clocks().set(leader, 3600 - 1);
    let client = cluster.client().with_timeout(ATTEMPT);
    let at = cluster.address(leader);
    let leads = |node: usize| cluster.status(node).is_some_and(|status| status.state == "leader");
    let mut others_led = false;
    while !others_led || leads(leader) {
        others_led |= (0..3).any(|node| node != leader && leads(node));
        for key in 0..3 {
            let key = format!("{key}-0");
            let invoked = cluster.history.now();
            let end = cluster.run(get(&client.clone().with_timeout(ATTEMPT / 10), Some(at), &key));
            assert!(!matches!(end, End::Answered(_)), "it reads, and can ask nobody");
            cluster.history.note(Op { key, action: Action::Get }, invoked, end);
        }
        for consistency in [Consistency::Lease, Consistency::BoundedStale(1)] {
            let query = Query::Get { key: "0-0".to_owned() };
            let client = client.clone().with_timeout(ATTEMPT / 10);
            let read = cluster.run(client.query_at(Some(at), consistency, query));
            assert!(
                read.is_err() || (consistency == Consistency::Lease && !others_led),
                "{read:?}"
            );
        }
    }
    cluster.verify(clients, "wall clocks set back by a second, and ahead by an hour");
}
