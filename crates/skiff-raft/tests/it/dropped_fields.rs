//! A field is added, renamed or removed, with and without a new version.

use std::{marker::PhantomData, sync::Arc, time::Duration};

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use skiff::{
    At, Builder, Client, Consistency, Node, Outcome, Snapshots, StateMachine,
    storage::MemoryPersistence, transport::MemoryNetwork,
};
use tokio::time::sleep;

use crate::common::{NAMES, TIMEOUT, eventually, node_on, soon};

/// Three members that keep their data when they restart with another program.
#[derive(Default)]
struct Cluster {
    network: MemoryNetwork,
    stores: [Arc<MemoryPersistence>; 3],
}

impl Cluster {
    fn builder<M: Snapshots + Default>(&self, member: usize) -> Builder<M> {
        let builder = node_on(&self.network, NAMES[member], M::default()).peers(NAMES);
        builder.persistence(Arc::clone(&self.stores[member])).forward_commands(true)
    }

    async fn start<M: Snapshots + Default>(&self, member: usize) -> Node<M> {
        let node = self.builder(member).start().await.unwrap();
        soon("the replay", node.replayed()).await.unwrap();
        node
    }

    async fn start_all<M: Snapshots + Default>(&self) -> [Node<M>; 3] {
        tokio::join!(self.start(0), self.start(1), self.start(2)).into()
    }

    /// The message with which a program fails on this member's data.
    async fn failure<M: Snapshots + Default>(&self, member: usize) -> String {
        match self.builder::<M>(member).start().await {
            Ok(node) => soon("the stop", node.stopped()).await.unwrap_err().to_string(),
            Err(error) => error.to_string(),
        }
    }

    fn client<M: Snapshots>(&self) -> Client<M> {
        let client = Client::with_transport(self.network.transport(), "skiff", NAMES);
        client.unwrap().with_timeout(TIMEOUT)
    }

    async fn lead(&self, member: usize) {
        let client = self.client::<Shop<Sale, 0>>();
        eventually("a transfer", async || client.transfer_leadership(Some(NAMES[member])).await)
            .await;
    }
}

async fn stop_all<M: Snapshots>(nodes: impl IntoIterator<Item = Node<M>>) {
    for node in nodes {
        node.stop().await.unwrap();
    }
}

#[track_caller]
fn assert_names_remedies(message: &str, field: &str) {
    for part in [&format!("`{field}`"), &format!("alias = \"{field}\""), "`VERSION`"] {
        assert!(message.contains(part), "{message}");
    }
}

trait Data: Clone + Default + Serialize + DeserializeOwned + Send + Sync + 'static {}
impl<T: Clone + Default + Serialize + DeserializeOwned + Send + Sync + 'static> Data for T {}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Sale {
    amount: u64,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Discounted {
    amount: u64,
    discount: Option<u64>,
}

/// Has a field with a value that does not affect the price.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Noted {
    amount: u64,
    #[serde(default)]
    note: String,
}

fn noted(amount: u64) -> Noted {
    Noted { amount, note: "thanks".to_owned() }
}

trait Order: Data {
    fn price(self) -> u64;
}

impl Order for Sale {
    fn price(self) -> u64 {
        self.amount
    }
}

impl Order for Discounted {
    fn price(self) -> u64 {
        self.amount - self.discount.unwrap_or(0)
    }
}

