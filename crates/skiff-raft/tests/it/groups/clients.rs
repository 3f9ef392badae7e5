//! Clients of a group whose number is used again, or whose replicas restart or are replaced.

use std::time::Duration;

use futures_util::future::join_all;
use skiff::{Client, Consistency, Host, Node, Outcome, recover::Recovery};

use super::{Site, alone, counter, fast_counter, fastest_counter};
use crate::common::{Counter, TIMEOUT, eventually};

/// A client with sessions, for the first `count` hosts.
fn client_of(site: &Site, count: usize) -> Client<Counter> {
    let client = Client::new("skiff", &site.addresses[..count]).unwrap();
    client.with_timeout(TIMEOUT).exactly_once(10 * TIMEOUT)
}

async fn delete(host: &Host, node: &Node<Counter>, group: u64) {
    node.stop().await.unwrap();
    host.force_delete(group).await.unwrap();
}

async fn value(node: &Node<Counter>) -> i64 {
    let read = async || node.read(Consistency::Linearizable, |counter| counter.value).await;
    eventually("a read", read).await
}

/// Asserts that a command waits for its whole timeout, and has no effect.
async fn assert_times_out(handle: &Client<Counter>) {
    let handle = handle.clone().with_timeout(Duration::from_secs(2));
    let error = handle.command(1_000).await.unwrap_err();
    assert_eq!((error.code(), error.outcome()), ("ETIMEOUT", Outcome::NotApplied), "{error}");
}

/// Asserts that a command of this handle to group 1 has no effect, and that the error has a remedy.
async fn assert_refused(handle: &Client<Counter>) {
    let error = handle.command(1_000).await.unwrap_err();
    assert_eq!((error.code(), error.outcome()), ("EOTHERINSTANCE", Outcome::NotApplied), "{error}");
    assert!(error.to_string().contains("group(1)"), "{error}");
}

#[tokio::test]
async fn a_new_handle_reaches_a_group_that_was_created_again_and_an_old_one_does_not() {
    let site = Site::new();
    let hosts = join_all((0..3).map(|at| site.start(site.builder(at), 2))).await;
    let client = client_of(&site, 3);
    let old = client.group(1);
    let neighbour = client.group(2);
    assert_eq!(old.command(5).await, Ok(5));
    assert_eq!(neighbour.command(7).await, Ok(7));

    join_all(hosts.iter().map(|(host, nodes)| delete(host, &nodes[0], 1))).await;
    let create = |host| fast_counter(host, 1).peers(&site.addresses[..3]).start();
    let nodes = join_all(hosts.iter().map(|(host, _)| create(host))).await;

    assert_eq!(client.group(1).command(1).await, Ok(1));
    assert_refused(&old).await;
    assert_eq!(value(nodes[0].as_ref().unwrap()).await, 1);
    assert_eq!(neighbour.command(1).await, Ok(8));
}

/// A connection has at most 16 channels to one group, so old handles must release theirs.
#[tokio::test]
async fn old_handles_do_not_lock_new_ones_out() {
    let site = Site::new();
    let host = site.builder(0).start().await.unwrap();
    let client = client_of(&site, 1);
    let mut handles = Vec::new();
    for _ in 0..18 {
        let node = alone(fastest_counter(&host, 1)).await;
        let handle = client.group(1);
        assert_eq!(handle.command(1).await, Ok(1));
        handles.push(handle);
        delete(&host, &node, 1).await;
    }
    assert_refused(&handles[0]).await;
}

#[tokio::test]
async fn a_new_handle_reaches_a_group_that_was_recovered_and_imported() {
    let site = Site::new();
    let host = site.builder(0).start().await.unwrap();
    let node = alone(counter(&host, 1)).await;
    let client = client_of(&site, 1);
    let old = client.group(1);
    assert_eq!(old.command(5).await, Ok(5));
    delete(&host, &node, 1).await;

    let dir = site.dir.path().join("survivor");
    let survivor = super::standalone_a().data_dir(&dir).state_machine(Counter::default());
    let survivor = alone(survivor).await;
    survivor.command(20).await.unwrap();
    survivor.stop().await.unwrap();
    Recovery::new(&dir).plan().unwrap().execute().unwrap();
    host.import(1, dir).await.unwrap();
    let node = counter(&host, 1).forbid_bootstrap().start().await.unwrap();

    assert_refused(&old).await;
    assert_eq!(client.group(1).command(1).await, Ok(21));
    assert_eq!(value(&node).await, 21);
}

#[tokio::test]
async fn a_client_must_forget_a_group_that_an_unreachable_host_may_still_run() {
    let site = Site::new();
    let host = site.builder(0).start().await.unwrap();
    let node = alone(counter(&host, 1)).await;
    // The second host never starts.
    let client = client_of(&site, 2);
    let old = client.group(1);
    assert_eq!(old.command(5).await, Ok(5));
    delete(&host, &node, 1).await;
    let node = alone(counter(&host, 1)).await;

    let error = client.group(1).command(1_000).await.unwrap_err();
    assert!(error.to_string().contains("`forget_group(1)`"), "{error}");
    client.forget_group(1);
    assert_eq!(client.group(1).command(1).await, Ok(1));
    assert_refused(&old).await;
    assert_eq!(value(&node).await, 1);
}

#[tokio::test]
async fn a_new_handle_is_refused_while_both_instances_run() {
    let site = Site::new();
    let hosts = join_all((0..2).map(async |at| site.builder(at).start().await.unwrap())).await;
    let first = alone(counter(&hosts[0], 1)).await;
    let client = client_of(&site, 2);
    assert_eq!(client.group(1).command(5).await, Ok(5));
    let second = alone(counter(&hosts[1], 1)).await;
    client.group(1).status(&site.addresses[1]).await.unwrap();
    assert_refused(&client.group(1)).await;

    let old = client.group(1);
    delete(&hosts[0], &first, 1).await;
    let is_absent = async || old.connection_errors().iter().any(|error| error.no_group);
    eventually("the deletion to reach the client", is_absent).await;
    assert_eq!(client.group(1).command(1).await, Ok(1));
    assert_eq!(value(&second).await, 1);
}

