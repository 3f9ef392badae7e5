//! Addresses and names are checked before anything is written.

use skiff::{Client, Node, OptionsError, StartError, Stateless};
use skiff_test_support::free_address;

use crate::common::soon;

#[tokio::test]
async fn invalid_addresses_leave_the_directory_untouched() {
    let dir = tempfile::tempdir().unwrap();
    let node = || Node::builder().data_dir(dir.path().join("data")).listen("127.0.0.1:0");
    for (builder, cause) in [
        (node().listen("nonsense"), "listen: invalid address `nonsense`: the port is missing"),
        (node().advertise("http://127.0.0.1:7001"), "not a URL"),
        (node().advertise("0.0.0.0:7001"), "wildcard"),
        (node().advertise(""), "empty"),
        (node().peers(["127.0.0.1:1", "b=127.0.0.1:2"]), "peers: invalid address `b="),
        (node().id("a\r"), r#""a\r" contains a control character"#),
        (node().cluster("a\nb"), "control character"),
    ] {
        let error = builder.start().await.unwrap_err();
        assert!(
            matches!(error, StartError::Options(_)) && error.to_string().contains(cause),
            "{error}"
        );
    }
    assert!(!dir.path().join("data").exists());
    let in_memory = Node::builder().id("a\u{1b}").start().await.unwrap_err();
    assert!(matches!(in_memory, StartError::Options(OptionsError::ControlCharacter(_))));
}

#[tokio::test]
async fn spaces_in_lists_are_dropped_and_a_bad_item_fails_at_once() {
    let [a, b] = [(); 2].map(|()| free_address());
    let list = format!("{a}, {b}\r\n");
    let start = |address: &str| {
        Node::builder().listen(format!(" {address}")).in_memory().peers(list.split(',')).start()
    };
    let nodes = [start(&a).await.unwrap(), start(&b).await.unwrap()];
    soon("ready", nodes[0].ready()).await.unwrap();
    let client = Client::<Stateless>::new("skiff", list.split(',')).unwrap();
    assert_eq!(client.status(&b).await.unwrap().address, b);
    let error = Client::<Stateless>::new("skiff", [&a, "localhost"]).unwrap_err();
    assert!(error.to_string().contains("`localhost`: the port is missing"), "{error}");
}
