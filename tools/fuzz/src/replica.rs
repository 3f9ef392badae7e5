//! Fuzzes a replica with input from unknown, duplicate and lying peers and from arbitrary clients,
//! during bootstrap, as a single node and as one of three. Every request gets one response, the
//! work per step is bounded, and a disconnected peer is never reported as connected.

#[path = "../../../crates/skiff-replica/tests/it/world/executor.rs"]
mod executor;
mod node;
mod strangers;

use bytes::Bytes;
use skiff_core::NodeId;
use skiff_kv::{Command, Query};
use skiff_replica::{Consistency, Encoded, Input, LinkId, LocalRequest};
use skiff_transport::Signal;

use self::node::Node;
use crate::{messages, source::Source};

/// The maximum number of actions per input. More would slow fuzzing without improving it.
const STEPS: usize = 300;
const MILLISECOND: u64 = 1_000_000;

/// Runs one node from startup to shutdown.
pub fn target(data: &[u8]) {
    let mut source = Source::new(data);
    let mut node = Node::begin(&mut source);
    for _ in 0..STEPS {
        if source.is_empty() || node.is_over() {
            break;
        }
        act(&mut node, &mut source);
    }
    node.end();
}

fn act(node: &mut Node, source: &mut Source<'_>) {
    match source.pick(32) {
        0..3 => {
            let link = link(node, source);
            node.signal(link, Signal::Up);
        }
        3..13 => {
            let link = link(node, source);
            let envelope = strangers::envelope(node, source);
            node.signal(link, Signal::Received(envelope));
        }
        13 => {
            let link = link(node, source);
            node.signal(link, Signal::Down(source.text(20)));
        }
        14 => {
            let link = link(node, source);
            node.connect_failed(link, source.text(20));
        }
        15..18 => node.due(),
        18 => node.pass(u64::from(source.byte()) * 4 * MILLISECOND),
        19..23 => node.work_disk(source),
        23..26 => node.work_machine(source),
        26 => {
            let address = match source.flag() {
                true => messages::address(messages::node(source)),
                false => source.text(20),
            };
            node.step(Input::Join { address });
        }
        27 => node.step(if source.flag() { Input::CloseList } else { Input::Bootstrap }),
        28 => {
            let deadline = source.short();
            node.call(call(source), u64::from(deadline) * MILLISECOND);
        }
        29 => node.cancel(u64::from(source.byte())),
        30 => {
            let command = command(source);
            node.call(LocalRequest::Command(command), 5_000 * MILLISECOND);
        }
        _ => node.restart(),
    }
}

/// Picks a link ID, usually one that the node knows.
fn link(node: &Node, source: &mut Source<'_>) -> LinkId {
    match source.byte() {
        number @ 0..100 => LinkId::Accepted(u64::from(number % 6) + 1),
        number @ 100..200 => node
            .dialled()
            .nth(usize::from(number % 6))
            .unwrap_or_else(|| LinkId::Accepted(u64::from(number % 6) + 1)),
        200..225 => LinkId::Accepted(source.number()),
        _ => LinkId::Dialled(source.number()),
    }
}

fn command(source: &mut Source<'_>) -> Bytes {
    let key = source.text(5);
    let command = match source.flag() {
        true => Command::put(key, source.bytes(100).to_vec()),
        false => Command::delete(key),
    };
    command.encode().unwrap_or_default()
}

fn call(source: &mut Source<'_>) -> LocalRequest {
    match source.pick(8) {
        0 => LocalRequest::Command(Bytes::copy_from_slice(source.bytes(300))),
        1 | 2 => LocalRequest::Command(command(source)),
        3 => LocalRequest::Read(Consistency::Local),
        4 => LocalRequest::Read(Consistency::BoundedStale(source.number())),
        6 => LocalRequest::Change(messages::change(source)),
        7 => LocalRequest::Leave,
        _ => LocalRequest::Read(Consistency::Linearizable),
    }
}

/// Generates a valid query or arbitrary bytes.
fn query(source: &mut Source<'_>) -> Bytes {
    match source.pick(3) {
        0 => Query::Get { key: source.text(5) }.encode().unwrap_or_default(),
        1 => Query::Len.encode().unwrap_or_default(),
        _ => Bytes::copy_from_slice(source.bytes(100)),
    }
}

/// The ID of the node under test.
const ME: NodeId = NodeId(1);
