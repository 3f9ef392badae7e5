//! The consistency options of `skiff get` and `skiff list`.

use std::time::Duration;

use clap::Args;
use skiff::{Client, Consistency, ReadError};
use skiff_kv::{Answer, Kv, Query};

use crate::{
    connect::{Nodes, causes},
    error::Failure,
    parse::duration,
};

#[derive(Args, Debug)]
#[group(multiple = false)]
pub(super) struct ReadMode {
    /// Read the first node's local state, which may be stale.
    ///
    /// This works even without a quorum. Without --local, --lease or --max-stale, a read is
    /// linearizable.
    #[arg(long)]
    local: bool,
    /// Let the leader answer from its lease, without a round trip.
    ///
    /// Exit code 1 unless the nodes run with `skiff serve --lease-reads`.
    #[arg(long)]
    lease: bool,
    /// Read the first node's state, which may lack the writes of at most this long.
    ///
    /// Give a duration, as in 500ms.
    #[arg(long, value_parser = duration::parse, value_name = "DURATION")]
    max_stale: Option<Duration>,
}

impl ReadMode {
    pub(super) async fn query(
        &self,
        client: &Client<Kv>,
        nodes: &Nodes,
        query: Query,
    ) -> Result<Answer, Failure> {
        let first = nodes.nodes.first().map(String::as_str);
        let (at, consistency) = match self.max_stale {
            Some(age) => (first, Consistency::max_age(age)),
            None if self.local => (first, Consistency::Local),
            None if self.lease => (None, Consistency::Lease),
            None => (None, Consistency::Linearizable),
        };
        let answer = client.query_at(at, consistency, query).await;
        answer.map_err(|error| Failure::failed(self.explain(&error, client, nodes)))
    }

    fn explain(&self, error: &ReadError, client: &Client<Kv>, nodes: &Nodes) -> String {
        let first = nodes.nodes.first().map_or("", String::as_str);
        let timeout = nodes.timeout;
        let causes = causes(client);
        let remedy = format!(
            "Check `skiff status {}`, or use --local for a possibly stale read{causes}",
            nodes.flags()
        );
        match (error, self.max_stale) {
            (ReadError::Timeout | ReadError::Unreachable { .. }, _) if self.local => {
                format!("no response from {first}; is the node running?{causes}")
            }
            (
                ReadError::Timeout | ReadError::Unreachable { .. } | ReadError::NotLeader { .. },
                Some(age),
            ) => format!(
                "{first} did not confirm within {timeout:?} that its state is at most {age:?} old: \
                 it is down, or reaches no leader with a quorum. {remedy}"
            ),
            (
                ReadError::Timeout | ReadError::Unreachable { .. } | ReadError::NotLeader { .. },
                None,
            ) if !self.local => {
                format!("no leader with a quorum responded within {timeout:?}. {remedy}")
            }
            (ReadError::Unsupported { .. }, _) if self.lease => {
                "lease reads are not enabled on the node that responded; start every node with \
                 `skiff serve --lease-reads 10%`, or omit --lease"
                    .to_owned()
            }
            (ReadError::Unsupported { .. }, _) => {
                format!(
                    "{error}; if the cluster serves the etcd API, use an etcd client, such as etcdctl"
                )
            }
            _ => error.to_string(),
        }
    }
}
