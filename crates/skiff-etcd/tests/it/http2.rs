//! An HTTP/2 client that can leave requests incomplete, and disconnect without cancelling them.

use std::net::SocketAddr;

use bytes::Bytes;
use h2::{
    SendStream,
    client::{Builder, ResponseFuture, SendRequest},
};
use hyper::Request;
use prost::Message;
use tokio::{net::TcpStream, task::JoinHandle};

pub(crate) type Call = (ResponseFuture, SendStream<Bytes>);

pub(crate) struct Connection {
    pub(crate) requests: SendRequest<Bytes>,
    driver: JoinHandle<Result<(), h2::Error>>,
}

impl Connection {
    pub(crate) async fn open(address: SocketAddr) -> Self {
        let socket = TcpStream::connect(address).await.unwrap();
        socket.set_nodelay(true).unwrap();
        // The window also limits the small frames that this side may have unread.
        let handshake = Builder::new().initial_connection_window_size(1 << 30).handshake(socket);
        let (requests, driver) = handshake.await.unwrap();
        let connection = Self { requests, driver: tokio::spawn(driver) };
        // This waits for the server's settings, and for the node to serve.
        connection.round_trip().await;
        connection
    }

    /// Sends the head of a request, with one header.
    pub(crate) async fn begin(&self, method: &str, path: &str, name: &str, value: &str) -> Call {
        let request = Request::builder().method(method).uri(format!("http://h{path}"));
        let mut requests = self.requests.clone().ready().await.unwrap();
        requests.send_request(request.header(name, value).body(()).unwrap(), false).unwrap()
    }

    /// Begins a gRPC call, and sends its message except for the last `withheld` bytes.
    pub(crate) async fn grpc(&self, path: &str, message: &impl Message, withheld: usize) -> Call {
        let (response, mut body) =
            self.begin("POST", path, "content-type", "application/grpc").await;
        let length = u32::try_from(message.encoded_len()).unwrap().to_be_bytes();
        let mut frame = [&[0], &length[..], &message.encode_to_vec()].concat();
        frame.truncate(frame.len() - withheld);
        body.send_data(frame.into(), false).unwrap();
        (response, body)
    }

    /// Makes a call that involves the node, so that the server handles earlier frames first.
    pub(crate) async fn round_trip(&self) {
        let call = self.begin("POST", "/v3/maintenance/status", "content-length", "0");
        let (response, mut body) = call.await;
        body.send_data(Bytes::new(), true).unwrap();
        response.await.unwrap();
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.driver.abort();
    }
}
