//! The user that a client's certificate names.

use std::{fs, sync::Arc};

use bytes::Bytes;
use hyper::Request;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DistinguishedName, DnType, DnValue, IsCa,
    KeyPair,
};
use rustls::{ClientConfig, RootCertStore, crypto::ring, pki_types::PrivatePkcs8KeyDer};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::TcpStream,
};
use tokio_rustls::TlsConnector;
use tonic::Status;

use crate::cluster::{Member, builder};

const USERS: [&str; 3] = ["root", "svc_app", "rené"];

/// A server with authentication enabled, on which all `USERS` have the role `root`.
struct Site {
    authority: CertifiedIssuer<'static, KeyPair>,
    member: Member,
    _files: TempDir,
}

impl Site {
    async fn new(client_cert_auth: Option<bool>) -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let authority = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(["localhost".to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, "server");
        let certificate = params.signed_by(&key, &authority).unwrap();

        let files = tempfile::tempdir().unwrap();
        let write = |name: &str, pem: String| {
            let path = files.path().join(name);
            fs::write(&path, pem).unwrap();
            Some(path)
        };
        let member = Member::start(builder(), |config| {
            config.cert_file = write("tls.crt", certificate.pem());
            config.key_file = write("tls.key", key.serialize_pem());
            config.trusted_ca_file = write("ca.crt", authority.pem());
            config.client_cert_auth = client_cert_auth;
        });
        let member = member.await;
        let site = Self { authority, member, _files: files };
        for name in USERS {
            let user = json!({ "name": name, "options": { "no_password": true } });
            assert_eq!(site.error(None, "auth/user/add", user).await, "");
            let grant = json!({ "user": name, "role": "root" });
            assert_eq!(site.error(None, "auth/user/grant", grant).await, "");
        }
        assert_eq!(site.error(None, "auth/enable", json!({})).await, "");
        site
    }

    #[allow(deprecated, reason = "the server uses the same provider")]
    fn connector(&self, common_name: Option<DnValue>) -> TlsConnector {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::OrganizationName, "root");
        if let Some(name) = common_name {
            params.distinguished_name.push(DnType::CommonName, name);
        }
        let key = KeyPair::generate().unwrap();
        let chain = vec![params.signed_by(&key, &self.authority).unwrap().der().clone()];
        let mut roots = RootCertStore::empty();
        roots.add(self.authority.der().clone()).unwrap();
        let config = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots)
            .with_client_auth_cert(chain, PrivatePkcs8KeyDer::from(key.serialize_der()).into());
        Arc::new(config.unwrap()).into()
    }

    /// The error of a JSON call with a new certificate. It is empty if the call succeeds.
    async fn error(&self, common_name: Option<DnValue>, path: &str, body: Value) -> String {
        let socket = TcpStream::connect(self.member.address).await.unwrap();
        let socket = self.connector(common_name).connect("localhost".try_into().unwrap(), socket);
        let mut socket = BufReader::new(socket.await.unwrap());
        let body = body.to_string();
        let head = format!("POST /v3/{path} HTTP/1.1\r\nHost: h\r\nConnection: close\r\n");
        let request = format!("{head}Content-Length: {}\r\n\r\n{body}", body.len());
        socket.write_all(request.as_bytes()).await.unwrap();
        socket.flush().await.unwrap();
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            assert!(socket.read_line(&mut head).await.unwrap() > 0, "{head}");
        }
        let mut body = String::new();
        socket.read_to_string(&mut body).await.unwrap();
        let response: Value = serde_json::from_str(&body).unwrap();
        response["message"].as_str().unwrap_or_default().to_owned()
    }

    /// The error of the read that `etcdctl endpoint health` makes, which must fail.
    async fn grpc_read_error(&self, common_name: Option<DnValue>) -> String {
        let socket = TcpStream::connect(self.member.address).await.unwrap();
        let socket = self.connector(common_name).connect("localhost".try_into().unwrap(), socket);
        let (requests, driver) = h2::client::handshake(socket.await.unwrap()).await.unwrap();
        tokio::spawn(driver);
        let request = Request::post("https://localhost/etcdserverpb.KV/Range");
        let request = request.header("content-type", "application/grpc").body(()).unwrap();
        let mut requests = requests.ready().await.unwrap();
        let (response, mut body) = requests.send_request(request, false).unwrap();
        body.send_data(Bytes::from_static(b"\0\0\0\0\x08\x0a\x06health"), true).unwrap();
        let response = response.await.unwrap();
        Status::from_header_map(response.headers()).unwrap().message().to_owned()
    }

    /// The error of the same read over JSON. It is empty if the read succeeds.
    async fn read_error(&self, common_name: Option<DnValue>) -> String {
        self.error(common_name, "kv/range", json!({ "key": "aGVhbHRo" })).await
    }
}

#[tokio::test]
async fn a_common_name_is_a_user_in_each_string_type_that_etcd_reads() {
    let site = Site::new(Some(true)).await;
    for name in [
        DnValue::Utf8String("rené".into()),
        DnValue::PrintableString("root".try_into().unwrap()),
        DnValue::Ia5String("svc_app".try_into().unwrap()),
        DnValue::TeletexString("svc_app".try_into().unwrap()),
        DnValue::BmpString("rené".try_into().unwrap()),
        DnValue::BmpString("svc_app\0".try_into().unwrap()),
    ] {
        assert_eq!(site.read_error(Some(name.clone())).await, "", "{name:?}");
    }
    for name in
        [DnValue::Utf8String("root\0".into()), DnValue::BmpString("root\0x".try_into().unwrap())]
    {
        let error = site.read_error(Some(name.clone())).await;
        assert_eq!(error, "etcdserver: permission denied", "{name:?}");
    }
    let unreadable = Some(DnValue::UniversalString("root".try_into().unwrap()));
    assert_eq!(site.grpc_read_error(unreadable.clone()).await, "etcdserver: permission denied");
    assert_eq!(site.read_error(unreadable).await, "etcdserver: user name is empty");
}

#[tokio::test]
async fn a_certificate_without_a_name_is_an_unknown_user_only_over_grpc_with_client_cert_auth() {
    for (option, error) in [
        (None, "etcdserver: user name is empty"),
        (Some(false), "etcdserver: user name is empty"),
        (Some(true), "etcdserver: permission denied"),
    ] {
        let site = Site::new(option).await;
        assert_eq!(site.grpc_read_error(None).await, error, "{option:?}");
        assert_eq!(site.read_error(None).await, "etcdserver: user name is empty", "{option:?}");
        // Any user may call Status, even an unknown one.
        let refused = site.error(None, "maintenance/status", json!({})).await;
        assert_eq!(refused, "etcdserver: user name is empty", "{option:?}");
    }
}
