#![doc = include_str!("../README.md")]

pub mod duration;
pub mod exit;
pub mod log_filter;
pub mod output;
#[cfg(feature = "sim")]
pub mod sim;
