//! Faults of one group on hosts that run.

use skiff::Host;
use skiff_kv::Kv;
use tokio::runtime::Runtime;

use super::{
    findings::{healthy, induced},
    run,
};
use crate::common::free_address;

#[test]
fn a_wiped_host_lacks_its_replica_until_the_remedy_is_applied() {
    let runtime = Runtime::new().unwrap();
    let root = tempfile::tempdir().unwrap();
    let addresses = [(); 3].map(|()| free_address());
    let start = |at: usize, dir: &str| {
        let host = Host::builder().id(format!("n{at}")).listen(&addresses[at]);
        runtime.block_on(host.data_dir(root.path().join(dir)).start()).unwrap()
    };
    let hosts = [start(0, "a"), start(1, "b"), start(2, "c")];
    let _replicas = hosts.each_ref().map(|host| {
        let replica = host.group(7).state_machine(Kv::default()).peers(&addresses);
        runtime.block_on(replica.start()).unwrap()
    });
    let flags = ["--nodes", &addresses[0], "--group", "7"];
    healthy(&flags);
    let await_finding = |state: &str| {
        let mut found =
            induced(&flags, |found| found.first().is_some_and(|one| one.problem.contains(state)));
        assert!(found[0].problem.contains("the replica on `n2` is missing"), "{found:?}");
        assert!(found.iter().all(|one| !one.problem.contains("is down")), "{found:?}");
        found.remove(0)
    };

    runtime.block_on(hosts[2].stop()).unwrap();
    let wiped = start(2, "empty");
    let finding = await_finding("does not run the group");
    assert!(finding.remedy.contains("forbid_bootstrap()"), "{finding:?}");

    let empty = wiped.group(7).state_machine(Kv::default()).forbid_bootstrap();
    let _empty = runtime.block_on(empty.start()).unwrap();
    assert_eq!(await_finding("only an empty replica").command, finding.command);
    run(&finding.command.split(' ').skip(1).chain(["--timeout=30s"]).collect::<Vec<_>>());
    healthy(&flags);
}
