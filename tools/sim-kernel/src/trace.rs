//! The hash of a run, and its printed trace.

use std::{
    fmt::Arguments,
    io::{self, Write},
};

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::types::Nanos;

#[derive(Debug)]
pub(crate) struct Trace {
    pub(crate) hash: u64,
    pub(crate) prints_log: bool,
    pub(crate) prints_calls: bool,
}

impl Trace {
    /// Adds an event and its time to the hash.
    pub(crate) fn mix(&mut self, now: Nanos, bytes: &[u8]) {
        self.hash = xxh3_64_with_seed(bytes, self.hash ^ now);
    }

    pub(crate) fn print(now: Nanos, process: &str, text: Arguments<'_>) {
        let seconds = now / 1_000_000_000;
        let micros = now / 1_000 % 1_000_000;
        // The reader may be `head`, which closes the pipe early.
        let _closed = writeln!(io::stdout(), "{seconds:>4}.{micros:06} {process:<10} {text}");
    }
}
