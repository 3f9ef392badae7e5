//! Small puts of many clients, and of a client with permissions.

use anyhow::Result;

use super::trial::{Trial, bounds, small_puts};
use crate::servers::etcd::{
    Etcd,
    messages::{AuthRequest, AuthenticateResponse, Empty, GrantPermissionRequest, Permission},
};

const PREFIX: &str = "app";
const PASSWORD: &str = "password";
/// The `kind` of a permission to read and write.
const READ_WRITE: u64 = 2;

pub(super) async fn connections(trial: &mut Trial<'_>) -> Result<()> {
    // Ten times as many would exceed the local ports and the usual limits on open files, so only the
    // puts grow.
    let count = trial.scaled(3000).min(3000);
    let connections: Vec<_> = (0..count).map(|_| trial.connect()).collect::<Result<_>>()?;
    small_puts(&connections, PREFIX, count).await?;
    let puts = small_puts(&connections, PREFIX, trial.scaled(10_000));
    trial.measure("10,000 puts over 3,000 connections", puts).await
}

pub(super) async fn restricted_user(trial: &mut Trial<'_>) -> Result<()> {
    let mut etcd = trial.connect()?;
    for name in ["root", PREFIX] {
        for (method, argument) in [
            ("/etcdserverpb.Auth/UserAdd", PASSWORD),
            ("/etcdserverpb.Auth/RoleAdd", ""),
            ("/etcdserverpb.Auth/UserGrantRole", name),
        ] {
            let request = AuthRequest { name: name.to_owned(), argument: argument.to_owned() };
            let Empty {} = etcd.call(method, request).await?;
        }
    }
    let [key, range_end] = bounds(PREFIX);
    let permission = Some(Permission { kind: READ_WRITE, key, range_end });
    let grant = GrantPermissionRequest { role: PREFIX.to_owned(), permission };
    let Empty {} = etcd.call("/etcdserverpb.Auth/RoleGrantPermission", grant).await?;
    let Empty {} = etcd.call("/etcdserverpb.Auth/AuthEnable", Empty {}).await?;
    trial.token = Some(log_in(&mut etcd, "root").await?);

    let token = log_in(&mut etcd, PREFIX).await?;
    let user = [etcd.with_token(Some(&token))?];
    let puts = small_puts(&user, PREFIX, trial.scaled(10_000));
    trial.measure("10,000 puts of a restricted user", puts).await
}

async fn log_in(etcd: &mut Etcd, name: &str) -> Result<String> {
    let request = AuthRequest { name: name.to_owned(), argument: PASSWORD.to_owned() };
    let AuthenticateResponse { token } =
        etcd.call("/etcdserverpb.Auth/Authenticate", request).await?;
    Ok(token)
}
