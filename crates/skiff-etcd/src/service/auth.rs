//! The Auth service, and the identification of each call's user.
//!
//! Users and roles are replicated in the store, as its `Auth`, which counts its `changes` and has
//! *secrets* while authentication is enabled. A client logs in for a *token*, signed with those
//! secrets so that every node accepts it. The token names the user, the *generation* of the
//! password, so that a new password invalidates the token, and the count of changes at the login.
//!
//! An identified user becomes a `Principal`, which travels with the call and its commands. It
//! includes a key from the secrets, as proof that a node has made the identification.
//! `Auth::grants` validates a principal, and permits everything while authentication is disabled.

mod passwords;
mod requests;
mod tokens;
mod verified;

use std::sync::Arc;

use bytes::Bytes;
use futures_util::StreamExt;
use hyper::header::HeaderValue;
use tonic::Code;

pub(super) use self::{passwords::Passwords, tokens::Tokens};
use self::{
    requests::{Login, NewPassword, NewUser},
    tokens::Token,
};
use super::{
    Caller, Format, Messages, Output, Service, User, decode,
    method::{Access, Method},
};
use crate::{
    AUDIT_TARGET,
    error::Error,
    proto::{
        self, AuthStatusResponse, AuthenticateResponse, Claims, NameRequest, PermissionsResponse,
        Principal, Rejection, RoleRequest, RolesResponse, Secrets, UsersResponse,
        auth_change::Change,
    },
    store::Auth,
};

impl Service {
    /// Identifies the user of a call, and checks the access that its method needs.
    ///
    /// This node's store may be stale. It is enough to admit a call, which saves a linearizable
    /// read, but a refusal needs that read: the user or the permission may be new. Permissions for
    /// keys are checked later, against the state that the call reads or changes.
    pub(super) async fn admit(
        self: &Arc<Self>,
        access: Access,
        caller: &Caller,
        format: &Format,
        token: Option<&HeaderValue>,
    ) -> Result<User, Error> {
        if access == Access::Anyone {
            return Ok(None);
        }
        // `None` without a token, and `Some(None)` for a malformed one.
        let token = token.map(|text| Token::parse(text.as_bytes()));
        let identify = |auth: &Auth| match (&token, auth.secrets()) {
            // Authentication is disabled, so there is no user. A token is ignored only if users and
            // roles have never changed. Otherwise this node may lag behind an `AuthEnable`, and the
            // token goes to the last arm.
            (_, None) if token.is_none() || auth.changes() == 0 => None,
            // Without a token the certificate may name the user, and no password is involved.
            (None, _) => auth.principal(self.certificate_user(caller, format, auth)?, None),
            (Some(Some(token)), Some(secrets))
                if self.tokens.accept(secrets, token, tokens::now()) =>
            {
                auth.principal(&token.claims.name, Some(token.claims.generation))
            }
            // The token cannot be verified. An empty principal lacks the nodes' key, so any check
            // with authentication enabled reports an invalid token.
            (Some(_), _) => Some(Principal::default()),
        };
        let check = |auth: &Auth, user: &User| match access {
            Access::Root => auth.grants(user)?.root(),
            _ => auth.grants(user).map(drop),
        };
        let auth = self.backend.local_auth().await?;
        let user = identify(&auth);
        // The token claims more changes to the users or roles than this node has applied.
        let is_behind =
            matches!(&token, Some(Some(token)) if token.claims.changes > auth.changes());
        if !is_behind && check(&auth, &user).is_ok() {
            return Ok(user);
        }
        // This node may lack a change that another has acknowledged, so a linearizable read
        // decides. It is boxed, because few calls get here.
        let store = Box::pin(self.view(false)).await?;
        let user = identify(store.auth());
        // A Watch stream is admitted in any case, and refuses each of its watches instead, as
        // etcd's clients expect.
        if access != Access::EachWatch {
            check(store.auth(), &user)?;
        }
        Ok(user)
    }

    /// Makes each request of a stream count as a use of the token with which `admit` has identified
    /// `user`. The stream itself does not end when that token expires.
    pub(super) fn renew_token_on_requests(
        self: &Arc<Self>,
        user: &User,
        token: Option<&HeaderValue>,
        requests: Messages,
    ) -> Messages {
        // Only a token whose signature was verified gives a principal its generation.
        let is_verified = user.as_ref().is_some_and(|user| user.generation.is_some());
        let token = token.filter(|_| is_verified).and_then(|text| Token::parse(text.as_bytes()));
        let Some(token) = token else { return requests };
        let service = Arc::clone(self);
        let renew = move |request: &Result<Bytes, Error>| {
            if request.is_ok() {
                let _has_expired = !service.tokens.renew(&token, tokens::now());
            }
        };
        requests.inspect(renew).boxed()
    }

