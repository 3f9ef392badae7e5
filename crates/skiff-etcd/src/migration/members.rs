//! Finds the members of a cluster as etcd does when it starts.
//!
//! Before 3.6, etcd ignores the database's bucket `members`, and several releases leave that bucket
//! wrong: 3.5.1 to 3.5.19 never update a row, and a restore by 3.4 keeps the old cluster's rows. The
//! members are those in the newest `.snap` file, with the log's later changes. That file holds etcd's
//! v2 store, a tree in JSON:
//!
//! ```text
//! /0/members/ID/raftAttributes   {"peerURLs":["http://a:2380"],"isLearner":true}
//! /0/removed_members/ID
//! ```
//!
//! etcd checks a change only when it applies the change, so the log also has changes that had no
//! effect. For example, a second `member add` of one URL is committed, and then rejected.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
};

use bytes::Bytes;
use crc32c::crc32c;
use prost::Message;
use serde::Deserialize;

use super::wal::{LogEntry, invalid};

// The types of changes.
const ADD_VOTER: i32 = 0;
const REMOVE: i32 = 1;
const UPDATE: i32 = 2;
const ADD_LEARNER: i32 = 3;

/// A member of etcd's cluster. Internal: it is not part of the API.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct FormerMember {
    /// The URLs of its peer port.
    #[serde(rename = "peerURLs")]
    pub peer_urls: Vec<String>,
    /// Whether it has no vote.
    #[serde(default, rename = "isLearner")]
    pub is_learner: bool,
}

/// The members by ID, and the IDs that were removed. Internal: it is not part of the API.
#[derive(Debug, Default)]
pub struct FormerMembers {
    pub(super) current: BTreeMap<u64, FormerMember>,
    pub(super) removed: BTreeSet<u64>,
}

#[derive(Message)]
struct SnapshotFile {
    #[prost(uint32, tag = "1")]
    checksum: u32,
    #[prost(bytes = "bytes", tag = "2")]
    snapshot: Bytes,
}

