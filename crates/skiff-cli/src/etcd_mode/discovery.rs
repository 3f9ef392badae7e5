//! Learns the cluster's name from its members, for a node that joins.
//!
//! etcd uses its token only to create a cluster, so tools omit the token for a new member. In Skiff it
//! is the cluster's name, which every node needs before it opens its directory.

use std::time::Duration;

use skiff::{
    Tls,
    core::NodeId,
    tcp::TcpTransport,
    transport::{Body, Envelope, Hello, Inbox, Signal, Standing, Transport},
};
use tokio::{sync::mpsc, time::timeout};

/// The node then starts with its token, because the members may be waiting for it.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The cluster of the first member that answers at one of `addresses`.
pub(super) async fn cluster_name(addresses: &[String], tls: Option<Tls>) -> Option<String> {
    let mut builder = TcpTransport::builder();
    if let Some(tls) = tls {
        builder = builder.tls(tls);
    }
    let transport = builder.build().ok()?;
    let (sender, mut signals) = mpsc::unbounded_channel();
    let mut connections = Vec::new();
    for connection in addresses.iter().filter_map(|address| transport.connect(address).ok()) {
        let sender = sender.clone();
        let index = connections.len();
        connection.listen(Inbox::new(move |signal| drop(sender.send((index, signal)))));
        connections.push(connection);
    }
    let first_member = async {
        loop {
            match signals.recv().await? {
                // A node closes a connection that stays silent, and answers a client of any cluster.
                (index, Signal::Up) => drop(connections[index].send(client_hello())),
                (_, Signal::Received(Envelope { body: Body::Hello(hello), .. }))
                    if hello.standing == Standing::Member =>
                {
                    return Some(hello.cluster);
                }
                _ => {}
            }
        }
    };
    let found = timeout(TIMEOUT, first_member).await.ok().flatten();
    transport.shutdown();
    found
}

fn client_hello() -> Envelope {
    let hello = Hello { standing: Standing::Client, ..Hello::default() };
    let nobody = NodeId::default();
    Envelope { group: 0, from: nobody, to: nobody, boot: 0, body: Body::Hello(Box::new(hello)) }
}
