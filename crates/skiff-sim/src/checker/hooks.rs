//! The methods through which the simulator reports to the checkers. Each passes one kind of
//! observation to all the checkers that it concerns.

mod consensus;
mod machine;
mod storage;
