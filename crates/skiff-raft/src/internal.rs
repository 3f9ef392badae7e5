//! What Skiff's other crates share with this one. It has no stable API.

pub use skiff_replica::{
    Collection, DigestBuilder, DigestSource, Environment, FeedHold, FieldPath, HoldChange, Lineage,
    MembersOnly, RESTART_REJECTIONS, Refused, SessionAsk, SessionEntry, Sessions,
    StartError as ReplicaStartError, StateDigest, Step, ValueHash, check_machine,
    core::debug_as_display, fencing::has_jumped,
};
pub use skiff_wal::{
    backup::{BackupEncoder, BackupReader},
    disk::{Disk, files::FileDisk},
    portable,
};

pub use crate::{
    applying_thread::on_applying_thread,
    backup::publish::can_sync_directory,
    client::moves::DrainedTargets,
    clock::jump_from,
    condition::catalog,
    driver::{leader_calls::LeaderCall, network::HeldRequest},
    environment::{NodeVariables, is_set, parse_switch},
    feed::relay::pending_hold_of,
    interrupt::Interrupt,
    problem::{CertificateRole, Problem, UnreadyCause},
    signal::shutdown_signal,
    space_wait::SpaceWait,
    telemetry::DURATION_BUCKETS,
};
