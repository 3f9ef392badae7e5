//! A client of the gateway over TLS and HTTP/2. The usual builds of curl for Windows refuse client
//! certificates in PEM, and each system's curl has its own options for versions and cipher suites.

use std::{path::Path, sync::Arc};

use bytes::Bytes;
use hyper::Request;
use rustls::{
    ClientConfig, RootCertStore, SupportedCipherSuite, SupportedProtocolVersion,
    crypto::ring,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject},
};
use serde_json::Value;
use tokio::{
    net::TcpStream,
    runtime::{Builder, Runtime},
    time::timeout,
};
use tokio_rustls::TlsConnector;

use crate::{common::TIMEOUT, site::Site};

/// Trusts the CA of the site's node `a`. Each call has a new connection and a full handshake.
pub(super) struct TlsClient<'a> {
    site: &'a Site,
    holder: Option<&'a str>,
    suites: Vec<SupportedCipherSuite>,
}

impl<'a> TlsClient<'a> {
    /// A client with the certificate in the directory `holder`, or with none.
    pub(super) fn new(site: &'a Site, holder: Option<&'a str>) -> Self {
        Self { site, holder, suites: ring::ALL_CIPHER_SUITES.to_vec() }
    }

    /// Offers only this version of TLS.
    pub(super) fn with_version(mut self, version: &SupportedProtocolVersion) -> Self {
        self.suites.retain(|suite| suite.version() == version);
        self
    }

    /// Offers only this suite, and its version of TLS.
    pub(super) fn with_suite(self, suite: SupportedCipherSuite) -> Self {
        Self { suites: vec![suite], ..self }
    }

    /// The response of the gateway; `None` if the connection fails.
    pub(super) fn call(&self, url: &str, method: &str, body: &str) -> Option<Value> {
        let response = self.open(url, method, body)?.read_to_end().ok()?;
        Some(serde_json::from_slice(&response).unwrap())
    }

    /// Sends a request, and waits only for the response's head; `None` if the connection fails.
    pub(super) fn open(&self, url: &str, method: &str, body: &str) -> Option<Response> {
        let address = url.strip_prefix("https://").unwrap();
        let request = Request::post(format!("{url}/v3/{method}")).body(()).unwrap();
        let host = request.uri().host().unwrap().trim_matches(['[', ']']);
        let name = ServerName::try_from(host.to_owned()).unwrap();
        let connector = TlsConnector::from(Arc::new(self.config()));
        let runtime = Builder::new_current_thread().enable_all().build().unwrap();
        let response = wait(&runtime, async {
            let socket = TcpStream::connect(address).await.ok()?;
            socket.set_nodelay(true).ok()?;
            let socket = connector.connect(name, socket).await.ok()?;
            let (client, connection) = h2::client::handshake(socket).await.ok()?;
            tokio::spawn(connection);
            let mut client = client.ready().await.ok()?;
            let (response, mut upload) = client.send_request(request, false).ok()?;
            upload.send_data(Bytes::from(body.to_owned()), true).ok()?;
            response.await.ok()
        })?;
        Some(Response { body: response.into_body(), runtime })
    }

    fn config(&self) -> ClientConfig {
        let mut roots = RootCertStore::empty();
        for authority in certificates(&self.site.path("certs/a/ca.crt")) {
            roots.add(authority).unwrap();
        }
        #[allow(deprecated, reason = "the server uses this provider too")]
        let mut provider = ring::default_provider();
        provider.cipher_suites.clone_from(&self.suites);
        let versions: Vec<_> = self.suites.iter().map(SupportedCipherSuite::version).collect();
        let builder = ClientConfig::builder_with_provider(Arc::new(provider))
            .with_protocol_versions(&versions)
            .unwrap()
            .with_root_certificates(roots);
        let mut config = match self.holder {
            Some(holder) => {
                let dir = self.site.path(holder);
                let key = PrivateKeyDer::from_pem_file(dir.join("tls.key")).unwrap();
                builder.with_client_auth_cert(certificates(&dir.join("tls.crt")), key).unwrap()
            }
            None => builder.with_no_client_auth(),
        };
        config.alpn_protocols = vec![b"h2".to_vec()];
        config
    }
}

/// The body of a response, and the runtime that drives its connection.
pub(super) struct Response {
    body: h2::RecvStream,
    runtime: Runtime,
}

impl Response {
    /// Reads until `wanted` has arrived.
    pub(super) fn wait_for(&mut self, wanted: &str) {
        let mut text = String::new();
        while !text.contains(wanted) {
            let chunk = self.next_chunk().unwrap().expect(&text);
            text.push_str(&String::from_utf8_lossy(&chunk));
        }
    }

    /// The rest of the body, or an error if the server aborts it.
    pub(super) fn read_to_end(mut self) -> Result<Vec<u8>, h2::Error> {
        let mut bytes = Vec::new();
        while let Some(chunk) = self.next_chunk()? {
            bytes.extend(chunk);
        }
        Ok(bytes)
    }

    fn next_chunk(&mut self) -> Result<Option<Bytes>, h2::Error> {
        let chunk = wait(&self.runtime, self.body.data()).transpose()?;
        if let Some(chunk) = &chunk {
            self.body.flow_control().release_capacity(chunk.len())?;
        }
        Ok(chunk)
    }
}

/// Panics after a timeout, so that a server that hangs does not pass for one that refuses.
fn wait<T>(runtime: &Runtime, future: impl Future<Output = T>) -> T {
    runtime.block_on(async { timeout(TIMEOUT, future).await }).expect("the gateway must respond")
}

fn certificates(file: &Path) -> Vec<CertificateDer<'static>> {
    CertificateDer::pem_file_iter(file).unwrap().map(Result::unwrap).collect()
}
