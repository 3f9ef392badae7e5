//! Ways to configure and restart a node that a new user tries first.

use std::net::SocketAddr;

use skiff::{Bytes, Node, Raw, tcp::TcpTransport, transport::MemoryNetwork};

use super::ms;

#[tokio::test(start_paused = true)]
async fn a_peer_list_of_only_this_node_is_a_cluster_of_one() {
    let alone = || Node::builder().id("a").transport(MemoryNetwork::new().transport()).peers(["a"]);
    let node = alone().start().await.unwrap();
    node.ready_within(ms(5_000)).await.unwrap();
    node.command(Raw(Bytes::new())).await.unwrap();
    for builder in [alone().forbid_bootstrap(), alone().learner()] {
        builder.start().await.unwrap().ready_within(ms(5_000)).await.unwrap_err();
    }
}

#[tokio::test]
async fn a_configured_tcp_transport_listens_on_a_socket_address() {
    let transport = TcpTransport::builder().connections(10).build().unwrap();
    let builder = Node::builder()
        .transport(transport)
        .in_memory()
        .listen(SocketAddr::from(([127, 0, 0, 1], 0)));
    let node = builder.bootstrap().start().await.unwrap();
    let address = node.address().unwrap();
    let client = skiff::Client::<skiff::Stateless>::new("skiff", [&address]).unwrap();
    assert_eq!(client.with_timeout(ms(20_000)).status(&address).await.unwrap().id, node.id());
    node.stop().await.unwrap();
}

#[tokio::test]
async fn a_directory_that_this_process_holds_names_the_remedy() {
    let dir = tempfile::tempdir().unwrap();
    let start = || Node::builder().data_dir(dir.path()).bootstrap().start();
    let node = start().await.unwrap();
    let error = start().await.unwrap_err().to_string();
    assert!(error.contains("`stop().await`"), "{error}");
    node.stop().await.unwrap();
}
