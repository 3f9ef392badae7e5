//! Reads a node's settings from environment variables, which are named like those of the server.
//!
//! One program must serve development, a new cluster and every restart. Only the variables differ, and
//! a missing one must not create a second cluster or keep data on a container's temporary disk. So
//! the defaults apply only to a node that no other machine can reach, and that has no peers.

use std::{
    ffi::{OsStr, OsString},
    path::PathBuf,
};

use skiff_replica::Snapshots;
use skiff_tcp::Address;

use crate::{Builder, OptionsError};

const DEFAULT_LISTEN: &str = "127.0.0.1:7001";

/// The settings of a node, with their defaults. Internal; not a stable API.
#[derive(Debug)]
#[expect(missing_docs, reason = "each field is the option of the same name")]
pub struct NodeVariables {
    pub id: Option<String>,
    pub cluster: Option<String>,
    pub listen: String,
    pub advertise: Option<String>,
    pub data_dir: PathBuf,
    /// Empty for a cluster of one node.
    pub peers: Vec<String>,
    pub tls: Option<PathBuf>,
    pub insecure: bool,
    pub no_bootstrap: bool,
    pub rejoin: bool,
    pub learner: bool,
}

/// Whether a variable counts as set. Compose and Kubernetes pass a missing value as a blank one.
#[must_use]
pub fn is_set(value: &OsStr) -> bool {
    !value.to_string_lossy().trim().is_empty()
}

/// Reads the usual spellings of a boolean.
///
/// # Errors
///
/// A description of any other text.
pub fn parse_switch(text: &str) -> Result<bool, String> {
    match text.trim().to_ascii_lowercase().as_str() {
        "true" | "1" | "yes" | "on" => Ok(true),
        "false" | "0" | "no" | "off" => Ok(false),
        _ => Err(format!("expected `true` or `false`, found `{}`", text.escape_debug())),
    }
}

/// The variables with one prefix.
struct Variables<'a> {
    prefix: &'a str,
    lookup: &'a dyn Fn(&str) -> Option<OsString>,
}

impl Variables<'_> {
    fn name(&self, key: &str) -> String {
        format!("{}_{key}", self.prefix)
    }

    fn error(&self, key: &str, problem: impl ToString) -> OptionsError {
        OptionsError::Variable { name: self.name(key), problem: problem.to_string() }
    }

    fn text(&self, key: &str) -> Result<Option<String>, OptionsError> {
        let Some(value) = (self.lookup)(&self.name(key)).filter(|value| is_set(value)) else {
            return Ok(None);
        };
        let text = value.to_str().ok_or_else(|| self.error(key, "it is not valid UTF-8"))?;
        // An environment file with CRLF line ends leaves a carriage return.
        Ok(Some(text.trim().to_owned()))
    }

    fn parse<T, E: ToString>(
        &self,
        key: &str,
        parse: impl FnOnce(&str) -> Result<T, E>,
    ) -> Result<Option<T>, OptionsError> {
        let Some(text) = self.text(key)? else { return Ok(None) };
        parse(&text).map(Some).map_err(|error| self.error(key, error))
    }

    fn switch(&self, key: &str) -> Result<bool, OptionsError> {
        Ok(self.parse(key, parse_switch)?.unwrap_or(false))
    }
}

