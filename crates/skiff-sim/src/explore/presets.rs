//! The standard sets of search bounds.

use skiff_replica::core::Options;

use super::bounds::{Bounds, UNLIMITED};

impl Bounds {
    /// Returns the full set of searches, which takes minutes.
    #[must_use]
    pub fn full() -> Vec<Self> {
        vec![
            Self { max_crashes: 1, max_slow_writes: 1, ..fault_free("elections", 3) },
            Self { max_crashes: 2, max_slow_writes: UNLIMITED, ..fault_free("slow disks", 2) },
            Self {
                max_commands: 1,
                max_crashes: 1,
                max_slow_writes: 2,
                ..fault_free("crashes and slow writes", 2)
            },
            Self { max_commands: 1, max_messages: 2, ..fault_free("late messages", 2) },
            Self {
                max_commands: 1,
                max_crashes: 1,
                max_disconnects: 1,
                max_duplicates: 1,
                ..fault_free("broken connections", 2)
            },
            Self {
                max_commands: 1,
                max_heartbeats: 1,
                max_timeouts: 3,
                ..fault_free("losses seen", 2)
            },
            Self {
                max_commands: 2,
                max_disconnects: 1,
                max_messages: 2,
                one_by_one: true,
                ..fault_free("entries", 1)
            },
            Self { max_commands: 1, one_by_one: true, ..fault_free("entries of three terms", 3) },
            Self { max_reads: 1, max_crashes: 1, max_slow_writes: 1, ..fault_free("reads", 2) },
            Self {
                max_commands: 1,
                max_crashes: 1,
                max_timeouts: 3,
                ..default_options("all rules", 2)
            },
            Self { max_timeouts: 4, ..default_options("all rules, elections", 3) },
            Self { max_heartbeats: 1, max_timeouts: 3, ..default_options("all rules, silence", 2) },
        ]
    }

    /// Returns a small set of searches, which takes seconds.
    #[must_use]
    pub fn smoke() -> Vec<Self> {
        vec![
            Self { max_crashes: 1, max_slow_writes: 1, ..fault_free("elections", 2) },
            Self { max_commands: 1, max_slow_writes: 1, ..fault_free("slow writes", 2) },
            Self {
                max_commands: 1,
                max_heartbeats: 1,
                max_messages: 2,
                ..fault_free("late messages", 1)
            },
            Self { one_by_one: true, ..fault_free("entries of three terms", 3) },
            Self { max_reads: 1, ..fault_free("reads", 2) },
            default_options("all rules", 2),
        ]
    }
}

/// Fault-free bounds with `terms` terms and one election timeout each. Callers add the faults.
fn fault_free(name: &'static str, terms: u8) -> Bounds {
    Bounds { name, max_term: u64::from(terms), max_timeouts: terms, ..Bounds::calm() }
}

/// Like `fault_free`, with every option enabled that makes elections rarer.
fn default_options(name: &'static str, terms: u8) -> Bounds {
    Bounds { options: Options::default(), ..fault_free(name, terms) }
}
