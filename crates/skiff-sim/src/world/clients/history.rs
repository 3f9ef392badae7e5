//! The operations as the clients saw them, for the linearizability check.

use bytes::Bytes;
use skiff_replica::Index;

use super::attempts::CommandId;
use crate::{
    workload::Operation,
    world::context::{Context, Step},
};

/// Identifies the point in the log at which an operation took effect.
pub(super) enum Effect {
    Command(Bytes),
    SessionCommand(CommandId),
    /// A read that was served at this applied index.
    Read(Option<Index>),
}

#[derive(Default)]
pub(super) struct History {
    operations: Vec<Operation>,
    effects: Vec<Effect>,
}

impl History {
    /// Records an operation that has a response now, or an unknown outcome.
    pub(super) fn record(
        &mut self,
        seed: u64,
        invoked: u64,
        now: u64,
        effect: Effect,
        answer: Option<Bytes>,
    ) {
        let read = matches!(effect, Effect::Read(_));
        let returned = answer.as_ref().map(|_| now);
        self.operations.push(Operation { seed, read, invoked, returned, answer, place: None });
        self.effects.push(effect);
    }

    /// Checks that the history is linearizable. The order in which the operations took effect is
    /// passed along, so that the check needs no search if that order is valid.
    pub(super) fn check(&mut self, cx: &Context<'_>) -> Step {
        if cx.checkers.is_relaxed {
            return Ok(());
        }
        for (operation, effect) in self.operations.iter_mut().zip(&self.effects) {
            let index = match effect {
                Effect::Command(command) => cx.checkers.responses.index_of(command),
                Effect::SessionCommand(id) => cx.checkers.sessions.index_of(id.session, id.number),
                Effect::Read(index) => *index,
            };
            // A read at an index comes after the command at that index, and before the next
            // command.
            operation.place = index.map(|index| 2 * index.0 + u64::from(operation.read));
        }
        cx.check("linearizable", cx.workload.check_history(&self.operations))
    }
}
