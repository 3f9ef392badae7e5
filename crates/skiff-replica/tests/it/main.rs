//! Integration tests of `skiff-replica`, in one binary so that they are linked once.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod world;

mod calling;
mod chaos;
mod comparing;
mod copying;
mod forming;
mod full;
mod impostors;
mod lost;
mod machine;
mod membership;
mod mending;
mod mistakes;
mod moving;
mod older_members;
mod ordering;
mod peer_list;
mod peers;
mod pitfalls;
mod remote_requests;
mod replacement;
mod sessions;
mod snapshot_policy;
mod stalls;
mod status;
mod transferring;
mod travelling;
mod upgrading;
