//! The calls that are compared, and a gRPC client for them.

use std::net::SocketAddr;

use futures_util::{Stream, stream};
use prost::Message;
use skiff_etcd::proto::{request_op::Request as Operation, *};
use tonic::{
    Code, Status, Streaming,
    client::Grpc,
    transport::{Channel, Endpoint},
};
use tonic_prost::ProstCodec;

use super::TIMEOUT;

/// A response, or the code and text of an error.
pub(crate) type Reply = Result<Response, (Code, String)>;

macro_rules! calls {
    ($($service:literal { $($method:ident $request:ident $response:ident,)* })*) => {
        const ALL_METHODS: &[&str] = &[$($(stringify!($method),)*)*];

        #[derive(Clone, Debug)]
        pub(crate) enum Request { $($($method($request),)*)* }

        #[derive(Clone, Debug, PartialEq)]
        pub(crate) enum Response { $($($method($response),)*)* }

        impl Request {
            pub(crate) const fn method(&self) -> &'static str {
                match self { $($(Self::$method(_) => stringify!($method),)*)* }
            }
        }

        impl Response {
            pub(crate) const fn header(&mut self) -> &mut Option<ResponseHeader> {
                match self { $($(Self::$method(response) => &mut response.header,)*)* }
            }
        }

        impl Client {
            pub(crate) async fn call(&self, request: Request) -> Reply {
                let result = match request {
                    $($(Request::$method(request) => {
                        let path = concat!("/", $service, "/", stringify!($method));
                        self.unary(path, request).await.map(Response::$method)
                    })*)*
                };
                result.map_err(|status| (status.code(), status.message().to_owned()))
            }
        }
    };
}

pub(crate) const AUTH_METHODS: &[&str] = ALL_METHODS.split_at(17).0;
pub(crate) const METHODS: &[&str] = ALL_METHODS.split_at(17).1;

calls! {
    "etcdserverpb.Auth" {
        AuthStatus Empty AuthStatusResponse,
        Authenticate AuthenticateRequest AuthenticateResponse,
        AuthEnable Empty HeaderResponse,
        AuthDisable Empty HeaderResponse,
        UserAdd UserAddRequest HeaderResponse,
        UserGet NameRequest RolesResponse,
        UserList Empty UsersResponse,
        UserDelete NameRequest HeaderResponse,
        UserChangePassword ChangePasswordRequest HeaderResponse,
        UserGrantRole GrantRoleRequest HeaderResponse,
        UserRevokeRole RevokeRoleRequest HeaderResponse,
        RoleAdd NameRequest HeaderResponse,
        RoleGet RoleRequest PermissionsResponse,
        RoleList Empty RolesResponse,
        RoleDelete RoleRequest HeaderResponse,
        RoleGrantPermission GrantPermissionRequest HeaderResponse,
        RoleRevokePermission RevokePermissionRequest HeaderResponse,
    }
    "etcdserverpb.KV" {
        Range RangeRequest RangeResponse,
        Put PutRequest PutResponse,
        DeleteRange DeleteRangeRequest DeleteRangeResponse,
        Txn TxnRequest TxnResponse,
        Compact CompactionRequest HeaderResponse,
    }
    "etcdserverpb.Lease" {
        LeaseGrant LeaseGrantRequest LeaseResponse,
        LeaseRevoke LeaseId HeaderResponse,
        LeaseKeepAlive LeaseId LeaseResponse,
        LeaseTimeToLive LeaseTimeToLiveRequest LeaseTimeToLiveResponse,
        LeaseLeases Empty LeaseLeasesResponse,
    }
    "v3lockpb.Lock" {
        Lock LockRequest LockResponse,
        Unlock UnlockRequest HeaderResponse,
    }
    "v3electionpb.Election" {
        Campaign CampaignRequest CampaignResponse,
        Proclaim ProclaimRequest HeaderResponse,
        Leader LeaderRequest LeaderResponse,
        Resign ResignRequest HeaderResponse,
    }
}

impl Request {
    /// Whether a node may answer from its own state.
    pub(crate) fn is_serializable(&self) -> bool {
        match self {
            Self::Range(range) => range.serializable,
            Self::Txn(txn) => {
                txn.success.iter().chain(&txn.failure).all(|one| match &one.request {
                    Some(Operation::RequestRange(range)) => range.serializable,
                    _ => false,
                })
            }
            _ => false,
        }
    }

    pub(crate) const fn is_read(&self) -> bool {
        matches!(
            self,
            Self::Range(_) | Self::LeaseTimeToLive(_) | Self::LeaseLeases(_) | Self::Leader(_)
        )
    }
}

#[derive(Clone)]
pub(crate) struct Client(Grpc<Channel>, Option<String>);

impl Client {
    /// Connects at the first call.
    pub(crate) fn new(address: SocketAddr) -> Self {
        let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
        let channel = endpoint.timeout(TIMEOUT).connect_lazy();
        Self(Grpc::new(channel).max_decoding_message_size(usize::MAX), None)
    }

    pub(crate) fn with_token(&self, token: Option<String>) -> Self {
        Self(self.0.clone(), token)
    }

    /// A linearizable read, after which the node has applied every acknowledged write.
    pub(crate) async fn barrier(&self) -> Reply {
        let range = RangeRequest { key: "barrier".into(), ..RangeRequest::default() };
        self.call(Request::Range(range)).await
    }

    pub(crate) async fn stream<Q: Message + 'static, R: Message + Default + 'static>(
        &self,
        path: &'static str,
        requests: impl Stream<Item = Q> + Send + 'static,
    ) -> Result<Streaming<R>, Status> {
        let mut grpc = self.0.clone();
        grpc.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
        let mut requests = tonic::Request::new(requests);
        let path = path.parse().unwrap();
        if let Some(token) = &self.1 {
            requests.metadata_mut().insert("token", token.parse().unwrap());
        }
        Ok(grpc.streaming(requests, path, ProstCodec::default()).await?.into_inner())
    }

    /// Sends one message and receives one, also on the stream of LeaseKeepAlive.
    async fn unary<Q: Message + 'static, R: Message + Default + 'static>(
        &self,
        path: &'static str,
        request: Q,
    ) -> Result<R, Status> {
        let mut responses = self.stream(path, stream::iter([request])).await?;
        match (responses.message().await?, responses.message().await?) {
            (Some(response), None) => Ok(response),
            _ => Err(Status::internal("expected exactly one response")),
        }
    }
}
