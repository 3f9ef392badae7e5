//! An etcd lease lasts exactly as long as its holder renews it, whatever happens to disks and leaders.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

use std::{num::NonZero, time::Duration};

use futures_util::future::join_all;
use prost::Message;
use skiff::{Address, Client, Node};
use skiff_etcd::{
    Config, Server, Store,
    proto::{
        LeaseGrantRequest, LeaseId, LeaseResponse, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
        PutRequest, PutResponse,
    },
};
use skiff_sim_kernel::Machine;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tonic::{Request, Status, client::Grpc, transport::Endpoint};
use tonic_prost::ProstCodec;

use crate::{DATA_DIR, SECOND, run_on, simulate, three_machines, until_power_cut};

const TTL: Duration = Duration::from_secs(5);

async fn serve(machine: Machine, address: String, peers: [String; 3]) {
    let node = Node::builder().state_machine(Store::new()).id(&address).listen(address.as_str());
    let node = node.insecure(true).peers(peers).data_dir(DATA_DIR).forward_commands(true);
    // A put may then wait for longer than a TTL.
    let node = node.command_timeout(3 * TTL).start().await.unwrap();
    let mut config = Config::new(Address::listen(&format!("{}:2379", machine.ip())).unwrap());
    config.insecure = true;
    Server::bind(config).await.unwrap().serve(node).await.unwrap();
}

fn start_servers(machines: [Machine; 3], addresses: &[String; 3]) {
    for (machine, address) in machines.into_iter().zip(addresses.clone()) {
        run_on(machine, serve(machine, address, addresses.clone()));
    }
}

struct Cluster {
    machines: [Machine; 3],
    addresses: [String; 3],
    admin: Client<Store>,
}

impl Cluster {
    async fn call<A: Message + Default + 'static>(
        &self,
        member: usize,
        method: &str,
        request: impl Message + 'static,
    ) -> Result<A, Status> {
        let url = format!("http://{}:2379", self.machines[member].ip());
        let mut grpc = Grpc::new(Endpoint::from_shared(url).unwrap().connect_lazy());
        grpc.ready().await.unwrap();
        let path = format!("/etcdserverpb.{method}").parse().unwrap();
        Ok(grpc.unary(Request::new(request), path, ProstCodec::default()).await?.into_inner())
    }

    async fn grant(&self, member: usize) -> i64 {
        let request = LeaseGrantRequest { ttl: TTL.as_secs().cast_signed(), id: 0 };
        self.call::<LeaseResponse>(member, "Lease/LeaseGrant", request).await.unwrap().id
    }

    /// Whether a renewal succeeds within the time that a holder has for it.
    async fn renews(&self, member: usize, id: i64) -> bool {
        let renewal = self.call::<LeaseResponse>(member, "Lease/LeaseKeepAlive", LeaseId { id });
        matches!(timeout(TTL * 2 / 3, renewal).await, Ok(Ok(response)) if response.ttl > 0)
    }

    async fn exists(&self, member: usize, id: i64) -> bool {
        let request = LeaseTimeToLiveRequest { id, keys: false };
        let response = self.call(member, "Lease/LeaseTimeToLive", request).await;
        response.map(|it: LeaseTimeToLiveResponse| it.ttl >= 0).unwrap()
    }

    async fn status(&self, member: usize) -> skiff::Status {
        self.admin.status(&self.addresses[member]).await.unwrap()
    }

    async fn leader(&self) -> usize {
        let name = self.status(0).await.leader.unwrap();
        self.addresses.iter().position(|address| *address == name).unwrap()
    }

    async fn elect_another(&self) {
        self.admin.transfer_leadership(None).await.unwrap();
        sleep(SECOND / 2).await;
    }

    /// Holds one lease through each member while `fault` runs, and for a TTL more.
    async fn hold_during(&self, duration: Duration, fault: impl Future<Output = ()>) -> [i64; 3] {
        let leases = [self.grant(0).await, self.grant(1).await, self.grant(2).await];
        let end = Instant::now() + duration + TTL;
        let hold = async |(member, id): (usize, i64)| {
            while Instant::now() < end {
                sleep(TTL / 3).await;
                assert!(self.renews(member, id).await, "the holder at {member} has lost its lease");
            }
        };
        tokio::join!(fault, join_all(leases.into_iter().enumerate().map(hold)));
        leases
    }
}

