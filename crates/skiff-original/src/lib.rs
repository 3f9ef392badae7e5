#![doc = include_str!("../README.md")]
//!
//! # Where to start
//!
//! A driver calls [`Node::step`] with each [`Input`], and [`Node::poll`] for each [`Output`].
#![warn(clippy::print_stdout)]

mod incoming;
mod input;
mod lone;
mod message;
mod node;
mod outgoing;
mod output;

pub use input::{Input, Log, Saved, Settings};
pub use lone::LoneTerm;
pub use message::{Answer, AppendEntries, Entry, Question, RequestVote, Unreadable};
pub use node::Node;
pub use output::{Event, Output, Refused, Save, Unanswered};
