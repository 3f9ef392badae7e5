//! The state machine: functions in JavaScript, which are asked for many commands at once.

use std::{
    io::{Read, Write},
    iter::{self, Peekable},
    panic::resume_unwind,
    sync::Arc,
};

use bytes::Bytes;
use serde::Deserialize;
use serde_json::value::RawValue;
use skiff::{
    At, Batch, Checkpoint, Encoded, Index, LogTime, MachineError, Malformed, Queries,
    SnapshotWriter, Snapshots, StateMachine,
};

use super::{
    NativeOptions,
    job::Job,
    link::Link,
    values::{log_time, milliseconds},
};

/// The bytes of commands per job. Parsing them blocks the event loop.
const PIECE_BYTES: usize = 256 << 10;

/// The state machine version of a node with the JSON encoding.
pub(crate) const JSON: u32 = 0;
/// The version with the `v8` encoding. It keeps such values from members that read only JSON.
pub(crate) const V8: u32 = 1;
/// The start of a value in the `v8` encoding; see `lib/encoding.js`.
const V8_PREFIX: &[u8] = br#"{"$skiff.v8":"#;

/// JSON text. Nothing of it stands for nothing, the `undefined` of JavaScript.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Json(pub(crate) Bytes);

impl Encoded for Json {
    fn encode(&self) -> Result<Bytes, Malformed> {
        Ok(self.0.clone())
    }

    fn decode(bytes: &Bytes) -> Result<Self, Malformed> {
        Ok(Self(bytes.clone()))
    }

    /// Others may send anything, and whoever reads the log must be able to.
    fn check(bytes: &Bytes) -> Result<(), Malformed> {
        raw(bytes).map(drop).map_err(Malformed::new)
    }
}

pub(crate) fn raw(text: &Bytes) -> serde_json::Result<Box<RawValue>> {
    serde_json::from_slice(text)
}

#[derive(Debug)]
pub(crate) struct Machine<const V: u32> {
    link: Arc<Link>,
    /// Whether there is a function that applies commands.
    applies: bool,
    /// Whether there are functions that give and take the state.
    keeps: bool,
    /// Whether JavaScript can hash the state.
    digests: bool,
    /// Whether any command was applied.
    has_applied: bool,
    /// Whether JavaScript can have a timer.
    has_timer: bool,
    /// Whether the state may have changed since JavaScript was asked for its timer.
    is_timer_stale: bool,
    timer: Option<(LogTime, Json)>,
}

impl<const V: u32> Machine<V> {
    pub(crate) const fn new(link: Arc<Link>, options: &NativeOptions) -> Self {
        Self {
            link,
            applies: options.applies,
            keeps: options.keeps,
            digests: options.digests || options.keeps,
            has_applied: false,
            has_timer: options.has_timer,
            is_timer_stale: true,
            timer: None,
        }
    }

    fn refresh_timer(&mut self) -> Result<(), MachineError> {
        if self.has_timer && self.is_timer_stale {
            let timer: Option<(u64, String)> = read(&self.link.ask(Job::Timer)?)?;
            self.timer = timer.map(|(time, command)| (log_time(time), Json(command.into())));
            self.is_timer_stale = false;
        }
        Ok(())
    }