fn with_cluster<F: Future<Output = ()> + Send + 'static>(test: fn(Cluster) -> F) {
    simulate(1, move |client| {
        let (machines, addresses) = three_machines();
        start_servers(machines, &addresses);
        until_power_cut(client, async move {
            sleep(10 * SECOND).await;
            let admin = Client::new("skiff", addresses.clone()).unwrap();
            test(Cluster { machines, addresses, admin }).await;
        });
        machines.into_iter().for_each(Machine::cut_power);
    });
}

#[test_fork::test]
fn leases_outlast_a_stall_of_all_disks_without_entries_and_then_end() {
    with_cluster(|cluster| async move {
        let stall = async { cluster.machines.iter().for_each(|it| it.hang_disk(3 * TTL)) };
        let before = cluster.status(0).await.committed;
        let leases = cluster.hold_during(3 * TTL, stall).await;
        // The cluster's own work, such as a comparison of digests, adds to the three grants.
        let entries = cluster.status(0).await.committed - before;
        assert!(entries <= 5, "36 renewals have made {entries} entries");
        sleep(TTL + SECOND).await;
        for id in leases {
            assert!(!cluster.exists(0, id).await);
        }
    });
}

#[test_fork::test]
fn leases_outlast_a_backlog_of_more_than_their_ttl() {
    with_cluster(|cluster| async move {
        let leader = cluster.leader().await;
        let backlog = async {
            cluster.machines[leader].set_send_rate(NonZero::new(500_000).unwrap());
            let put = PutRequest {
                key: "k".into(),
                value: vec![0; 50_000].into(),
                ..PutRequest::default()
            };
            let began = Instant::now();
            join_all((0..50).map(|_| cluster.call::<PutResponse>(leader, "KV/Put", put.clone())))
                .await;
            assert!(began.elapsed() > TTL, "the backlog has lasted {:?}", began.elapsed());
        };
        cluster.hold_during(2 * TTL, backlog).await;
    });
}

/// The leader crashes right after a renewal, which the lease must outlast by its whole TTL.
async fn renew_before_crash(cluster: Cluster, elections: usize) {
    let id = cluster.grant(0).await;
    for _ in 0..elections {
        cluster.elect_another().await;
    }
    sleep(TTL / 2).await;
    let leader = cluster.leader().await;
    let sent_at = Instant::now();
    assert!(cluster.renews(leader, id).await);
    cluster.machines[leader].cut_power();
    sleep_until(sent_at + TTL - SECOND / 10).await;
    assert!(cluster.exists((leader + 1) % 3, id).await, "the lease has ended early");
}

#[test_fork::test]
fn a_renewal_in_memory_outlasts_its_leader() {
    with_cluster(|cluster| renew_before_crash(cluster, 0));
}

#[test_fork::test]
fn a_renewal_after_several_elections_outlasts_its_leader() {
    with_cluster(|cluster| renew_before_crash(cluster, 2));
}

#[test_fork::test]
fn leases_outlast_a_stall_after_each_of_several_elections() {
    with_cluster(|cluster| async move {
        let faults = async {
            for _ in 0..3 {
                cluster.elect_another().await;
                cluster.machines.iter().for_each(|it| it.hang_disk(2 * TTL));
                sleep(3 * TTL).await;
            }
        };
        cluster.hold_during(9 * TTL, faults).await;
    });
}

#[test_fork::test]
fn an_abandoned_lease_ends_under_repeated_elections() {
    with_cluster(|cluster| async move {
        let id = cluster.grant(0).await;
        let end = Instant::now() + 2 * TTL;
        while Instant::now() < end {
            cluster.elect_another().await;
        }
        assert!(!cluster.exists(0, id).await);
    });
}

#[test_fork::test]
fn an_abandoned_lease_ends_in_a_loop_of_restarts() {
    with_cluster(|cluster| async move {
        let request = LeaseGrantRequest { ttl: 60, id: 0 };
        let lease: LeaseResponse = cluster.call(0, "Lease/LeaseGrant", request).await.unwrap();
        // The second restart begins the last TTL, and three runs of 30 s outlast it.
        for _ in 0..4 {
            cluster.machines.into_iter().for_each(Machine::cut_power);
            start_servers(cluster.machines, &cluster.addresses);
            sleep(30 * SECOND).await;
        }
        assert!(!cluster.exists(0, lease.id).await);
    });
}

#[test_fork::test]
fn a_leader_without_a_quorum_renews_nothing() {
    with_cluster(|cluster| async move {
        let leader = cluster.leader().await;
        let id = cluster.grant(leader).await;
        for other in [1, 2].map(|offset| cluster.machines[(leader + offset) % 3]) {
            cluster.machines[leader].block(other);
            other.block(cluster.machines[leader]);
        }
        assert!(!cluster.renews(leader, id).await);
    });
}
