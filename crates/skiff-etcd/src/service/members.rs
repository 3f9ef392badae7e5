//! The members of the cluster, and its leader.

use skiff::{ChangeError, MemberRole, MemberStatus, Outcome, Role, Status, TransferError};
use tonic::Code;

use super::{Service, User, backend::short_id};
use crate::{
    Scheme,
    error::Error,
    proto::{
        HeaderResponse, Member, MemberListRequest, MemberRemoveRequest, MembersResponse,
        MoveLeaderRequest,
    },
};

pub(super) fn member_id(member: &MemberStatus) -> u64 {
    short_id(u128::from_str_radix(&member.node, 16).unwrap_or_default())
}

fn is_learner(member: &MemberStatus) -> bool {
    matches!(member.role(), MemberRole::Learner | MemberRole::Joining)
}

fn find(status: &Status, id: u64) -> Option<&MemberStatus> {
    status.members.iter().find(|member| member_id(member) == id)
}

impl Service {
    pub(super) async fn list_members(
        &self,
        request: MemberListRequest,
    ) -> Result<MembersResponse, Error> {
        let store = self.backend.view(!request.linearizable).await?;
        // The membership holds each address as it was advertised, but no scheme.
        let scheme = self.settings.peer_scheme.map_or("skiff", Scheme::name);
        let member = |member: &MemberStatus| Member {
            id: member_id(member),
            name: member.name.clone(),
            peer_ur_ls: vec![format!("{scheme}://{}", member.address)],
            client_ur_ls: store.client_urls(&member.name).to_vec(),
            is_learner: is_learner(member),
        };
        let members = self.backend.node.status().await.members.iter().map(member).collect();
        Ok(MembersResponse { header: self.backend.header(store.revision()), members })
    }

    pub(super) async fn remove_member(
        &self,
        user: &User,
        MemberRemoveRequest { id }: MemberRemoveRequest,
    ) -> Result<MembersResponse, Error> {
        self.backend.latest().await?.auth().grants(user)?.root()?;
        // Read first: a node that removes itself cannot afterwards.
        let mut response = self.list_members(MemberListRequest { linearizable: true }).await?;
        let index = response.members.iter().position(|member| member.id == id);
        let index =
            index.ok_or_else(|| Error::other(Code::NotFound, "etcdserver: member not found"))?;
        match self.backend.node.remove(response.members.remove(index).name).await {
            Ok(()) => Ok(response),
            Err(error) if error.outcome() != Outcome::NotApplied => Err(Error::Timeout),
            Err(ChangeError::NotLeader { .. } | ChangeError::Timeout { .. }) => {
                Err(Error::NoLeader)
            }
            Err(ChangeError::Busy { .. }) => Err(Error::TooManyRequests),
            Err(error) => {
                Err(Error::other(Code::FailedPrecondition, format_args!("skiff: {error}")))
            }
        }
    }

    pub(super) async fn move_leader(
        &self,
        user: &User,
        request: MoveLeaderRequest,
    ) -> Result<HeaderResponse, Error> {
        self.backend.local_auth().await?.grants(user)?.root()?;
        let not_leader = || Error::other(Code::FailedPrecondition, "etcdserver: not leader");
        let status = self.backend.node.status().await;
        if status.role() != Role::Leader {
            return Err(not_leader());
        }
        let target = find(&status, request.target_id).filter(|member| !is_learner(member));
        let target = target.ok_or_else(|| {
            Error::other(Code::FailedPrecondition, "etcdserver: bad leader transferee")
        })?;
        match self.backend.node.transfer_leadership(Some(&target.name)).await {
            Ok(()) => {}
            Err(TransferError::NotLeader { .. }) => return Err(not_leader()),
            Err(error @ TransferError::NotTransferred { .. }) => {
                return Err(Error::other(Code::Unavailable, format_args!("skiff: {error}")));
            }
            Err(_) => return Err(Error::Timeout),
        }
        Ok(HeaderResponse { header: self.backend.local_header().await? })
    }
}
