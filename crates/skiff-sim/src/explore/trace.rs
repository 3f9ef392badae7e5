//! Replays a path as a readable trace. It uses no cached outcomes, so every step really executes.

use super::{
    member::{Invariant, Setup},
    memo::Memo,
    node::name,
    state::State,
    step::{Event, Step, Trigger, WriteSpeed},
};

/// Returns a description of each step, and the invariant violated at the end, if any.
pub(super) fn describe_path(setup: &Setup, path: &[u16]) -> (Vec<String>, Option<Invariant>) {
    let mut state = match State::initial(setup) {
        Ok(first) => first,
        Err(violated) => return (Vec::new(), Some(violated)),
    };
    let mut trace = Vec::new();
    for number in path {
        let Some(step) = state.steps(&setup.bounds).get(usize::from(*number)).copied() else {
            return (trace, None);
        };
        trace.push(describe_step(&state, step));
        match state.transition(step, setup, &mut Memo::default()) {
            Ok(Some(next)) => state = next,
            Ok(None) => return (trace, None),
            Err(violated) => return (trace, Some(violated)),
        }
    }
    (trace, None)
}

fn describe_step(state: &State, step: Step) -> String {
    let slow = if step.speed == WriteSpeed::Slow { "; its write completes later" } else { "" };
    match step.trigger {
        Trigger::Delivery { index, duplicate } => {
            let envelope = state.envelope(index);
            let again = if duplicate { " (a duplicate stays in flight)" } else { "" };
            format!("{} {}{again}{slow}", name(envelope.to), Event::Message(envelope))
        }
        Trigger::Local(me, event) => format!("{} {event}{slow}", name(me)),
    }
}
