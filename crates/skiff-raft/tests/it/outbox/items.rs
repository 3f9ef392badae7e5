//! The limits of emitted items.

use skiff::{Emitted, Emitter, FeedError, Raw};
use skiff_wal::disk::sim::SimDisk;

use super::{Engine, Mailer, Subject, consume, start};
use crate::common::soon;

#[test]
fn the_limit_counts_all_items_of_a_command() {
    for (excess, expected) in [(0, Some(2)), (1, None)] {
        let mut emitter = Emitter::<Mailer>::default();
        emitter.emit(&Raw::from(vec![0; Emitted::BYTES_MAX - 8 + excess]));
        emitter.emit(&Raw::default());
        assert_eq!(emitter.finish().decode::<Raw>().ok().map(|items| items.len()), expected);
    }
}

#[tokio::test]
async fn oversized_or_mistyped_items_fail_only_their_consumer() {
    let node = start::<Engine>(&SimDisk::new()).await;
    let before = node.cursor();
    node.command(9_000_002).await.unwrap();
    let mut feed = node.feed_from(node.cursor()).await.unwrap();
    node.command(1).await.unwrap();
    let error = consume(&node, before).await.unwrap_err();
    assert!(error.to_string().contains("exceed the limit of 16777216"), "{error}");
    let item = feed.next().await.unwrap().unwrap();
    assert!(matches!(item.emitted::<u64>(), Err(FeedError::UndecodableItems { .. })));
    assert_eq!(item.emitted::<String>().unwrap(), ["0"]);
    node.stop().await.unwrap();
}

#[tokio::test]
async fn an_item_outside_a_command_stops_the_node_before_its_batch_is_stored() {
    let disk = SimDisk::new();
    let node = start::<Engine>(&disk).await;
    node.command(-1).await.unwrap_err();
    let error = soon("the stop", node.stopped()).await.unwrap_err();
    assert!(error.to_string().contains("outside a command"), "{error}");
    assert_eq!(Engine::open(&disk).sum(), 0);
}
