//! One node of a durable cluster. Adds a number to a counter, then keeps printing the node's role
//! and the total. The installation test builds it as a standalone application.

use std::{env, error::Error, time::Duration};

use serde::{Deserialize, Serialize};
use skiff::{At, Consistency, Node, StateMachine};

#[derive(Clone, Default, Serialize, Deserialize)]
struct Counter(i64);

impl StateMachine for Counter {
    type Command = i64;
    type Response = ();

    fn apply(&mut self, by: i64, _: At) {
        self.0 += by;
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let args: Vec<String> = env::args().skip(1).collect();
    let [listen, peers, dir, add] = &args[..] else {
        return Err("usage: LISTEN PEERS DIRECTORY NUMBER".into());
    };
    let node = Node::builder().state_machine(Counter::default()).forward_commands(true);
    let node = node.listen(listen).peers(peers.split(',')).data_dir(dir).start().await?;
    node.replayed().await?;
    let add: i64 = add.parse()?;
    if add != 0 {
        node.command(add).await?;
    }
    loop {
        if let Ok(total) = node.read(Consistency::Linearizable, |counter| counter.0).await {
            println!("{} {total}", node.role());
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}