impl NodeVariables {
    /// Reads the variables whose names are `prefix`, an underscore and a setting. `is_secured` tells
    /// whether the program itself has set `tls` or `insecure`.
    ///
    /// # Errors
    ///
    /// If a value is invalid, or a node for production lacks a variable.
    pub fn read(
        prefix: &str,
        lookup: &dyn Fn(&str) -> Option<OsString>,
        is_secured: bool,
    ) -> Result<Self, OptionsError> {
        let variables = Variables { prefix: prefix.trim_end_matches('_'), lookup };
        let listen = variables.parse("LISTEN", Address::listen)?;
        let advertise = variables.parse("ADVERTISE", str::parse::<Address>)?;
        let peers = variables.parse("PEERS", Address::list)?.unwrap_or_default();
        let tls = variables.text("TLS")?.map(PathBuf::from);
        let insecure = variables.switch("INSECURE")?;
        let no_bootstrap = variables.switch("NO_BOOTSTRAP")?;

        let rejoin = variables.switch("REJOIN")?;
        let learner = variables.switch("LEARNER")?;
        let is_loopback = listen.as_ref().is_none_or(Address::is_loopback);
        let expects_peers = advertise.is_some() || tls.is_some() || insecure || rejoin || learner;
        let is_local = is_loopback && !expects_peers;
        if !is_local && peers.is_empty() && !no_bootstrap {
            let problem = "it is not set, so this node would create a cluster of its own after the \
                           loss of its data; list the addresses of all nodes, including this one";
            return Err(variables.error("PEERS", problem));
        }
        if !is_loopback && tls.is_none() && !insecure && !is_secured {
            let problem = format!(
                "it is not set, so anyone on the network could read and change the data; name a \
                 directory from `skiff cert`, or set {}=true on a trusted network",
                variables.name("INSECURE")
            );
            return Err(variables.error("TLS", problem));
        }
        let data_dir = match variables.text("DATA_DIR")? {
            Some(dir) => dir,
            None if is_local && peers.is_empty() => {
                format!("{}-data", variables.prefix.to_lowercase())
            }
            None => {
                let problem = "it is not set; name a directory on a volume that outlasts restarts";
                return Err(variables.error("DATA_DIR", problem));
            }
        };
        Ok(Self {
            id: variables.text("ID")?,
            cluster: variables.text("CLUSTER")?,
            listen: listen.map_or_else(|| DEFAULT_LISTEN.to_owned(), String::from),
            advertise: advertise.map(String::from),
            data_dir: data_dir.into(),
            peers: peers.into_iter().map(String::from).collect(),
            tls,
            insecure,
            no_bootstrap,
            rejoin,
            learner,
        })
    }

    /// Whether an empty node creates a cluster of one.
    #[must_use]
    pub const fn bootstraps(&self) -> bool {
        self.peers.is_empty() && !self.no_bootstrap
    }
}

impl<M: Snapshots> Builder<M> {
    /// Takes the node's addresses, directory and peers from environment variables. Their names are
    /// `prefix`, an underscore, and the suffix that `skiff serve` uses, as in `SHOP_LISTEN`.
    ///
    /// | Suffix | Option | Default |
    /// |---|---|---|
    /// | `LISTEN`, `ADVERTISE` | [`listen`](Self::listen), [`advertise`](Self::advertise) | `127.0.0.1:7001` |
    /// | `PEERS` | [`peers`](Self::peers), separated by commas | A cluster of one node |
    /// | `DATA_DIR` | [`data_dir`](Self::data_dir) | `shop-data`, for the prefix `SHOP` |
    /// | `ID`, `CLUSTER` | [`id`](Self::id), [`cluster`](Self::cluster) | The builder's |
    /// | `TLS` | A directory from `skiff cert` | No TLS |
    /// | `INSECURE`, `REJOIN`, `LEARNER` | The options of those names | `false` |
    /// | `NO_BOOTSTRAP` | [`forbid_bootstrap`](Self::forbid_bootstrap) | `false` |
    ///
    /// A variable replaces an earlier call of its option, but a default does not.
    ///
    /// Without any variable, the node is a durable cluster of one, for development. A node that other
    /// machines can reach needs `PEERS`, `DATA_DIR`, and `TLS` or `INSECURE`. The same values serve its
    /// first start, every restart, and its replacement on an empty volume.
    ///
    /// # Errors
    ///
    /// [`OptionsError::Variable`] if a value is invalid, or a required variable is missing.
    #[doc(alias("environment", "from_env"))]
    pub fn env(mut self, prefix: &str) -> Result<Self, OptionsError> {
        let options = self.options_mut();
        // No default may replace an option that the program has set, such as its directory.
        let lookup = |name: &str| {
            let own = match name.strip_prefix(prefix)?.trim_start_matches('_') {
                "LISTEN" => options.listen.clone().map(OsString::from),
                "ADVERTISE" => options.advertise.clone().map(OsString::from),
                "PEERS" => options.peers.as_ref().map(|peers| peers.join(",").into()),
                "DATA_DIR" => options.data_dir.clone().map(OsString::from),
                _ => None,
            };
            std::env::var_os(name).filter(|value| is_set(value)).or(own)
        };
        let variables =
            NodeVariables::read(prefix, &lookup, options.has_tls() || options.insecure)?;
        let bootstraps = variables.bootstraps();
        let mut builder = self.listen(variables.listen).data_dir(variables.data_dir);
        if let Some(cluster) = variables.cluster {
            builder = builder.cluster(cluster);
        }
        if let Some(dir) = variables.tls {
            builder = builder.tls_from(dir).map_err(|problem| OptionsError::Variable {
                name: format!("{}_TLS", prefix.trim_end_matches('_')),
                problem,
            })?;
        }
        let options = builder.options_mut();
        options.id = variables.id.or_else(|| options.id.take());
        options.advertise = variables.advertise;
        if !variables.peers.is_empty() {
            options.peers = Some(variables.peers);
        }
        options.bootstrap |= bootstraps && !options.forbid_bootstrap;
        options.forbid_bootstrap |= variables.no_bootstrap;
        options.insecure |= variables.insecure;
        options.rejoin |= variables.rejoin;
        options.learner |= variables.learner;
        Ok(builder)
    }

