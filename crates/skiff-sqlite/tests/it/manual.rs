//! The README's example of a new command, deployed on three nodes.

use std::{fs, path::Path};

use serde::{Deserialize, Serialize};
use skiff::{At, Client, CommandError, Consistency, Node};
use skiff_sqlite::{
    Application, Migration, Sqlite, Transaction,
    rusqlite::{self, Connection},
};
use skiff_test_support::{TIMEOUT, eventually_async, free_address};
use tempfile::tempdir;

use crate::harness::FILE;

#[derive(Serialize, Deserialize)]
enum OldOrder {
    Sell(u32),
}

struct OldShop;

impl Application for OldShop {
    type Command = OldOrder;
    type Response = usize;
    type Query = ();
    type Answer = u32;

    const SCHEMA: &str = "CREATE TABLE sales (amount INT)";

    fn apply(db: &mut Transaction<'_>, order: OldOrder, _: At) -> rusqlite::Result<usize> {
        let OldOrder::Sell(amount) = order;
        db.execute("INSERT INTO sales VALUES (?)", [amount])
    }

    fn query(db: &Connection, (): ()) -> rusqlite::Result<u32> {
        db.query_row("SELECT sum(amount) FROM sales", [], |row| row.get(0))
    }
}

#[derive(Serialize, Deserialize)]
enum Order {
    Sell(u32),
    Refund(u32),
}

struct Shop;

impl Application for Shop {
    const VERSION: u32 = 1;
    const SCHEMA: &str = "CREATE TABLE sales (amount INT); CREATE TABLE refunds (amount INT)";
    const MIGRATIONS: &[Migration] = &[Migration::sql(0, 1, "CREATE TABLE refunds (amount INT)")];

    fn required_version(order: &Order) -> u32 {
        if matches!(order, Order::Refund(_)) { 1 } else { 0 }
    }

    fn apply(db: &mut Transaction<'_>, order: Order, _: At) -> rusqlite::Result<usize> {
        match order {
            Order::Sell(amount) => db.execute("INSERT INTO sales VALUES (?)", [amount]),
            Order::Refund(amount) => db.execute("INSERT INTO refunds VALUES (?)", [amount]),
        }
    }

    // The associated types and `query` are unchanged.
    type Command = Order;
    type Response = usize;
    type Query = ();
    type Answer = u32;

    fn query(db: &Connection, (): ()) -> rusqlite::Result<u32> {
        OldShop::query(db, ())
    }
}

async fn start<A: Application>(root: &Path, peers: &[String], number: usize) -> Node<Sqlite<A>> {
    let dir = root.join(number.to_string());
    let file = dir.join(FILE);
    let builder = Node::builder().state_machine_with(|| Sqlite::<A>::open(file)).data_dir(dir);
    builder.listen(&peers[number]).peers(peers).start().await.unwrap()
}

#[test]
fn the_page_shows_this_program() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("README.md");
    let page = fs::read_to_string(path).unwrap();
    let (_, section) = page.split_once("\n### A new command\n").unwrap();
    let (_, block) = section.split_once("```rust,ignore\n").unwrap();
    let (excerpt, _) = block.split_once("}\n```").unwrap();
    assert!(include_str!("manual.rs").contains(excerpt), "{excerpt}");
}

#[tokio::test]
async fn refunds_work_once_the_last_member_is_upgraded() {
    let root = tempdir().unwrap();
    let peers = [(); 3].map(|()| free_address());
    let mut old = Vec::new();
    for number in 0..3 {
        old.push(start::<OldShop>(root.path(), &peers, number).await);
    }
    for member in &old {
        member.ready_within(TIMEOUT).await.unwrap();
    }
    let client = Client::<Sqlite<Shop>>::new("skiff", &peers).unwrap().with_timeout(TIMEOUT);

    let mut new = Vec::new();
    for (number, member) in old.into_iter().enumerate() {
        assert_eq!(client.command_once(Order::Sell(10)).await.unwrap(), Ok(1));
        let refund = client.command_once(Order::Refund(5)).await;
        assert!(matches!(refund, Err(CommandError::UpgradeRequired { .. })), "{refund:?}");
        member.stop().await.unwrap();
        let member = start::<Shop>(root.path(), &peers, number).await;
        member.ready_within(TIMEOUT).await.unwrap();
        new.push(member);
    }

    let refund = async || client.command_once(Order::Refund(5)).await;
    assert_eq!(eventually_async("a refund", refund).await, Ok(1));
    for member in &new {
        let read = async || member.read(Consistency::Linearizable, Sqlite::view).await;
        let view = eventually_async("a view", read).await.unwrap();
        assert_eq!(Shop::query(&view, ()), Ok(30));
        let refunded = view.query_row("SELECT sum(amount) FROM refunds", [], |row| row.get(0));
        assert_eq!(refunded, Ok(5_u32));
    }
    for member in new {
        member.stop().await.unwrap();
    }
}
