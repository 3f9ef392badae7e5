//! Creates a cluster of three nodes with `init`, loses one of them for good, and replaces it.
//!
//! ```text
//! cargo run -p skiff-raft --example replace_member
//! ```

use std::{error::Error, net::TcpListener};

use serde::{Deserialize, Serialize};
use skiff::{At, Client, Consistency, Node, StateMachine};

#[derive(Clone, Default, Serialize, Deserialize)]
struct Counter(u64);

impl StateMachine for Counter {
    type Command = u64;
    type Response = u64;

    fn apply(&mut self, amount: u64, _: At) -> u64 {
        self.0 = self.0.wrapping_add(amount);
        self.0
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let dir = tempfile::tempdir()?;
    let [at_a, at_b, at_c, at_d] = [(); 4]
        .map(|()| TcpListener::bind("127.0.0.1:0").expect("a free port"))
        .map(|port| port.local_addr().expect("a bound socket").to_string());
    let builder = |name: &str, address: &str| {
        let node = Node::builder().state_machine(Counter::default());
        node.id(name).listen(address).data_dir(dir.path().join(name))
    };

    // A cluster of a, b and c, with some data.
    builder("a", &at_a).init().await?;
    let a = builder("a", &at_a).forbid_bootstrap().start().await?;
    let b = builder("b", &at_b).forbid_bootstrap().start().await?;
    let c = builder("c", &at_c).forbid_bootstrap().start().await?;
    a.add_voter(&at_b).await?;
    a.add_voter(&at_c).await?;
    Client::<Counter>::new("skiff", [&at_a, &at_b, &at_c])?.command(5_u64).await?;

    // c is lost for good.
    c.stop().await?;
    std::fs::remove_dir_all(dir.path().join("c"))?;

    // The new node starts on an empty directory.
    let d = builder("d", &at_d).forbid_bootstrap().start().await?;
    // Any member accepts the request.
    a.replace("c", &at_d).await?;

    let count = d.read(Consistency::Linearizable, |counter| counter.0).await?;
    assert_eq!(count, 5);
    println!("d counts {count}");

    for node in [a, b, d] {
        node.stop().await?;
    }
    Ok(())
}