    /// The user that the caller's certificate names, if common names count as users.
    fn certificate_user<'a>(
        &self,
        caller: &'a Caller,
        format: &Format,
        auth: &Auth,
    ) -> Option<&'a str> {
        // The users of a store from etcd may be meant to need their passwords.
        let is_enabled = self.settings.client_cert_auth.unwrap_or_else(|| !auth.is_imported());
        // With the option, etcd treats a certificate without a name as an unknown user, but only
        // over gRPC. A read is then denied, which `etcdctl endpoint health` takes as healthy.
        let is_name_optional =
            self.settings.client_cert_auth == Some(true) && matches!(format, Format::Grpc);
        match &caller.common_name {
            Some(name) if is_enabled => Some(name),
            None if is_name_optional && caller.has_certificate => Some(""),
            _ => None,
        }
    }

    /// Checks a password against the current store, and issues a token. It writes no log entry.
    pub(super) async fn authenticate(
        self: &Arc<Self>,
        Login { name, password }: Login,
        caller: &Caller,
    ) -> Result<AuthenticateResponse, Error> {
        let store = self.view(false).await?;
        let header = self.backend.header(store.revision());
        let auth = Arc::clone(store.auth());
        // A login can wait long for its turn, and a clone of the store keeps compacted data alive.
        drop(store);
        let secrets = auth.secrets().ok_or(Rejection::AuthNotEnabled)?;
        let user = auth.user(&name).ok().filter(|user| user.has_password());
        // An unknown user gets an empty hash, whose check takes as long as that of a real one.
        let proto::User { name, password_hash, generation, .. } = user.cloned().unwrap_or_default();
        if !self.passwords.verify(password, password_hash).await? {
            // An unknown name is not logged: it may be a mistyped password.
            tracing::warn!(target: AUDIT_TARGET, client = caller.label, user = name, "etcd login failed");
            return Err(Rejection::AuthFailed.into());
        }
        let issued_at = tokens::now().as_millis().try_into().unwrap_or_default();
        let claims = Claims { name, generation, changes: auth.changes(), issued_at };
        Ok(AuthenticateResponse { header, token: Token::issue(secrets, &claims) })
    }

    /// Serves the methods that change or list users and roles.
    pub(super) async fn manage(
        &self,
        method: Method,
        user: &User,
        request: Bytes,
        output: &Output,
    ) -> Result<Bytes, Error> {
        // Secrets and password hashes are random, so they are generated here and not in `apply`.
        // This also keeps passwords out of the log.
        let change = match method {
            Method::AuthEnable => Change::Enable(Secrets::generate(self.backend.ids().cluster)?),
            Method::AuthDisable => Change::Disable(decode(request)?),
            Method::UserAdd => {
                let NewUser { name, password, options, hashed_password } = decode(request)?;
                let mut new = proto::User { name, options, ..proto::User::default() };
                if new.has_password() {
                    new.password_hash = self.passwords.hash(password, &hashed_password).await?;
                }
                Change::AddUser(new)
            }
            Method::UserChangePassword => {
                let NewPassword { name, password, hashed_password } = decode(request)?;
                let mut new = proto::User { name, ..proto::User::default() };
                // As in etcd, no password matches after a change to an empty one.
                if !password.is_empty() || !hashed_password.is_empty() {
                    new.password_hash = self.passwords.hash(password, &hashed_password).await?;
                }
                Change::SetPassword(new)
            }
            Method::UserDelete => Change::DeleteUser(decode(request)?),
            Method::UserGrantRole => Change::GrantRole(decode(request)?),
            Method::UserRevokeRole => Change::RevokeRole(decode(request)?),
            Method::RoleAdd => Change::AddRole(decode(request)?),
            Method::RoleDelete => Change::DeleteRole(decode(request)?),
            Method::RoleGrantPermission => Change::GrantPermission(decode(request)?),
            Method::RoleRevokePermission => Change::RevokePermission(decode(request)?),
            _ => return self.describe(method, user, request, output).await,
        };
        output.one(self.execute(user, change.into()).await?).await
    }

    /// Serves the methods that read users and roles. A user may read itself and its own roles; all
    /// else needs the role `root`.
    async fn describe(
        &self,
        method: Method,
        user: &User,
        request: Bytes,
        output: &Output,
    ) -> Result<Bytes, Error> {
        let store = self.backend.latest().await?;
        let header = self.backend.header(store.revision());
        let auth = store.auth();
        let grants = auth.grants(user)?;
        match (method, grants.root()) {
            (Method::UserGet, _) => {
                let NameRequest { name } = decode(request)?;
                grants.root_or(|own| own.name == name)?;
                let roles = &auth.user(&name)?.roles;
                output.built(|| [RolesResponse { header, roles: roles.clone() }]).await
            }
            (Method::RoleGet, _) => {
                let RoleRequest { role } = decode(request)?;
                grants.root_or(|own| own.has_role(&role))?;
                let role = auth.role(&role)?;
                output.built(|| [PermissionsResponse { header, perm: role.permissions() }]).await
            }
            (_, Err(denied)) => Err(denied.into()),
            (Method::AuthStatus, _) => {
                let enabled = auth.secrets().is_some();
                let auth_revision = auth.revision();
                output.one(AuthStatusResponse { header, enabled, auth_revision }).await
            }
            (Method::UserList, _) => {
                let users = || auth.users().map(|one| one.name.clone()).collect();
                output.built(|| [UsersResponse { header, users: users() }]).await
            }
            (Method::RoleList, _) => {
                let roles = || auth.role_names().cloned().collect();
                output.built(|| [RolesResponse { header, roles: roles() }]).await
            }
            _ => Err(Error::other(Code::Internal, "skiff: the method is not a unary one")),
        }
    }
}
