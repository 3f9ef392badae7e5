//! Fuzzes the Raft core with inputs in any order: messages with extreme terms and indexes, slow
//! disks and state machines, errors and crashes. The core must keep its invariants, honour the
//! contract of each output, and finish processing every input.

mod harness;
mod store;

use bytes::Bytes;
use skiff_core::{Fault, Input, LogTime, Payload, Token};

use self::harness::Harness;
use crate::{messages, source::Source};

/// The maximum number of actions per input. More would slow fuzzing without improving it.
const STEPS: usize = 400;
const MILLISECOND: u64 = 1_000_000;

/// Runs one node from startup to shutdown.
pub fn target(data: &[u8]) {
    let mut source = Source::new(data);
    let mut node = Harness::start(&mut source);
    for _ in 0..STEPS {
        if source.is_empty() || node.is_stopped() {
            break;
        }
        act(&mut node, &mut source);
    }
    node.stop();
}

fn act(node: &mut Harness, source: &mut Source<'_>) {
    match source.pick(32) {
        0..12 => receive(node, source),
        12..15 => node.fire_deadline(),
        15 => node.advance(u64::from(source.byte()) * 2 * MILLISECOND),
        16..20 => node.persist(),
        20 => node.reject_write(),
        21..23 => node.apply(),
        23 => node.load(source),
        24..26 => {
            let payload = Payload::Command(Bytes::copy_from_slice(source.bytes(300)));
            let time = LogTime(source.number());
            node.request(|token| Input::Propose { token, payload, time });
        }
        26 if source.flag() => {
            let to = source.flag().then(|| messages::node(source));
            node.request(|token| Input::TransferLeadership { token, to });
        }
        26 => node.request(|token| Input::Read { token }),
        27 => node.cancel(Token(u64::from(source.byte()))),
        28 => node.step(Input::Unreachable { node: messages::node(source) }),
        29 => {
            node.step(Input::SetMembership { membership: Box::new(messages::membership(source)) })
        }
        30 => node.restart(),
        _ => unsolicited(node, source),
    }
}

fn receive(node: &mut Harness, source: &mut Source<'_>) {
    let from = messages::node(source);
    let (term, message) = messages::message_for(source, node.raft());
    node.step(Input::Message { from, term, message });
}

/// Delivers unsolicited input: results of writes and loads never issued, or a spurious timeout.
fn unsolicited(node: &mut Harness, source: &mut Source<'_>) {
    let number = source.number();
    match source.pick(3) {
        // Use IDs that cannot be outstanding: the driver is trusted to report those correctly.
        0 => node.step(Input::Loaded {
            load: skiff_core::LoadId((1 << 40) + number % 16),
            result: Err(skiff_core::LoadError::Failed),
        }),
        1 => node.step(Input::Fault(Fault::WriteRefused {
            write: skiff_core::WriteId((1 << 40) + number % 16),
        })),
        _ => node.step(Input::Timeout),
    }
}
