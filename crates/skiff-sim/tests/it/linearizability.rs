//! Tests the linearizability checker against histories with known verdicts, and against two
//! brute-force checkers that do no pruning.

mod brute_force;
mod differential;
mod generate;
mod hints;
mod invalid;
mod models;
mod operations;
mod reports;
mod scale;
mod valid;
