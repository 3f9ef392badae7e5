//! Checks four state machines with the simulator: one correct and three faulty.
//!
//!     cargo run -p skiff-sim --example check_a_machine

use std::{
    collections::HashMap,
    time::{SystemTime, UNIX_EPOCH},
};

use serde::{Deserialize, Serialize};
use skiff_replica::{At, StateMachine};
use skiff_sim::{Check, Rng};

/// Correct: counts the occurrences of each word.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Words {
    counts: std::collections::BTreeMap<String, u64>,
}

impl StateMachine for Words {
    type Command = String;
    type Response = u64;

    fn apply(&mut self, word: String, _: At) -> u64 {
        let count = self.counts.entry(word).or_default();
        *count += 1;
        *count
    }
}

/// Faulty: returns all words in hash map order, which differs between instances.
#[derive(Clone, Default, Serialize, Deserialize)]
struct HashOrder {
    counts: HashMap<String, u64>,
}

impl StateMachine for HashOrder {
    type Command = String;
    type Response = Vec<String>;

    fn apply(&mut self, word: String, _: At) -> Vec<String> {
        *self.counts.entry(word).or_default() += 1;
        self.counts.keys().cloned().collect()
    }
}

/// Faulty: records the time of the last command from the system clock.
#[derive(Clone, Default, Serialize, Deserialize)]
struct WallClock {
    last: u128,
}

impl StateMachine for WallClock {
    type Command = String;
    type Response = u128;

    fn apply(&mut self, _: String, _: At) -> u128 {
        let since = SystemTime::now().duration_since(UNIX_EPOCH);
        self.last = since.map_or(0, |since| since.as_nanos());
        self.last
    }
}

/// Faulty: omits the length of the longest word from its snapshots.
#[derive(Clone, Default, Serialize, Deserialize)]
struct SkippedField {
    count: u64,
    #[serde(skip)]
    longest: usize,
}

impl StateMachine for SkippedField {
    type Command = String;
    type Response = usize;

    fn apply(&mut self, word: String, _: At) -> usize {
        self.count += 1;
        self.longest = self.longest.max(word.len());
        self.longest
    }
}

fn word(rng: &mut Rng) -> String {
    let words = ["mast", "sail", "oar", "rudder", "anchor", "keel", "boom", "thwart"];
    (*rng.pick(&words)).to_owned()
}

fn main() {
    match Check::new(Words::default, word).seeds(50).run() {
        Ok(passed) => println!("Words: passed in {} simulated clusters", passed.seeds),
        Err(finding) => println!("Words: {finding}"),
    }
    let others = [
        ("HashOrder", Check::new(HashOrder::default, word).run().err()),
        ("WallClock", Check::new(WallClock::default, word).run().err()),
        ("SkippedField", Check::new(SkippedField::default, word).run().err()),
    ];
    for (name, finding) in others {
        match finding {
            Some(finding) => println!("{name}: {finding}"),
            None => println!("{name}: no problem found"),
        }
    }
}
