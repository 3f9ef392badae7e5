//! Three members of `skiff etcd`, some of which are lost or move.

use std::process::Command;

use serde_json::Value;

use super::{
    KEY, call,
    command_line::{read, spawn, write},
    curl, until, url_of,
};
use crate::{
    common::{Server, finish, free_address, output_text},
    site::Site,
};

const NAMES: [&str; 3] = ["a", "b", "c"];

struct Members {
    site: Site,
    addresses: [String; 3],
}

impl Members {
    fn new() -> Self {
        Self { site: Site::new(), addresses: NAMES.map(|_| free_address()) }
    }

    fn flags(&self, member: usize) -> String {
        let all = NAMES.iter().zip(&self.addresses).map(|(name, at)| format!("{name}=http://{at}"));
        let url = format!("http://{}", self.addresses[member]);
        format!(
            "--name {} --listen-peer-urls {url} --initial-advertise-peer-urls {url} \
             --initial-cluster {} --heartbeat-interval 50 --election-timeout 500",
            NAMES[member],
            all.collect::<Vec<_>>().join(",")
        )
    }

    /// Starts all members, and waits until each has the key.
    fn start(&self) -> [Server; 3] {
        let mut servers = [0, 1, 2].map(|member| spawn(&self.site, &self.flags(member)));
        write(&mut servers[0]);
        servers.iter_mut().for_each(read);
        servers
    }
}

fn members_of(server: &mut Server) -> Vec<Value> {
    let list = call(&url_of(server), "cluster/member/list", r#"{"linearizable":true}"#);
    list["members"].as_array().unwrap().clone()
}

fn fetch(url: &str, options: &[&str]) -> String {
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--noproxy", "*"]).args(options).arg(url);
    output_text(&finish(curl))
}

#[test]
fn a_survivor_sends_a_snapshot_and_forces_a_new_cluster() {
    let members = Members::new();
    let [mut survivor, b, c] = members.start();
    drop([b, c]);
    let url = format!("{}/v3/maintenance/snapshot", url_of(&mut survivor));
    let snapshot = fetch(&url, &["--data", "{}"]);
    assert!(snapshot.contains("blob") && !snapshot.contains("error"), "{snapshot}");
    survivor.wait_for_line("only the writes that this member has applied");
    drop(survivor);

    let forced = format!("{} --force-new-cluster", members.flags(0));
    let mut survivor = spawn(&members.site, &forced);
    read(&mut survivor);
    write(&mut survivor);
    assert_eq!(members_of(&mut survivor).len(), 1);
    let before = call(&url_of(&mut survivor), "kv/range", KEY)["header"].clone();
    drop(survivor);

    // A flag that stays in a manifest starts no further instance.
    let after = call(&url_of(&mut spawn(&members.site, &forced)), "kv/range", KEY);
    for field in ["cluster_id", "revision"] {
        assert_eq!(after["header"][field], before[field]);
    }
}

#[test]
fn a_new_cluster_is_not_forced_beside_a_leader() {
    let members = Members::new();
    let [a, mut b, _c] = members.start();
    drop(a);
    write(&mut b);
    let line = format!("etcd {} --force-new-cluster", members.flags(0));
    members.site.fails(&line, 1, "--force-new-cluster: the cluster has a leader");
    assert_eq!(members_of(&mut spawn(&members.site, &members.flags(0))).len(), 3);
}

#[test]
fn a_removal_that_would_cost_the_quorum_is_refused_with_the_reason() {
    let members = Members::new();
    let [mut a, _b, c] = members.start();
    let listed = members_of(&mut a);
    let removal = |name| {
        let member = listed.iter().find(|member| member["name"] == name).unwrap();
        format!(r#"{{"ID":{}}}"#, member["ID"])
    };
    drop(c);
    write(&mut a);
    let url = url_of(&mut a);
    let refusal = curl(&url, "cluster/member/remove", &removal("b"), &[]).unwrap();
    let message = refusal["message"].as_str().unwrap();
    assert!(
        message.starts_with("etcdserver: unhealthy cluster") && message.contains("`c`"),
        "{message}"
    );
    call(&url, "cluster/member/remove", &removal("c"));
}

#[test]
fn no_url_of_a_new_member_may_be_a_members() {
    let site = Site::new();
    let mut server = spawn(&site, &format!("--listen-peer-urls http://{}", site.address));
    write(&mut server);
    let url = url_of(&mut server);
    let add = |urls: [&str; 2]| {
        let request = format!(r#"{{"peerURLs":["http://{}","http://{}"]}}"#, urls[0], urls[1]);
        curl(&url, "cluster/member/add", &request, &[]).unwrap().to_string()
    };
    let [first, second, third] = [(); 3].map(|()| free_address());
    assert!(add([&first, &site.address]).contains("Peer URLs already exists"));
    assert!(add([&first, &second]).contains("header"));
    assert!(add([&third, &second]).contains("Peer URLs already exists"));
}

#[test]
fn members_that_all_move_at_once_find_each_other_and_count_their_traffic() {
    let mut members = Members::new();
    drop(members.start());
    members.addresses = NAMES.map(|_| free_address());
    let [mut a, _b, _c] = members.start();
    for address in &members.addresses {
        until(|| Value::from(members_of(&mut a)).to_string().find(address));
    }

    let url = format!("{}/metrics", url_of(&mut a));
    for series in [
        "etcd_network_peer_sent_bytes_total ",
        "etcd_network_peer_received_bytes_total ",
        "process_cpu_seconds_total ",
    ] {
        until(|| {
            let metrics = fetch(&url, &[]);
            let value = metrics.lines().find_map(|line| line.strip_prefix(series))?;
            (value.parse::<f64>().unwrap() > 0.0).then_some(())
        });
    }
}