    fn ask(&self, commands: Vec<(Json, At)>) -> Result<Vec<(Index, Json)>, MachineError> {
        let indices: Vec<Index> = commands.iter().map(|(_, at)| at.index).collect();
        let numbers: Vec<u64> = indices.iter().map(|index| index.0).collect();
        if !self.applies {
            for index in numbers {
                self.link.put(Job::Applied { from: index, to: index });
            }
            let response = |index: Index| Json(format!(r#"{{"index":{index}}}"#).into());
            return Ok(indices.into_iter().map(|index| (index, response(index))).collect());
        }
        let terms = commands.iter().map(|(_, at)| at.term.0).collect();
        let times = commands.iter().map(|(_, at)| milliseconds(at.time)).collect();
        let commands: Result<Vec<_>, _> =
            commands.iter().map(|(command, _)| raw(&command.0)).collect();
        let commands = commands.map_err(MachineError::new)?;
        let text = self.link.ask(Job::Apply { commands, indices: numbers, terms, times })?;
        let answers: Vec<Box<RawValue>> = read(&text)?;
        if answers.len() != indices.len() {
            return Err(MachineError::new(
                "the number of results from JavaScript differs from the number of commands",
            ));
        }
        let answers =
            answers.into_iter().map(|answer| Json(Box::<str>::from(answer).into_string().into()));
        Ok(indices.into_iter().zip(answers).collect())
    }
}

/// As many of the commands as JavaScript is asked for at once.
fn piece(commands: &mut Peekable<impl Iterator<Item = (Json, At)>>) -> Vec<(Json, At)> {
    let mut bytes = 0;
    let mut fits = |(command, _): &(Json, At)| {
        let fits = bytes < PIECE_BYTES;
        bytes += command.0.len();
        fits
    };
    iter::from_fn(|| commands.next_if(&mut fits)).collect()
}

fn read<'a, T: Deserialize<'a>>(text: &'a str) -> Result<T, MachineError> {
    if let Some(reason) = text.strip_prefix("failed: ") {
        return Err(MachineError::new(reason));
    }
    serde_json::from_str(text).map_err(|error| {
        let begin: String = text.chars().take(200).collect();
        MachineError::new(format!(
            "invalid result `{begin}` from the JavaScript state machine: {error}"
        ))
    })
}

impl<const V: u32> StateMachine for Machine<V> {
    type Command = Json;
    type Response = Json;

    const VERSION: u32 = V;

    fn required_version(command: &Json) -> u32 {
        if command.0.starts_with(V8_PREFIX) { V8 } else { JSON }
    }

    fn digest(&self) -> Option<u64> {
        self.digests.then(|| {
            let digest = self.link.ask(Job::Digest).and_then(|text| read(&text));
            // `None` would disable comparisons until a restart; unwinding fails only this one.
            digest.unwrap_or_else(|error| resume_unwind(Box::new(error.reason)))
        })
    }

    fn apply(&mut self, command: Json, at: At) -> Json {
        let answers = self.ask(vec![(command, at)]).unwrap_or_default();
        answers.into_iter().next().map(|(_, answer)| answer).unwrap_or_default()
    }

    fn timer(&self) -> Option<(LogTime, Json)> {
        self.timer.clone()
    }
}

impl<const V: u32> Queries for Machine<V> {
    type Query = Json;
    type Answer = Json;

    fn query(&self, query: Json) -> Json {
        let query = raw(&query.0).map_err(MachineError::new);
        let answer = query.and_then(|query| self.link.ask(Job::Query { query })).and_then(|text| {
            read::<&RawValue>(&text)?;
            Ok(Json(text.into()))
        });
        // Unwinding fails only this query.
        answer.unwrap_or_else(|error| resume_unwind(Box::new(error.reason)))
    }
}

impl<const V: u32> Snapshots for Machine<V> {
    const CODEC: &'static str = "json";
    const KEEPS_MARKS: bool = false;

    fn apply_batch(&mut self, mut batch: Batch<'_, Self>) -> Result<(), MachineError> {
        loop {
            let mut commands = batch.next_commands()?.into_iter().peekable();
            if commands.peek().is_none() {
                return self.refresh_timer();
            }
            (self.has_applied, self.is_timer_stale) = (true, true);
            while commands.peek().is_some() {
                for (index, answer) in self.ask(piece(&mut commands))? {
                    batch.respond_to(index, answer);
                }
            }
        }
    }

    /// Without functions for it there is no state to give but that before the first command.
    fn snapshot(&self) -> Result<SnapshotWriter, MachineError> {
        if self.applies && self.has_applied && !self.keeps {
            return Err(MachineError::new(
                "options.snapshot is missing; set it to enable snapshots and backups",
            ));
        }
        let text = if self.keeps { self.link.ask(Job::Snapshot)? } else { String::new() };
        let _state: Option<&RawValue> = if text.is_empty() { None } else { Some(read(&text)?) };
        Ok(Box::new(move |to: &mut dyn Write| to.write_all(text.as_bytes())))
    }

    fn restore(
        &mut self,
        from: &mut dyn Read,
        _: u32,
        mark: Checkpoint,
    ) -> Result<(), MachineError> {
        let mut text = String::new();
        from.read_to_string(&mut text)?;
        if text.is_empty() {
            return Ok(());
        }
        if !self.keeps {
            return Err(MachineError::new(
                "options.restore is missing; set it so that the node can load the snapshot",
            ));
        }
        let state = serde_json::from_str(&text).map_err(MachineError::new)?;
        let text = self.link.ask(Job::Restore { state, index: mark.position.index.0 })?;
        read::<&RawValue>(&text)?;
        self.is_timer_stale = true;
        self.refresh_timer()
    }
}
