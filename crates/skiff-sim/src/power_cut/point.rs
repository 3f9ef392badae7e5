//! A crash point in a node's execution.

use std::{fmt, str::FromStr};

/// A point at which a node loses power.
#[doc(alias = "crash point")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Spot {
    /// Between two jobs that the node's replica emits.
    AfterJob {
        /// The node.
        node: usize,
        /// The number of jobs emitted since the start of the run.
        job: u64,
        /// The number of completed operations of the disk job that is running concurrently.
        operations: u64,
    },
    /// Between two operations of the node's disk.
    AfterOperation {
        /// The node.
        node: usize,
        /// The number of operations completed since the start of the run.
        operation: u64,
    },
}

impl fmt::Display for Spot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AfterJob { node, job, operations: 0 } => write!(f, "n{node}/job{job}"),
            Self::AfterJob { node, job, operations } => {
                write!(f, "n{node}/job{job}+{operations}")
            }
            Self::AfterOperation { node, operation } => write!(f, "n{node}/op{operation}"),
        }
    }
}

impl FromStr for Spot {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (node, point) = text.split_once('/').ok_or(())?;
        let node = node.strip_prefix('n').and_then(|node| node.parse().ok()).ok_or(())?;
        if let Some(operation) = point.strip_prefix("op") {
            return Ok(Self::AfterOperation { node, operation: number(operation)? });
        }
        let job = point.strip_prefix("job").ok_or(())?;
        let (job, operations) = job.split_once('+').unwrap_or((job, "0"));
        Ok(Self::AfterJob { node, job: number(job)?, operations: number(operations)? })
    }
}

fn number(text: &str) -> Result<u64, ()> {
    text.parse().map_err(drop)
}
