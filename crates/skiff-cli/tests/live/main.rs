//! Clusters of real processes that are killed, paused, partitioned and reconfigured while clients
//! put, compare-and-set and read through all nodes. The clients' history must be linearizable, and
//! no command may be applied twice.
//!
//! The short variants run with all other tests. The long variants are ignored: `just soak` runs
//! them, and prints a summary of each.
//!
//! # The scenarios
//!
//! - **Partitions.** Three or five nodes meet an isolated leader, one-way cuts, a bridge and a
//!   ring.
//! - **Kills.** All nodes are killed at once. Nodes with a database, and clusters that mix both
//!   engines, are killed repeatedly.
//! - **Time.** A leader that resumes from a pause must serve no stale read. Wall clocks are stepped
//!   in both directions, which must not affect leases.
//! - **Membership.** Each node is replaced in turn. Two nodes are added, two killed and two
//!   removed. The leader is killed during joint consensus. A paused member is removed, and must be
//!   notified when it resumes.
//! - **Planned operations,** in which no request may fail: adding and removing a member, a
//!   leadership transfer, a rolling restart, and a migration from plaintext to TLS. The short form
//!   of the rolling restart uses election timeouts of 2 to 3 s.
//! - **Upgrades.** A rolling upgrade from 0.1.3 and its rollback must fail no request. The nodes of
//!   an etcd cluster must also stay equal. An older release must be refused, and must keep its data
//!   in an upgrade by a full stop.
//! - **Catching up.** A wiped node is restarted and rejoins. A follower catches up from the log
//!   when it is 8 MB behind, or 1 GB in the long form.
//! - **Overload.** The leader gets four times the load that it can serve while a follower is
//!   paused. Its memory must stay bounded.
//! - **Unknown outcomes.** The leader is killed in the middle of requests, and retries in sessions
//!   must resolve their outcomes. In another scenario, without the usual clients, the leader is
//!   partitioned and killed, and every node must report each commit status. Both long forms kill
//!   1,000 leaders.
//! - **The deployment guide.** The guide's commands run in network namespaces, followed by a CA
//!   rotation, a partition and a replacement. There are four clients, and stand-ins for systemd and
//!   SSH.
//! - **etcd's Go client,** in long forms only. Three TLS nodes with host names go through a rolling
//!   restart, swapped addresses, a CA rotation, a replacement, and a recovery after which the old
//!   majority returns. In another scenario, 20,000 leases on one connection must survive an outage
//!   of 15 s.
//!
//! The test of a snapshot that exceeds its receivers' memory is `it/big_snapshots.rs`.

#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, reason = "tests")]

#[path = "../common/mod.rs"]
mod common;

mod clients;
mod cluster;
mod history;
mod lab;
mod proxy;
mod store;

mod clocks;
mod commit_status;
mod deployment;
mod engines;
mod kills;
mod members;
mod migration;
mod overload;
mod partitions;
mod pauses;
mod restarts;
mod routine;
mod transfers;
mod unknown_outcomes;
mod upgrade;
