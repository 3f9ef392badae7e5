//! Detects that a client's addresses lead to more than one instance of the cluster.

use std::sync::{
    OnceLock,
    atomic::{AtomicBool, Ordering},
};

use skiff_replica::InstanceId;

#[derive(Default)]
pub(super) struct Instances {
    /// The group's number, if the cluster is a group on hosts.
    group: Option<u64>,
    first: OnceLock<FirstInstance>,
    met_other: AtomicBool,
}

/// The first instance that the client met.
#[derive(Clone, Default)]
struct FirstInstance {
    /// The ID with which later instances are compared.
    id: InstanceId,
    /// The address of the node that reported the instance.
    address: String,
}

impl Instances {
    pub(super) fn of_group(group: u64) -> Self {
        Self { group: Some(group), ..Self::default() }
    }

    pub(super) const fn is_group(&self) -> bool {
        self.group.is_some()
    }

    pub(super) fn first(&self) -> Option<InstanceId> {
        self.first.get().map(|first| first.id)
    }

    pub(super) fn has_met_other(&self) -> bool {
        self.met_other.load(Ordering::Relaxed)
    }

    /// Records a node's instance. Returns whether it differs from the first.
    pub(super) fn is_other(&self, instance: InstanceId, address: &str) -> bool {
        let first =
            self.first.get_or_init(|| FirstInstance { id: instance, address: address.to_owned() });
        let is_other = first.id != instance;
        self.met_other.fetch_or(is_other, Ordering::Relaxed);
        is_other
    }

    pub(super) fn describe_conflict(&self, other: InstanceId, address: &str) -> String {
        let FirstInstance { id: first, address: at } =
            self.first.get().cloned().unwrap_or_default();
        if let Some(group) = self.group {
            return format!(
                "this client met two instances of group {group}, with separate data: instance \
                 {first} at {at} and instance {other} at {address}; if both still run, stop the \
                 wrong one; if the second has replaced the first, call the client's \
                 `forget_group({group})` and take a new handle with `group({group})`"
            );
        }
        format!(
            "this client met two instances of the cluster, with separate data: instance {first} at \
             {at} and instance {other} at {address}; stop the wrong one, keeping its data \
             directories, or create a client with the addresses of one instance"
        )
    }

    /// Why the handles of a retired instance fail. Only a group's instance can be retired.
    pub(super) fn describe_retirement(&self) -> String {
        let group = self.group.unwrap_or_default();
        format!(
            "this handle belongs to an instance of group {group} that another has replaced, or that \
             the client has forgotten; take a new handle with the client's `group({group})`"
        )
    }
}
