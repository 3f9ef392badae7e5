//! The procedures that change a group's membership.

use std::{sync::Arc, time::Duration};

use skiff::{ChangeError, ChangeRejection, MemberChange, Node, Snapshots};
use tokio::time::sleep;

use super::{Operator, persist};
use crate::{
    client::{ClientProgram, KvClient},
    engine::with_node,
    etcd::members as etcd,
    plan::Engine,
    server::ServerProgram,
    world::{Group, Server, Start, World},
};

/// A change of the membership. Each names the server that it is about.
#[derive(Clone, Copy)]
pub(crate) enum Change {
    AddLearner(&'static Server),
    AddVoter(&'static Server),
    Promote(&'static Server),
    Demote(&'static Server),
    Remove(&'static Server),
    Replace { old: &'static Server, new: &'static Server },
}

impl Change {
    fn describe(self) -> String {
        match self {
            Self::AddLearner(server) => format!("add the learner {}", server.name),
            Self::AddVoter(server) => format!("add the voter {}", server.name),
            Self::Promote(server) => format!("promote {}", server.name),
            Self::Demote(server) => format!("demote {}", server.name),
            Self::Remove(server) => format!("remove {}", server.name),
            Self::Replace { old, new } => format!("replace {} with {}", old.name, new.name),
        }
    }

    /// Whether this rejection shows that the membership has changed in another way.
    const fn is_obsolete(self, rejection: ChangeRejection) -> bool {
        matches!(
            (self, rejection),
            // An earlier attempt has removed the member.
            (Self::Remove(_), ChangeRejection::UnknownMember)
            // A member lists the new replica, which has joined by itself.
            | (Self::AddLearner(_) | Self::Replace { .. }, ChangeRejection::AlreadyVoter)
        )
    }

    async fn through_node<M: Snapshots>(self, node: &Node<M>) -> Result<(), ChangeError> {
        match self {
            Self::AddLearner(server) => node.add_learner(&server.address).await,
            Self::AddVoter(server) => node.add_voter(&server.address).await,
            Self::Promote(server) => node.promote(&server.name).await,
            Self::Demote(server) => node.demote(&server.name).await,
            Self::Remove(server) if server.name == node.id() => node.leave().await,
            Self::Remove(server) => node.remove(&server.name).await,
            Self::Replace { old, new } => node.replace(&old.name, &new.address).await,
        }
    }

    async fn through_client(self, client: &KvClient) -> Result<(), ChangeError> {
        match self {
            Self::AddLearner(server) => client.add_learner(&server.address).await,
            Self::AddVoter(server) => client.add_voter(&server.address).await,
            Self::Promote(server) => client.promote(&server.name).await,
            Self::Demote(server) => client.demote(&server.name).await,
            Self::Remove(server) => client.remove(&server.name).await,
            Self::Replace { old, new } if old.index == new.index => {
                let name = old.name.clone();
                client.change(MemberChange::Replace { name, address: new.address.clone() }).await
            }
            Self::Replace { old, new } => client.replace(&old.name, &new.address).await,
        }
    }
}

impl Operator {
    /// Requests a change until it succeeds, each time through the console or a random replica.
    /// Returns `false` if the change has become obsolete instead.
    pub(crate) async fn change(&mut self, change: Change) -> bool {
        let Self { world, group, .. } = *self;
        let attempt = || {
            let through = self.rng.bool().then(|| self.any_member());
            async move {
                let result = request(world, group, through, change).await;
                match result.ok_or("the replica is down")? {
                    Err(ChangeError::Refused { why, .. }) if change.is_obsolete(why) => Ok(false),
                    result => result.map(|()| true).map_err(|error| error.to_string()),
                }
            }
        };
        persist(&format!("{} in group {}", change.describe(), group.id), attempt).await
    }

    fn spare(&mut self) -> Option<&'static Server> {
        let members = self.group.servers();
        self.world.servers.iter().find(|server| !members.contains(&server.index))
    }

    /// Starts an empty replica, and makes it a voter.
    pub(super) async fn add(&mut self, server: &'static Server) {
        if self.rng.bool() {
            self.place(server, Start::Existing).await;
            self.change(Change::AddVoter(server)).await;
        } else {
            let start = if self.rng.bool() { Start::Learner } else { Start::Existing };
            self.place(server, start).await;
            self.change(Change::AddLearner(server)).await;
            self.change(Change::Promote(server)).await;
        }
        self.wait_until_joined(server).await;
        self.group.set_start(server.index, Some(Start::Existing));
    }

    /// Like [`add`](Self::add), with etcd's calls. Sometimes a first addition is cancelled.
    async fn add_through_etcd(&mut self, server: &'static Server) {
        let world = self.world;
        // Otherwise the node can join, and become a voter, at its own request.
        let needs_invitation = world.plan.settings.needs_invitation == Some(true);
        if needs_invitation && self.rng.bool() {
            let id = etcd::reserve(world, server, true).await;
            self.place(server, Start::Existing).await;
            sleep(Duration::from_millis(self.rng.u64(..600))).await;
            etcd::cancel(world, server, id).await;
            self.delete_replica(server).await;
        }
        let as_learner = self.rng.bool();
        let id = etcd::reserve(world, server, as_learner).await;
        self.place(server, Start::Existing).await;
        let is_learner = etcd::await_start(world, server, id).await;
        let has_its_role = is_learner == as_learner || !needs_invitation;
        require!(has_its_role, Outcomes, "{} does not have the role of its addition", server.name);
        etcd::promote(world, server, id).await;
        self.wait_until_joined(server).await;
    }

    pub(super) async fn move_replica(&mut self) {
        let Some(new) = self.spare() else { return };
        let old = self.any_member();
        self.place(new, Start::Existing).await;
        if !self.change(Change::Replace { old, new }).await {
            self.change(Change::Remove(old)).await;
        }
        self.delete_replica(old).await;
    }

    pub(super) async fn add_and_remove(&mut self) {
        let Some(new) = self.spare() else { return };
        if self.world.plan.engine == Engine::Etcd && self.rng.u32(..4) > 0 {
            Box::pin(self.add_through_etcd(new)).await;
        } else {
            self.add(new).await;
        }
        let removed = self.any_member();
        self.change(Change::Remove(removed)).await;
        self.delete_replica(removed).await;
    }

    pub(super) async fn demote_and_promote(&mut self) {
        if self.group.servers().len() > 1 {
            let server = self.any_member();
            self.change(Change::Demote(server)).await;
            self.change(Change::Promote(server)).await;
        }
    }
}

/// Returns `None` if the chosen replica is down.
pub(super) async fn request(
    world: &'static World,
    group: &'static Group,
    through: Option<&'static Server>,
    change: Change,
) -> Option<Result<(), ChangeError>> {
    let on_node = move |program: Arc<ServerProgram>| async move {
        let replica = program.replica(group.id)?;
        Some(with_node!(&replica.node, node => change.through_node(node).await))
    };
    let on_console = move |program: Arc<ClientProgram>| async move {
        change.through_client(&program.of(group.id)).await
    };
    match through {
        Some(server) => server.program.run(on_node).await.flatten(),
        None => world.console.program.run(on_console).await,
    }
}
