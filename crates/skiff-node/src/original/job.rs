//! Jobs for JavaScript, and their JSON form.

use serde::Serialize;
use skiff_core::StateName;
use skiff_original::{Entry, Event, Output, Question, Refused, Save};

#[derive(Serialize)]
#[serde(tag = "do", rename_all = "camelCase", rename_all_fields = "camelCase")]
enum Job {
    Save {
        save: u64,
        term: u64,
        voted_for: Option<String>,
        keep: u64,
        entries: Vec<Entry>,
    },
    Apply {
        first: u64,
        entries: Vec<Entry>,
        tokens: Vec<(u64, u64)>,
    },
    Refuse {
        token: u64,
        code: &'static str,
        message: String,
        leader: Option<String>,
        outcome: &'static str,
    },
    Call {
        peer: usize,
        call: u64,
        kind: &'static str,
        arguments: Question,
    },
    Reconnect {
        peer: usize,
    },
    Reply {
        call: u64,
        term: Option<u64>,
        agrees: bool,
    },
    Fail {
        call: u64,
        message: String,
    },
    Enter {
        state: &'static str,
        term: u64,
    },
    Follow {
        leader: Option<String>,
        term: u64,
    },
    SlowSave,
    ElectionTimeout,
    TimerReset,
    Heartbeat,
    VoteGranted {
        candidate: String,
    },
    Conflict {
        leader: String,
        index: u64,
    },
    Separate {
        peer: String,
    },
    Halt {
        message: String,
    },
}

/// All of these as one JSON array; `None` if there are none.
pub(crate) fn write(outputs: impl Iterator<Item = Output>) -> Option<String> {
    let jobs: Vec<Job> = outputs.map(job).collect();
    if jobs.is_empty() {
        return None;
    }
    Some(serde_json::to_string(&jobs).expect("commands are JSON, as they were read as such"))
}

fn job(output: Output) -> Job {
    match output {
        Output::Save(Save { save, term, voted_for, keep, entries }) => {
            Job::Save { save, term, voted_for, keep, entries }
        }
        Output::Apply { first, entries, tokens } => Job::Apply { first, entries, tokens },
        Output::Refused { token, reason } => refuse(token, reason),
        Output::Call { peer, call, question } => {
            Job::Call { peer, call, kind: question.kind(), arguments: question }
        }
        Output::Reconnect { peer } => Job::Reconnect { peer },
        Output::Reply { call, answer: Ok(answer) } => {
            Job::Reply { call, term: answer.term, agrees: answer.agrees }
        }
        Output::Reply { call, answer: Err(why) } => Job::Fail { call, message: why.to_string() },
        Output::Event(event) => happened(event),
        Output::Stop(fatal) => Job::Halt { message: fatal.to_string() },
    }
}

fn refuse(token: u64, reason: Refused) -> Job {
    let message = reason.to_string();
    let outcome = if reason.may_take_effect() { "unknown" } else { "not applied" };
    let (code, leader) = match reason {
        Refused::NotLeader { leader } => ("ENOTLEADER", leader),
        Refused::Busy(_) => ("EBUSY", None),
        Refused::Stopped { .. } => ("ESTOPPED", None),
    };
    Job::Refuse { token, code, message, leader, outcome }
}

fn happened(event: Event) -> Job {
    match event {
        Event::State { state, term } => {
            let state = match state {
                StateName::Follower => "follower",
                StateName::Candidate => "candidate",
                StateName::Leader => "leader",
            };
            Job::Enter { state, term }
        }
        Event::Leader { leader, term } => Job::Follow { leader, term },
        Event::SlowSave => Job::SlowSave,
        Event::ElectionTimeout => Job::ElectionTimeout,
        Event::TimerReset => Job::TimerReset,
        Event::Heartbeat => Job::Heartbeat,
        Event::VoteGranted { candidate } => Job::VoteGranted { candidate },
        Event::Conflict { leader, index } => Job::Conflict { leader, index },
        Event::Separate { peer } => Job::Separate { peer },
    }
}
