//! A run of commands has the same results as the same commands one by one.

use std::iter;

use bytes::Bytes;
use skiff_replica::{
    CommandMode, Encoded, Input, Instant, Job, LocalCommand, LocalRequest, MIN_PEER_LEVEL, Token,
    storage::DiskSpace,
};

use crate::world::{MS, SECOND, Spec, World};

const COUNT: u64 = 20;

struct Case {
    quota: Option<u64>,
    /// Whether padded commands count as decodable.
    padded: bool,
    /// An input just before the commands.
    before: Option<Before>,
    /// The bytes and the timeout of command number `COUNT / 2`.
    odd: (Bytes, u64),
}

fn padded(padding: usize) -> Bytes {
    [&1_i64.encode().unwrap()[..], &vec![0; padding]].concat().into()
}

/// What the leader receives before the commands.
#[derive(Clone)]
enum Before {
    Input(Input),
    Request(LocalRequest),
}

/// Gives the commands to a leader that receives no replies. Returns whether they were appended
/// together, and the leader's writes and refusals up to its stop.
fn outcomes(case: &Case, is_run: bool) -> (bool, Vec<Job>) {
    let mut world = World::new();
    let names = ["a", "b", "c"];
    for name in names {
        let command_bytes = Some(1 << 20);
        let mut spec = Spec { padded: case.padded, command_bytes, ..Spec::peers(&names) };
        spec.settings.quota_bytes = case.quota;
        // Only a cluster below level 8 may have to raise its level for an extended command.
        spec.level = Some(MIN_PEER_LEVEL);
        world.add(name, spec);
    }
    let leader = world.elect();
    world.run(SECOND);
    let now = world.now;
    let replica = &mut world.node_mut(&leader).running.as_mut().unwrap().replica;
    match case.before.clone() {
        Some(Before::Input(input)) => replica.step(now, input),
        Some(Before::Request(request)) => {
            replica.request(now, Token(1), request, Instant(u64::MAX))
        }
        None => {}
    }

    let mut run = Vec::new();
    for number in 0..COUNT {
        let usual = (padded(0), if number < COUNT / 4 { MS } else { SECOND });
        let (command, timeout) = if number == COUNT / 2 { case.odd.clone() } else { usual };
        let token = Token(2 + number);
        let deadline = now.after(timeout);
        if is_run {
            run.push(LocalCommand::new(command, CommandMode::Ordered, deadline));
        } else {
            replica.request(now, token, LocalRequest::OrderedCommand(command), deadline);
        }
    }
    let is_appended = replica.request_run(now, Token(2), &mut run);
    let mut jobs = Vec::new();
    for input in [Input::Timeout, Input::Stop] {
        replica.step(now.after(2 * MS), input);
        jobs.extend(iter::from_fn(|| replica.next_job()));
    }
    jobs.retain(|job| matches!(job, Job::Write(_) | Job::Refuse { .. }));
    (is_appended, jobs)
}

#[test]
fn a_run_is_appended_only_if_each_of_its_commands_would_be() {
    let usual = || Case { quota: None, padded: true, before: None, odd: (padded(1 << 19), SECOND) };
    let odd = |command| Case { odd: (command, SECOND), ..usual() };
    let after = |input| Case { before: Some(input), ..usual() };
    let free = |free| {
        let space = DiskSpace {
            path: "/data".into(),
            free,
            own: 0,
            total: 1 << 40,
            step: 16 << 20,
            log: 0,
        };
        after(Before::Input(Input::Room { room: Some(space) }))
    };
    let transfer = |to: &str| after(Before::Request(LocalRequest::Transfer(Some(to.to_owned()))));
    let is_appended = |name, case| {
        let (is_appended, run) = outcomes(&case, true);
        let (_, single) = outcomes(&case, false);
        assert!(run == single && run.len() as u64 >= COUNT, "{name}");
        is_appended
    };
    for (name, case, expected) in [
        ("usual", usual(), true),
        ("expired", Case { odd: (padded(0), 0), ..usual() }, false),
        ("too large", odd(padded(1 << 20)), false),
        ("undecodable", Case { padded: false, ..usual() }, false),
        ("extended", odd([&[0xc1, 1], &padded(0)[..]].concat().into()), false),
        ("within the quota", Case { quota: Some(1 << 20), ..usual() }, true),
        ("across the quota", Case { quota: Some(1 << 19), ..usual() }, false),
        ("above the reserve", free(104 << 20), true),
        ("into the reserve", free((96 << 20) + 10_000), false),
        ("shutdown", after(Before::Input(Input::Leave)), false),
    ] {
        assert_eq!(is_appended(name, case), expected, "{name}");
    }
    let kept = ["a", "b", "c"].into_iter().filter(|to| is_appended("transfer", transfer(to)));
    assert_eq!(kept.count(), 1, "only a transfer to the leader itself holds no command");
}
