//! The CA's record of its certificates. The holders' `ca.crt` and `crl.pem` are derived from it.

use std::{path::Path, time::Duration};

use anyhow::{Context, Result, anyhow, ensure};
use serde::{Deserialize, Serialize};
use skiff::tls::Role;

use super::{files, names};

const VERSION: u32 = 1;

/// All times are in seconds since the Unix epoch.
#[derive(Debug, Deserialize, Serialize)]
pub(super) struct Record {
    version: u32,
    pub(super) cluster: String,
    /// The CA that signs new certificates.
    pub(super) signer: Ca,
    pub(super) rotation: Option<Rotation>,
    /// IDs of the CAs that rotations have dropped.
    pub(super) dropped: Vec<String>,
    /// Every certificate ever issued, oldest first.
    pub(super) issued: Vec<Issued>,
    /// A revocation list for each trusted CA, from the first revocation on.
    pub(super) crl: Option<String>,
    pub(super) crl_number: u64,
    /// The command whose changes are recorded here, but may not have reached all directories.
    pub(super) unfinished: Option<String>,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
pub(super) struct Ca {
    pub(super) id: String,
    pub(super) subject: String,
    pub(super) not_after: i64,
    pub(super) pem: String,
}

/// The last completed step of a CA rotation.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Rotation {
    Trusted { new: Ca },
    Reissued { old: Ca },
}

/// What a certificate is issued for.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(super) struct Holder {
    pub(super) name: String,
    #[serde(with = "role")]
    pub(super) role: Role,
    pub(super) hosts: Vec<String>,
    pub(super) lifetime: Duration,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
pub(super) struct Issued {
    pub(super) holder: Holder,
    pub(super) serial: Vec<u8>,
    /// The ID of the issuing CA.
    pub(super) ca: String,
    pub(super) not_before: i64,
    pub(super) not_after: i64,
    pub(super) revoked_at: Option<i64>,
}

impl Record {
    pub(super) const fn new(cluster: String, signer: Ca) -> Self {
        Self {
            version: VERSION,
            cluster,
            signer,
            rotation: None,
            dropped: Vec::new(),
            issued: Vec::new(),
            crl: None,
            crl_number: 0,
            unfinished: None,
        }
    }

    pub(super) fn load(path: &Path) -> Result<Self> {
        let text = files::read(path)?;
        let context = || format!("cannot use {} (restore it from a backup)", path.display());
        Self::parse(&text).with_context(context)
    }

    pub(super) fn save(&self, path: &Path) -> Result<()> {
        files::write(path, &(serde_json::to_string_pretty(self)? + "\n"))
    }

    /// The trusted CAs, oldest first.
    pub(super) fn trusted(&self) -> Vec<&Ca> {
        match &self.rotation {
            None => vec![&self.signer],
            Some(Rotation::Trusted { new }) => vec![&self.signer, new],
            Some(Rotation::Reissued { old }) => vec![old, &self.signer],
        }
    }

    /// The contents of `ca.crt`.
    pub(super) fn bundle(&self) -> String {
        self.trusted().iter().map(|ca| ca.pem.as_str()).collect()
    }

    /// The latest certificate of `name`.
    pub(super) fn latest(&self, name: &str) -> Option<&Issued> {
        self.issued.iter().rfind(|issued| issued.holder.name == name)
    }

    /// The latest certificate of each holder, in order of their names.
    pub(super) fn holders(&self) -> Vec<&Issued> {
        let mut latest: Vec<_> = self.issued.iter().rev().collect();
        // The sort is stable, so each name's newest certificate stays first and survives the
        // deduplication.
        latest.sort_by_key(|issued| &issued.holder.name);
        latest.dedup_by_key(|issued| &issued.holder.name);
        latest
    }

    /// The latest certificate of each holder that is not revoked.
    pub(super) fn active(&self) -> impl Iterator<Item = &Issued> {
        self.holders().into_iter().filter(|issued| issued.revoked_at.is_none())
    }

    fn parse(text: &str) -> Result<Self> {
        // Check the version before the fields, so that a newer record is not reported as malformed.
        let json: serde_json::Value = serde_json::from_str(text)?;
        let version = &json["version"];
        ensure!(version == VERSION, "its version is {version}, but this program reads {VERSION}");
        let record: Self = serde_json::from_value(json)?;
        // Names and IDs become paths.
        let holders = record.issued.iter().map(|issued| &issued.holder.name);
        let ids = record.trusted().into_iter().map(|ca| &ca.id).chain(&record.dropped);
        for name in holders.chain(ids) {
            names::check_holder(name).map_err(|error| anyhow!(error))?;
        }
        Ok(record)
    }
}

impl Ca {
    pub(super) fn key_file(id: &str) -> String {
        format!("ca-{id}.key")
    }
}

pub(super) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

mod role {
    use serde::{Deserialize, Deserializer, Serializer, de::Error};
    use skiff::tls::Role;

    pub(super) fn serialize<S: Serializer>(role: &Role, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(role.as_str())
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Role, D::Error> {
        String::deserialize(from)?.parse().map_err(D::Error::custom)
    }
}

/// The name of the step that follows `rotation`.
pub(super) const fn next_step(rotation: Option<&Rotation>) -> &'static str {
    match rotation {
        None => "trust",
        Some(Rotation::Trusted { .. }) => "reissue",
        Some(Rotation::Reissued { .. }) => "drop",
    }
}
