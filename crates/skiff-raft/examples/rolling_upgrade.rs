//! Deploys version 2 of a shop on three nodes, one node at a time. The new version adds refunds,
//! and a turnover that refunds do not lower.
//!
//! ```text
//! cargo run -p skiff-raft --example rolling_upgrade
//! ```

use std::{error::Error, net::TcpListener};

use skiff::{Client, CommandError, Consistency, Node};

mod v1 {
    use serde::{Deserialize, Serialize};

    #[derive(Clone, Default, Serialize, Deserialize)]
    pub(crate) struct Shop {
        balance: u64,
    }

    #[derive(Serialize, Deserialize)]
    pub(crate) enum Order {
        Sell(u32),
    }

    impl skiff::StateMachine for Shop {
        type Command = Order;
        type Response = Result<u64, String>;
        const VERSION: u32 = 1;
        const IS_REJECTION: Option<fn(&Self::Response) -> bool> = Some(Result::is_err);

        fn apply(&mut self, Order::Sell(amount): Order, _: skiff::At) -> Self::Response {
            self.balance += u64::from(amount);
            Ok(self.balance)
        }

        fn digest(&self) -> Option<u64> {
            Some(self.balance)
        }
    }
}

mod v2 {
    use serde::{Deserialize, Serialize};

    #[derive(Clone, Default, Serialize, Deserialize)]
    pub(crate) struct Shop {
        pub(crate) balance: u64,
        #[serde(default)]
        pub(crate) turnover: u64,
    }

    #[derive(Serialize, Deserialize)]
    pub(crate) enum Order {
        Sell(u32),
        Refund(u32),
    }

    impl skiff::StateMachine for Shop {
        type Command = Order;
        type Response = Result<u64, String>;
        const VERSION: u32 = 2;
        const IS_REJECTION: Option<fn(&Self::Response) -> bool> = Some(Result::is_err);

        fn apply(&mut self, order: Order, _: skiff::At) -> Self::Response {
            match order {
                Order::Sell(amount) => {
                    self.balance += u64::from(amount);
                    self.turnover += u64::from(amount);
                }
                Order::Refund(amount) => {
                    self.balance = self.balance.checked_sub(amount.into()).ok_or("too much")?;
                }
            }
            Ok(self.balance)
        }

        fn required_version(order: &Order) -> u32 {
            if matches!(order, Order::Refund(_)) { 2 } else { 1 }
        }

        // Version 1 had no refunds, so this is right at whichever index a member upgrades.
        fn upgrade(&mut self, _from: u32) {
            self.turnover = self.balance;
        }

        fn digest(&self) -> Option<u64> {
            Some(self.balance ^ self.turnover.rotate_left(32))
        }
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let dir = tempfile::tempdir()?;
    let addresses = {
        let ports = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0").expect("a free port"));
        ports.each_ref().map(|port| port.local_addr().expect("a bound socket").to_string())
    };
    let member = |number: usize| {
        let name = format!("n{number}");
        let builder = Node::builder().data_dir(dir.path().join(&name)).id(name);
        builder.listen(addresses[number].as_str()).peers(&addresses)
    };
    let mut old = Vec::new();
    for number in 0..3 {
        old.push(member(number).state_machine(v1::Shop::default()).start().await?);
    }
    for node in &old {
        node.replayed().await?;
    }
    let client = Client::<v2::Shop>::new("skiff", &addresses)?;

    let mut new = Vec::new();
    for (number, node) in old.into_iter().enumerate() {
        // While a member has version 1, sales continue and refunds are refused.
        client.command_once(v2::Order::Sell(10)).await??;
        let refund = client.command_once(v2::Order::Refund(5)).await;
        assert!(matches!(refund, Err(CommandError::UpgradeRequired { .. })));

        node.stop().await?;
        let node = member(number).state_machine(v2::Shop::default()).start().await?;
        node.replayed().await?;
        node.read(Consistency::Linearizable, |_| ()).await?;
        new.push(node);
    }

    assert_eq!(client.command_once(v2::Order::Refund(5)).await?, Ok(25));
    for node in &new {
        assert_eq!(node.read(Consistency::Linearizable, |shop| shop.turnover).await?, 30);
        assert_eq!(node.status().await.divergence, None);
    }
    for node in new {
        node.stop().await?;
    }
    Ok(())
}
