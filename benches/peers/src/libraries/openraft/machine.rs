//! The tally as an openraft state machine.

use std::io;

use futures_util::{Stream, TryStreamExt};
use openraft::{
    EntryPayload, RaftSnapshotBuilder, StoredMembership,
    storage::{EntryResponder, RaftStateMachine},
    type_config::alias::{LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf},
};

use super::Types;
use crate::payload::Tally;

pub(super) type Snapshot = SnapshotOf<Types, Tally>;

#[derive(Default)]
pub(super) struct Machine {
    state: State,
    snapshot: Option<State>,
}

#[derive(Clone, Default)]
pub(super) struct State {
    meta: SnapshotMetaOf<Types>,
    tally: Tally,
}

impl Machine {
    pub(super) const fn tally(&self) -> Tally {
        self.state.tally
    }
}

impl State {
    fn to_snapshot(&self) -> Snapshot {
        Snapshot { meta: self.meta.clone(), snapshot: self.tally }
    }
}

impl RaftSnapshotBuilder<Types> for State {
    type SnapshotData = Tally;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        Ok(self.to_snapshot())
    }
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotData = Tally;
    type SnapshotBuilder = State;

    async fn applied_state(
        &mut self,
    ) -> io::Result<(Option<LogIdOf<Types>>, StoredMembershipOf<Types>)> {
        Ok((self.state.meta.last_log_id, self.state.meta.last_membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + Send,
    {
        let State { meta, tally } = &mut self.state;
        while let Some((entry, responder)) = entries.try_next().await? {
            meta.last_log_id = Some(entry.log_id);
            let response = match entry.payload {
                EntryPayload::Normal(command) => tally.apply(command.checksum()),
                EntryPayload::Membership(membership) => {
                    meta.last_membership = StoredMembership::new(meta.last_log_id, membership);
                    0
                }
                EntryPayload::Blank => 0,
            };
            if let Some(responder) = responder {
                responder.send(response);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> State {
        self.snapshot.insert(self.state.clone()).clone()
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMetaOf<Types>,
        tally: Tally,
    ) -> io::Result<()> {
        self.state = State { meta: meta.clone(), tally };
        self.snapshot = Some(self.state.clone());
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        Ok(self.snapshot.as_ref().map(State::to_snapshot))
    }
}
