//! The transport conformance suite over TLS.

use std::sync::{Arc, OnceLock};

use skiff_tcp::TcpTransport;
use skiff_test_support::{Relay, pki::Ca};
use skiff_transport::{
    Accepted, Connection, Local, Transport, TransportError, conformance::Medium,
    transport_conformance,
};
use socket2::{Domain, Socket, Type};
use tokio::runtime::Runtime;

use crate::support::{pki::CaExt, runtime};

#[derive(Clone)]
struct Secured {
    ca: Arc<Ca>,
    runtime: Arc<Runtime>,
    /// Whether connections pass through a tiny socket buffer, in writes that split TLS records.
    is_narrow: bool,
}

/// A transport that gets its certificate when it learns the node's name.
struct Late(Secured, OnceLock<TcpTransport>);

impl Secured {
    fn new(is_narrow: bool) -> Self {
        Self { ca: Arc::new(Ca::new("CA")), runtime: Arc::new(runtime()), is_narrow }
    }
}

impl Medium for Secured {
    fn transport(&self) -> Arc<dyn Transport> {
        Arc::new(Late(self.clone(), OnceLock::new()))
    }

    fn listen(&self, _: &str) -> Option<String> {
        Some("127.0.0.1:0".to_owned())
    }

    fn too_large(&self) -> Option<usize> {
        Some(2 << 20)
    }
}

impl Transport for Late {
    fn open(&self, local: Local, accepted: Accepted) -> Result<Option<String>, TransportError> {
        let Self(Secured { ca, runtime, .. }, tcp) = self;
        let builder = TcpTransport::builder().tls(ca.tls(&format!("peer/{}", local.name)));
        let built =
            builder.runtime(runtime.handle().clone()).queue(4 << 20).max_frame(2 << 20).build()?;
        tcp.get_or_init(|| built).open(Local { cluster: "orders".into(), ..local }, accepted)
    }

    fn connect(&self, address: &str) -> Result<Arc<dyn Connection>, TransportError> {
        let tcp = self.1.get().unwrap();
        if !self.0.is_narrow {
            return tcp.connect(address);
        }
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        socket.set_recv_buffer_size(4096).unwrap();
        socket.bind(&std::net::SocketAddr::from(([127, 0, 0, 1], 0)).into()).unwrap();
        socket.listen(16).unwrap();
        tcp.connect(&Relay::start(vec![address.to_owned()], 509, socket.into()).address)
    }

    fn shutdown(&self) {
        self.1.get().unwrap().shutdown();
    }
}

mod direct {
    use super::*;

    transport_conformance!(Secured::new(false));
}

mod tiny_buffers {
    use super::*;

    transport_conformance!(Secured::new(true));
}
