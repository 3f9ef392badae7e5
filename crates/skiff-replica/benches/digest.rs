//! How long commands wait for the default digest of a state, and how long its background job takes.
//! Run with `cargo bench -p skiff-replica --bench digest`.

use std::{collections::HashMap, time::Instant};

use serde::{Deserialize, Serialize};
use skiff_replica::{Applier, At, Index, MachineError, StartedDigest, StateMachine};

/// The encoded size of a note and its key.
const NOTE_BYTES: usize = 200;

#[derive(Clone, Default, Serialize, Deserialize)]
struct Notes(HashMap<String, Note>);

#[derive(Clone, Serialize, Deserialize)]
struct Note {
    text: String,
    revision: u64,
}

impl StateMachine for Notes {
    type Command = ();
    type Response = ();

    fn apply(&mut self, (): (), _: At) {}
}

fn main() -> Result<(), MachineError> {
    for megabytes in [1, 100, 1000] {
        let note = |at| (format!("note-{at:010}"), Note { text: "x".repeat(165), revision: 1 });
        let notes = (0..megabytes * 1_000_000 / NOTE_BYTES).map(note).collect();
        let applier = Applier::new(Notes(notes));
        for _ in 0..3 {
            let began = Instant::now();
            let started = applier.start_digest(Index::ZERO, None)?;
            let pause = began.elapsed();
            if let StartedDigest::Deferred(job) = started {
                job()?;
            }
            println!("{megabytes} MB: pause {pause:.1?}, in all {:.1?}", began.elapsed());
        }
    }
    Ok(())
}
