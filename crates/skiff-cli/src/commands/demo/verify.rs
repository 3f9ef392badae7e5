//! Verifies the contents of every node against the acknowledged writes.

use std::collections::BTreeMap;

use skiff::{Client, Consistency};
use skiff_kv::{Answer, Kv, MAX_PAGE, Query};

use super::{ledger::Ledger, progress::Progress};
use crate::{
    error::Failure,
    local_cluster::{LocalCluster, NODES},
};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Findings {
    /// Acknowledged keys that are missing or have the wrong value on at least one node.
    pub(crate) lost: Vec<String>,
    /// Keys that were never written but exist on at least one node.
    pub(crate) unknown: Vec<String>,
    /// Each node's digest of its contents.
    pub(crate) digests: Vec<u64>,
}

impl Findings {
    /// Whether all digests are equal.
    pub(crate) fn agree(&self) -> bool {
        self.digests.iter().all(|digest| *digest == self.digests[0])
    }

    /// Records how one node's contents differ from `expected`.
    fn compare(&mut self, expected: &[(String, String)], actual: &[(String, String)]) {
        let mut actual: BTreeMap<_, _> = actual.iter().map(|(key, value)| (key, value)).collect();
        let lost = expected.iter().filter(|(key, value)| actual.remove(key) != Some(value));
        self.lost.extend(lost.map(|(key, _)| key.clone()));
        self.unknown.extend(actual.into_keys().cloned());
        for keys in [&mut self.lost, &mut self.unknown] {
            keys.sort();
            keys.dedup();
        }
    }
}

/// Waits until every node has applied the leader's commit index, then compares each node's local
/// contents with the acknowledged writes.
pub(crate) async fn read_back(
    cluster: &mut LocalCluster,
    ledger: &Ledger,
    progress: &Progress,
) -> Result<Findings, Failure> {
    let expected = ledger.pairs();
    let mut findings = Findings::default();
    let (_, leader) = cluster.leader().await?;
    for number in 0..NODES {
        let status = cluster.wait_for(number, |status| status.applied >= leader.committed).await?;
        let address = cluster.address(number);
        let actual = read_all(cluster.client(), address).await?;
        findings.compare(&expected, &actual);
        findings.digests.push(digest(cluster.client(), address).await?);
        progress.line(format_args!(
            "{} has {} keys at applied index {}",
            cluster.name(number),
            actual.len(),
            status.applied
        ));
    }
    Ok(findings)
}

async fn read_all(client: &Client<Kv>, node: &str) -> Result<Vec<(String, String)>, Failure> {
    let mut all: Vec<(String, String)> = Vec::new();
    loop {
        let after = all.last().map(|(key, _)| key.clone());
        let query = Query::List { prefix: String::new(), after, limit: MAX_PAGE };
        let answer = read_local(client, node, query).await?;
        let Answer::Page { pairs, more } = answer else {
            return Err(Failure::failed(format!("unexpected reply from {node}: {answer:?}")));
        };
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        all.extend(pairs.iter().map(|(key, value)| (key.clone(), text(value))));
        if !more {
            return Ok(all);
        }
    }
}

async fn digest(client: &Client<Kv>, node: &str) -> Result<u64, Failure> {
    match read_local(client, node, Query::Digest).await? {
        Answer::Digest(digest) => Ok(digest),
        answer => Err(Failure::failed(format!("unexpected reply from {node}: {answer:?}"))),
    }
}

async fn read_local(client: &Client<Kv>, node: &str, query: Query) -> Result<Answer, Failure> {
    let answer = client.query_at(Some(node), Consistency::Local, query).await;
    answer.map_err(|error| Failure::failed(format!("cannot read from {node}: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
        pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn verification_detects_missing_changed_and_unknown_keys() {
        let expected = pairs(&[("b", "1"), ("c", "2"), ("d", "3"), ("f", "4")]);
        let mut findings = Findings::default();
        findings.compare(&expected, &expected);
        assert_eq!(findings, Findings::default());
        findings.compare(
            &expected,
            &pairs(&[("a", "0"), ("b", "1"), ("c", "x"), ("f", "4"), ("g", "")]),
        );
        assert_eq!(findings.lost, ["c", "d"]);
        assert_eq!(findings.unknown, ["a", "g"]);
        findings.compare(&expected, &[]);
        assert_eq!(findings.lost, ["b", "c", "d", "f"]);
    }

    #[test]
    fn nodes_agree_only_if_all_digests_match() {
        let findings =
            |digests: &[u64]| Findings { digests: digests.into(), ..Findings::default() };
        assert!(findings(&[4, 4, 4]).agree());
        assert!(!findings(&[4, 4, 5]).agree());
    }
}