    #[cfg(feature = "tls")]
    fn tls_from(self, dir: PathBuf) -> Result<Self, String> {
        Ok(self.tls(crate::Tls::from_dir(dir).map_err(|error| error.to_string())?))
    }

    #[cfg(not(feature = "tls"))]
    fn tls_from(self, _: PathBuf) -> Result<Self, String> {
        Err("this program was built without the cargo feature `tls` of skiff-raft".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONTAINER: [(&str, &str); 5] = [
        ("SHOP_LISTEN", "[::]:7001"),
        ("SHOP_ADVERTISE", "a:7001\r"),
        ("SHOP_PEERS", "a:7001, b:7001,c:7001"),
        ("SHOP_DATA_DIR", "/data\r"),
        ("SHOP_INSECURE", "Yes"),
    ];

    fn read(set: &[(&str, &str)]) -> Result<NodeVariables, OptionsError> {
        let lookup = |name: &str| set.iter().rfind(|it| it.0 == name).map(|it| it.1.into());
        NodeVariables::read("SHOP", &lookup, false)
    }

    fn refused_variable(change: (&str, &str)) -> String {
        match read(&[&CONTAINER[..], &[change]].concat()) {
            Err(OptionsError::Variable { name, .. }) => name,
            other => panic!("{change:?}: {other:?}"),
        }
    }

    #[test]
    fn without_variables_a_node_is_a_durable_cluster_of_one_on_loopback() {
        let found = read(&[("SHOP_PEERS", " ")]).unwrap();
        assert!(found.bootstraps());
        assert_eq!((&*found.listen, found.data_dir), ("127.0.0.1:7001", "shop-data".into()));
    }

    #[test]
    fn a_setting_for_production_needs_the_peers() {
        for name in ["SHOP_TLS", "SHOP_INSECURE", "SHOP_REJOIN", "SHOP_LEARNER"] {
            let error = read(&[("SHOP_DATA_DIR", "/data"), (name, "true")]).unwrap_err();
            assert!(matches!(error, OptionsError::Variable { name, .. } if name == "SHOP_PEERS"));
        }
    }

    #[test]
    fn a_default_replaces_no_option_of_the_program() {
        let builder =
            crate::Node::builder().data_dir("/data").peers(["127.0.0.1:1", "127.0.0.1:2"]);
        let options = builder.env("UNSET").unwrap().into_options().unwrap();
        assert_eq!((options.data_dir, options.bootstrap), (Some("/data".into()), false));
    }

    #[test]
    fn the_values_of_a_container_are_read_as_people_write_them() {
        let found = read(&CONTAINER).unwrap();
        assert!(!found.bootstraps() && found.insecure);
        assert_eq!(found.peers, ["a:7001", "b:7001", "c:7001"]);
        assert_eq!((found.advertise.unwrap(), found.data_dir), ("a:7001".into(), "/data".into()));
    }

    #[test]
    fn a_missing_or_invalid_variable_of_a_container_is_named() {
        for name in ["SHOP_PEERS", "SHOP_DATA_DIR"] {
            assert_eq!(refused_variable((name, "")), name);
        }
        assert_eq!(refused_variable(("SHOP_INSECURE", "")), "SHOP_TLS");
        for name in ["SHOP_LISTEN", "SHOP_ADVERTISE", "SHOP_PEERS", "SHOP_REJOIN"] {
            assert_eq!(refused_variable((name, "a:b:c")), name);
        }
    }
}
