//! The subcommands. Each module defines its own options and runs the command.

pub(crate) mod admin;
pub(crate) mod backup;
pub(crate) mod bench;
pub(crate) mod cert;
pub(crate) mod completions;
pub(crate) mod demo;
pub(crate) mod doctor;
pub(crate) mod hold;
pub(crate) mod hosts;
pub(crate) mod init;
pub(crate) mod keys;
pub(crate) mod log;
pub(crate) mod manpages;
pub(crate) mod member;
pub(crate) mod recover;
pub(crate) mod serve;
pub(crate) mod sim;
pub(crate) mod snapshot;
pub(crate) mod status;
