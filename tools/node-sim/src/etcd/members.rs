//! Membership changes in etcd's order, in which a member is added before its process starts.
//!
//! The operator repeats each call until it succeeds. A member must keep the ID that it got first, a
//! learner must stay one until it is promoted, and a removed reservation must leave no member.

use std::time::Duration;

use skiff_etcd::proto::{
    Member, MemberAddRequest, MemberAddResponse, MemberListRequest, MemberPromoteRequest,
    MemberRemoveRequest, MembersResponse,
};
use tokio::time::sleep;
use tonic::Status;

use super::{
    connection::{Connection, Result},
    ending::connect,
};
use crate::{
    operator::persist,
    world::{Server, World},
};

/// Longer than the leader needs to remove a node that an invitation has admitted too late.
const SETTLING_TIME: Duration = Duration::from_secs(5);

/// Repeats a step on the console, each time with a random server.
async fn on_console<T: Send + 'static, F>(
    world: &'static World,
    step: &str,
    work: impl FnOnce(Connection) -> F + Copy + Send + 'static,
) -> T
where
    F: Future<Output = Result<T>> + Send + 'static,
{
    let attempt = || async move {
        let run = world.console.program.run(move |program| Box::pin(work(connect(program))));
        run.await.ok_or("the console is down")?.map_err(|status| status.message().to_owned())
    };
    persist(step, attempt).await
}

fn url_of(server: &Server) -> String {
    format!("skiff://{}", server.address)
}

async fn find(etcd: &Connection, server: &Server) -> Result<Option<Member>> {
    let request = MemberListRequest { linearizable: true };
    let response: MembersResponse = etcd.call("Cluster/MemberList", request).await?;
    Ok(response.members.into_iter().find(|member| member.peer_ur_ls == [url_of(server)]))
}

/// Adds a server whose node does not run, and returns its ID.
pub(crate) async fn reserve(
    world: &'static World,
    server: &'static Server,
    is_learner: bool,
) -> u64 {
    let add = move |etcd: Connection| async move {
        // An earlier attempt may have succeeded.
        if let Some(member) = find(&etcd, server).await? {
            return Ok(member.id);
        }
        let request = MemberAddRequest { peer_ur_ls: vec![url_of(server)], is_learner };
        let response: MemberAddResponse = etcd.call("Cluster/MemberAdd", request).await?;
        let Some(member) = response.member else { fail!(Outcomes, "MemberAdd returned no member") };
        require!(member.name.is_empty(), Outcomes, "{member:?} has a name before its start");
        Ok(member.id)
    };
    on_console(world, &format!("reserve {}", server.name), add).await
}

/// Waits until the server has started under this ID. Returns whether it is a learner.
pub(crate) async fn await_start(world: &'static World, server: &'static Server, id: u64) -> bool {
    let check = move |etcd: Connection| async move {
        let member = find(&etcd, server).await?;
        let is_same = member.as_ref().is_some_and(|member| member.id == id);
        require!(is_same, Outcomes, "{} was added as {id}, and is now {member:?}", server.name);
        let started = member.filter(|member| !member.client_ur_ls.is_empty());
        let started = started.filter(|member| member.name == server.name);
        Ok(started.ok_or_else(|| Status::unavailable("it has not started"))?.is_learner)
    };
    on_console(world, &format!("start {}", server.name), check).await
}

pub(crate) async fn promote(world: &'static World, server: &'static Server, id: u64) {
    let promote = move |etcd: Connection| async move {
        if find(&etcd, server).await?.is_some_and(|member| !member.is_learner) {
            return Ok(());
        }
        let request = MemberPromoteRequest { id };
        etcd.call::<MembersResponse>("Cluster/MemberPromote", request).await.map(drop)
    };
    on_console(world, &format!("promote {}", server.name), promote).await;
}

/// Removes a reservation whose node may be joining, and waits until the list lacks it for good.
pub(crate) async fn cancel(world: &'static World, server: &'static Server, id: u64) {
    let remove = move |etcd: Connection| async move {
        if find(&etcd, server).await?.is_some() {
            let request = MemberRemoveRequest { id };
            etcd.call::<MembersResponse>("Cluster/MemberRemove", request).await?;
        }
        Ok(())
    };
    on_console(world, &format!("cancel the addition of {}", server.name), remove).await;
    let is_gone = move |etcd: Connection| async move {
        sleep(SETTLING_TIME).await;
        match find(&etcd, server).await? {
            Some(member) => Err(Status::unavailable(format!("{member:?} remains"))),
            None => Ok(()),
        }
    };
    on_console(world, &format!("forget {}", server.name), is_gone).await;
}