#[derive(Message)]
struct Snapshot {
    #[prost(bytes = "bytes", tag = "1")]
    store: Bytes,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct V2Store {
    root: V2Node,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct V2Node {
    value: String,
    children: Option<BTreeMap<String, Self>>,
}

impl V2Node {
    fn child(&self, name: &str) -> Option<&Self> {
        self.children.as_ref()?.get(name)
    }

    /// The children of the directory `/0/NAME`, where this node is the root.
    fn cluster_directory(&self, name: &str) -> impl Iterator<Item = (&String, &Self)> {
        let directory = self.child("0").and_then(|cluster| cluster.child(name));
        directory.and_then(|found| found.children.as_ref()).into_iter().flatten()
    }
}

#[derive(Message)]
struct Change {
    #[prost(int32, tag = "2")]
    kind: i32,
    #[prost(uint64, tag = "3")]
    id: u64,
    /// The member in JSON, except for a removal.
    #[prost(bytes = "bytes", tag = "4")]
    context: Bytes,
}

#[derive(Deserialize)]
struct Addition {
    #[serde(default, rename = "isPromote")]
    is_promotion: bool,
}

impl FormerMembers {
    /// Reads the content of a `.snap` file.
    ///
    /// # Errors
    ///
    /// If the file is corrupt.
    pub fn of_snapshot(file: &[u8]) -> io::Result<Self> {
        let SnapshotFile { checksum, snapshot } = SnapshotFile::decode(file)?;
        if crc32c(&snapshot) != checksum {
            return Err(invalid("it has a wrong checksum"));
        }
        let V2Store { root } = serde_json::from_slice(&Snapshot::decode(snapshot)?.store)?;
        let mut members = Self::default();
        for (id, node) in root.cluster_directory("members") {
            let member =
                node.child("raftAttributes").ok_or_else(|| invalid("a member has no URLs"))?;
            members.current.insert(parse_id(id.as_bytes())?, serde_json::from_str(&member.value)?);
        }
        for (id, _) in root.cluster_directory("removed_members") {
            members.removed.insert(parse_id(id.as_bytes())?);
        }
        Ok(members)
    }

    /// Applies a committed change, unless etcd has rejected it.
    ///
    /// # Errors
    ///
    /// If the change is malformed.
    pub fn apply(&mut self, entry: &LogEntry) -> io::Result<()> {
        let Change { kind, id, context } = Change::decode(entry.data.clone())?;
        match kind {
            ADD_VOTER | ADD_LEARNER => {
                let Addition { is_promotion } = serde_json::from_slice(&context)?;
                if is_promotion {
                    self.current.entry(id).and_modify(|member| member.is_learner = false);
                } else {
                    self.add(id, serde_json::from_slice(&context)?);
                }
            }
            REMOVE => {
                if self.current.remove(&id).is_some() {
                    self.removed.insert(id);
                }
            }
            UPDATE => {
                let updated = serde_json::from_slice(&context)?;
                if !self.shares_url(id, &updated) {
                    self.current.entry(id).and_modify(|member| *member = updated);
                }
            }
            _ => {
                return Err(invalid(&format!(
                    "a change of the members has the unknown type {kind}"
                )));
            }
        }
        Ok(())
    }

    fn add(&mut self, id: u64, member: FormerMember) {
        let is_known = self.current.contains_key(&id) || self.removed.contains(&id);
        let is_second_learner = member.is_learner && self.current.values().any(|it| it.is_learner);
        if !is_known && !is_second_learner && !self.shares_url(id, &member) {
            self.current.insert(id, member);
        }
    }

    /// Whether a member other than `id` has one of the URLs of `member`.
    fn shares_url(&self, id: u64, member: &FormerMember) -> bool {
        let others = self.current.iter().filter(|(other, _)| **other != id);
        others.flat_map(|(_, other)| &other.peer_urls).any(|url| member.peer_urls.contains(url))
    }
}

/// Reads a member's ID from a key, where it is hexadecimal.
pub(super) fn parse_id(key: &[u8]) -> io::Result<u64> {
    let id = str::from_utf8(key).ok().and_then(|text| u64::from_str_radix(text, 16).ok());
    id.ok_or_else(|| invalid("a member has a malformed ID"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Applies changes, each a type, an ID and the member's URL. An empty URL stands for a promotion.
    fn after(changes: &[(i32, u64, &str)]) -> Vec<String> {
        let mut members = FormerMembers::default();
        for &(kind, id, url) in changes {
            let context = match url {
                "" => json!({ "peerURLs": null, "isPromote": true }),
                url => json!({ "peerURLs": [url], "isLearner": kind == ADD_LEARNER }),
            };
            let change = Change { kind, id, context: context.to_string().into() };
            members.apply(&LogEntry::new(1, &change)).unwrap();
        }
        let describe = |(id, member): (&u64, &FormerMember)| {
            format!(
                "{id} {}{}",
                member.peer_urls[0],
                if member.is_learner { " learner" } else { "" }
            )
        };
        members.current.iter().map(describe).collect()
    }

    #[test]
    fn members_are_added_promoted_moved_and_removed() {
        let changes = [
            (ADD_VOTER, 1, "a"),
            (ADD_LEARNER, 2, "b"),
            (ADD_VOTER, 2, ""),
            (UPDATE, 2, "c"),
            (REMOVE, 1, ""),
        ];
        assert_eq!(after(&changes[..2]), ["1 a", "2 b learner"]);
        assert_eq!(after(&changes), ["2 c"]);
    }

    #[test]
    fn a_change_that_etcd_rejects_has_no_effect() {
        let start =
            [(ADD_VOTER, 1, "a"), (ADD_LEARNER, 2, "b"), (ADD_VOTER, 3, "c"), (REMOVE, 3, "")];
        for rejected in [
            (ADD_VOTER, 4, "a"),
            (ADD_VOTER, 1, "d"),
            (ADD_VOTER, 3, "c"),
            (ADD_LEARNER, 4, "d"),
            (ADD_VOTER, 4, ""),
            (UPDATE, 1, "b"),
            (UPDATE, 4, "d"),
        ] {
            assert_eq!(
                after(&[&start[..], &[rejected]].concat()),
                ["1 a", "2 b learner"],
                "{rejected:?}"
            );
        }
    }

    #[test]
    fn a_snapshot_lists_members_and_removals_unless_it_is_corrupt() {
        let directory = |children| json!({ "Value": "", "Children": children });
        let attributes = json!({ "Value": r#"{"peerURLs":["a"]}"#, "Children": null });
        let cluster = directory(json!({
            "members": directory(json!({ "1f": directory(json!({ "raftAttributes": attributes })) })),
            "removed_members": directory(json!({ "2": directory(json!(null)) })),
        }));
        let store = json!({ "Root": directory(json!({ "0": cluster })) }).to_string().into();
        let snapshot = Bytes::from(Snapshot { store }.encode_to_vec());
        let mut file = SnapshotFile { checksum: crc32c(&snapshot), snapshot }.encode_to_vec();
        let members = FormerMembers::of_snapshot(&file).unwrap();
        assert_eq!(members.current[&0x1f].peer_urls, ["a"]);
        assert_eq!(members.removed, BTreeSet::from([2]));

        let digit = file.windows(2).position(|pair| pair == b"1f").unwrap();
        file[digit] = b'2';
        assert!(FormerMembers::of_snapshot(&file).is_err());
    }
}