#[tokio::test]
async fn handles_survive_a_restart_of_the_same_instance() {
    let site = Site::new();
    let host = site.builder(0).start().await.unwrap();
    let node = alone(counter(&host, 1)).await;
    let client = client_of(&site, 1);
    let old = client.group(1);
    assert_eq!(old.command(5).await, Ok(5));
    node.stop().await.unwrap();

    let during_outage = client.group(1);
    assert_times_out(&client.group(1)).await;
    let _node = alone(counter(&host, 1)).await;
    let connected = async || old.status(&site.addresses[0]).await;
    eventually("a connection", connected).await;
    assert_eq!(during_outage.command(1).await, Ok(6));
    assert_eq!(old.command(1).await, Ok(7));
}

/// A replica that waits for its peers names no instance, and may hold a request until it has one.
#[tokio::test]
async fn an_old_handle_sends_nothing_to_a_replica_that_has_no_instance_yet() {
    let site = Site::new();
    let hosts = join_all((0..2).map(async |at| site.builder(at).start().await.unwrap())).await;
    let node = alone(counter(&hosts[0], 1)).await;
    let client = Client::<Counter>::new("skiff", &site.addresses[..1]).unwrap();
    let old = client.with_timeout(TIMEOUT).group(1);
    assert_eq!(old.command(5).await, Ok(5));
    delete(&hosts[0], &node, 1).await;

    let create = async |host| {
        let node = fast_counter(host, 1).forward_commands(true).peers(&site.addresses[..2]);
        node.start().await.unwrap()
    };
    let waiting = create(&hosts[0]).await;
    eventually("a connection", async || old.status(&site.addresses[0]).await).await;
    let ((), _second) = tokio::join!(biased; assert_refused(&old), create(&hosts[1]));
    assert_eq!(value(&waiting).await, 0);
}

#[tokio::test]
async fn a_request_waits_for_a_stored_group_until_it_starts_or_is_deleted() {
    let site = Site::new();
    let host = site.builder(0).start().await.unwrap();
    let _nodes = join_all([1, 2].map(|group| alone(counter(&host, group)))).await;
    host.stop().await.unwrap();
    let hosts = join_all((0..2).map(async |at| site.builder(at).start().await.unwrap())).await;
    let client = client_of(&site, 2);
    let [started, deleted, unknown] = [1, 2, 3].map(|group| client.group(group));
    assert_eq!(unknown.command(1).await.unwrap_err().code(), "EGROUP");

    let operate = async {
        assert_times_out(&started).await;
        let error = started.status(hosts[0].address()).await.unwrap_err();
        assert_eq!(error.code(), "EGROUP");
        assert!(error.to_string().contains("is stored"), "{error}");
        hosts[0].force_delete(2).await.unwrap();
        alone(counter(&hosts[0], 1)).await
    };
    let (written, refused, _node) = tokio::join!(started.command(1), deleted.command(1), operate);
    assert_eq!(written, Ok(1));
    assert_eq!(refused.unwrap_err().code(), "EGROUP");
}

#[tokio::test]
async fn a_replacement_under_the_same_name_succeeds_and_can_be_repeated() {
    let site = Site::new();
    let hosts = site.three(12).await;
    let (host, nodes) = &hosts[2];
    let client = site.client();
    let replace = async |(group, old)| {
        delete(host, old, group).await;
        let new = fast_counter(host, group).forbid_bootstrap().start().await.unwrap();
        for attempt in 1..=3 {
            let result = client.group(group).replace("c", host.address()).await;
            assert_eq!(result, Ok(()), "group {group}, attempt {attempt}");
        }
        eventually("a voter", async || new.status().await.voter).await;
    };
    join_all((1..).zip(nodes).map(replace)).await;
}

#[tokio::test]
async fn a_client_learns_only_the_hosts_of_members_and_keeps_to_its_instances_there() {
    let site = Site::new();
    let hosts = join_all((0..3).map(async |at| site.builder(at).start().await.unwrap())).await;
    let [given, learned, foreign] = &hosts[..] else { unreachable!() };
    let start = async |host, group| alone(fast_counter(host, group)).await;
    let (moved, shared, stored, _unrelated, _foreign) = tokio::join!(
        start(learned, 1),
        start(given, 2),
        start(given, 3),
        start(learned, 3),
        start(foreign, 4)
    );
    stored.stop().await.unwrap();
    shared.join(foreign.address());
    let _member = fast_counter(learned, 2).forbid_bootstrap().start().await.unwrap();
    shared.add_voter(learned.address()).await.unwrap();
    let client = client_of(&site, 1);
    let old = client.group(1);
    assert_eq!(eventually("the discovery", async || old.command(5).await).await, 5);

    let absent = client.group(4);
    assert_eq!(absent.command(1).await.unwrap_err().code(), "EGROUP");
    assert_times_out(&client.group(3)).await;
    eventually("the search's links to close", async || absent.connection_errors().len() == 1).await;

    delete(learned, &moved, 1).await;
    let _again = start(learned, 1).await;
    eventually("a connection", async || old.status(learned.address()).await).await;
    assert_refused(&old).await;
    assert_eq!(client.group(1).command(1).await, Ok(1));

    learned.stop().await.unwrap();
    assert_eq!(client.group(5).command(1).await.unwrap_err().code(), "EGROUP");
}
