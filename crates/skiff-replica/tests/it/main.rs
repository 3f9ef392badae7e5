//! Integration tests of `skiff-replica`, in one binary so that they are linked once.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod fixtures;
mod world;

mod address_changes;
mod backups;
mod bootstrap;
mod chaos;
mod divergence;
mod dropped_fields;
mod environment;
mod forwarding;
mod full;
mod impostors;
mod leadership_transfer;
mod lost;
mod machine;
mod membership;
mod mistakes;
mod older_members;
mod ordering;
mod peer_list;
mod peers;
mod pitfalls;
mod progress;
mod remote_requests;
mod repair;
mod replacement;
mod requests;
mod rescue;
mod runs;
mod secret;
mod sessions;
mod several_commands;
mod snapshot_policy;
mod stalls;
mod status;
mod succession;
mod upgrading;
