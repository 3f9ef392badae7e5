//! What the benchmark and the `group-host` program exchange.
//!
//! | Command | Effect | Reply |
//! |---|---|---|
//! | `start GROUPS` | Starts the groups, and waits until they are ready | |
//! | `settle SECONDS` | Waits until all groups have slept for that long | Skiff: the groups it leads |
//! | `load GROUPS CALLERS MILLIS` | Sends commands to the first groups | [`Load`] |
//! | `terms GROUPS` | | The sum of the first groups' terms |
//! | `tallies` | | The state of each group |
//!
//! ra has only the first three commands. Only Skiff has the following ones:
//!
//! | Command | Effect | Reply |
//! |---|---|---|
//! | `saturate GROUPS CALLERS MILLIS` | As `load`, while the next group has [`CALLERS`] | [`Load`] |
//! | `timers` | Gives each group a timer that is due in a day | |
//! | `awake` | | The number of groups that are awake |
//! | `block GROUP`, `panic GROUP` | Causes that fault in a state machine | |
//! | `failover` | Waits for the groups to recover from the third host's death | [`Failover`] |

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::load::Acknowledged;

pub(crate) const NAMES: [&str; 3] = ["a", "b", "c"];
/// The callers of a full load, over all hosts.
pub(crate) const CALLERS: usize = 1024;

#[derive(Serialize, Deserialize)]
pub(crate) struct Placement {
    /// The host's position in [`NAMES`] and `peers`.
    pub(crate) position: usize,
    pub(crate) listen: String,
    /// The advertised addresses of all hosts.
    pub(crate) peers: Vec<String>,
    pub(crate) dir: PathBuf,
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
pub(crate) enum Reply<T> {
    Failed { error: String },
    Done(T),
}

/// The result of one host's callers. ra sends only the first two fields, as an array.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Load {
    pub(crate) per_second: f64,
    pub(crate) p99_ms: f64,
    pub(crate) callers: usize,
    pub(crate) acknowledged: Acknowledged,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Failover {
    pub(crate) writes_p99_ms: f64,
    /// The time until all groups have leaders.
    pub(crate) leaders_seconds: f64,
}