impl Order for Noted {
    fn price(self) -> u64 {
        self.amount
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Shop<O, const V: u32> {
    balance: u64,
    #[serde(skip)]
    order: PhantomData<O>,
}

impl<O: Order, const V: u32> StateMachine for Shop<O, V> {
    type Command = O;
    type Response = u64;
    const VERSION: u32 = V;

    fn apply(&mut self, order: O, _: At) -> u64 {
        self.balance += order.price();
        self.balance
    }
}

async fn balance<O: Order, const V: u32>(node: &Node<Shop<O, V>>) -> u64 {
    soon("a read", node.read(Consistency::Linearizable, |shop| shop.balance)).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn an_old_leader_refuses_a_new_field_once_it_is_used() {
    let cluster = Cluster::default();
    let [a, b, c] = cluster.start_all::<Shop<Sale, 0>>().await;
    a.stop().await.unwrap();
    let a = cluster.start::<Shop<Discounted, 0>>(0).await;
    cluster.lead(1).await;

    assert_eq!(a.command(Discounted { amount: 5, discount: None }).await.unwrap(), 5);
    let sale = Discounted { amount: 100, discount: Some(30) };
    let client = cluster.client::<Shop<Discounted, 0>>();
    for result in [a.command(sale.clone()).await, client.command_once(sale).await] {
        let error = result.unwrap_err();
        assert_eq!((error.code(), error.outcome()), ("EUNDECODABLE", Outcome::NotApplied));
        assert_names_remedies(&error.to_string(), "discount");
    }
    assert_eq!([balance(&a).await, balance(&b).await, balance(&c).await], [5; 3]);
}

#[tokio::test(start_paused = true)]
async fn an_old_member_stops_on_a_new_field_and_applies_it_after_its_upgrade() {
    type New = Shop<Discounted, 0>;
    let cluster = Cluster::default();
    let (a, _b, old) = tokio::join!(
        cluster.start::<New>(0),
        cluster.start::<New>(1),
        cluster.start::<Shop<Sale, 0>>(2)
    );
    cluster.lead(0).await;
    assert_eq!(a.command(Discounted { amount: 100, discount: Some(30) }).await.unwrap(), 70);
    let error = soon("the stop", old.stopped()).await.unwrap_err();
    assert_names_remedies(&error.to_string(), "discount");
    drop(old);
    assert_eq!(balance(&cluster.start::<New>(2).await).await, 70);
}

#[tokio::test(start_paused = true)]
async fn a_new_version_may_remove_a_field_of_a_command() {
    let cluster = Cluster::default();
    let old = cluster.start_all::<Shop<Noted, 0>>().await;
    let client = cluster.client::<Shop<Noted, 0>>();
    let mut new = Vec::new();
    for (member, node) in old.into_iter().enumerate() {
        client.command_once(noted(1)).await.unwrap();
        node.stop().await.unwrap();
        assert_names_remedies(&cluster.failure::<Shop<Sale, 0>>(member).await, "note");
        new.push(cluster.start::<Shop<Sale, 1>>(member).await);
    }
    sleep(Duration::from_secs(10)).await;
    // Now the field is a mistake again.
    assert_eq!(client.command_once(noted(1)).await.unwrap_err().code(), "EUNDECODABLE");
    for node in &new {
        assert_eq!(balance(node).await, 3);
    }
}

/// The new program sends its field before any leader has had the time to record its version.
#[tokio::test(start_paused = true)]
async fn a_new_version_may_send_a_field_that_old_members_can_skip() {
    for leads in [true, false] {
        let cluster = Cluster::default();
        let [a, b, c] = cluster.start_all::<Shop<Sale, 0>>().await;
        cluster.lead(usize::from(!leads)).await;
        if leads {
            // Only `a` has this entry, so it wins the next election against `b`.
            b.stop().await.unwrap();
            a.command(Sale { amount: 0 }).await.unwrap();
            c.stop().await.unwrap();
        }
        a.stop().await.unwrap();
        let a = cluster.builder::<Shop<Noted, 1>>(0).start().await.unwrap();
        let b = if leads { cluster.builder(1).start().await.unwrap() } else { b };
        let sold = soon("a sale", a.command(noted(7))).await;
        assert_eq!(sold.unwrap(), 7);
        assert_eq!(balance(&b).await, 7);
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Mail {
    mail: Option<String>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Renamed {
    email: Option<String>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Aliased {
    #[serde(alias = "mail")]
    email: Option<String>,
}

/// The row before it had the field.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Earlier {}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Table<R, const V: u32 = 0, const VERIFY: bool = true> {
    rows: Vec<R>,
}

impl<R: Data, const V: u32, const VERIFY: bool> StateMachine for Table<R, V, VERIFY> {
    type Command = R;
    type Response = ();
    const VERSION: u32 = V;
    const VERIFY_SNAPSHOTS: bool = VERIFY;

    fn apply(&mut self, row: R, _: At) {
        self.rows.push(row);
    }
}

async fn with_ten_rows_in_snapshots() -> Cluster {
    let cluster = Cluster::default();
    let nodes = cluster.start_all::<Table<Mail>>().await;
    for row in 0..10 {
        nodes[0].command(Mail { mail: Some(format!("{row}@example.com")) }).await.unwrap();
    }
    for node in &nodes {
        node.read(Consistency::Linearizable, |_| ()).await.unwrap();
        node.snapshot().await.unwrap();
    }
    stop_all(nodes).await;
    cluster
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_with_a_renamed_field_needs_an_alias() {
    let cluster = with_ten_rows_in_snapshots().await;
    let unverified = cluster.failure::<Table<Renamed, 0, false>>(1).await;
    let rolled_back = cluster.failure::<Table<Earlier>>(2).await;
    for message in [cluster.failure::<Table<Renamed>>(0).await, unverified, rolled_back] {
        assert!(message.contains("the snapshot has"), "{message}");
        assert_names_remedies(&message, "mail");
    }
    for node in &cluster.start_all::<Table<Aliased>>().await {
        let addresses =
            |table: &Table<Aliased>| table.rows.iter().flat_map(|row| &row.email).count();
        assert_eq!(node.read(Consistency::Linearizable, addresses).await.unwrap(), 10);
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_version_may_remove_a_field_of_the_state() {
    let cluster = with_ten_rows_in_snapshots().await;
    for node in &cluster.start_all::<Table<Earlier, 1>>().await {
        let rows = node.read(Consistency::Linearizable, |table| table.rows.len());
        assert_eq!(rows.await.unwrap(), 10);
    }
}
