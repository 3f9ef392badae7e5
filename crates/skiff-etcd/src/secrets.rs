//! Generates the keys that the nodes of a cluster share while authentication is enabled.

use std::io;

use ring::rand::{SystemRandom, generate};

use crate::proto::Secrets;

pub(crate) fn random() -> io::Result<[u8; 16]> {
    let failed = |_| io::Error::other("the operating system provides no random numbers");
    Ok(generate(&SystemRandom::new()).map_err(failed)?.expose())
}

impl Secrets {
    pub(crate) fn generate(cluster_id: u64) -> io::Result<Self> {
        let token_key = [random()?, random()?].concat().into();
        Ok(Self { token_key, node_key: random()?.to_vec().into(), cluster_id })
    }
}
