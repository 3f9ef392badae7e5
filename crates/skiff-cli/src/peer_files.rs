//! The options for peer certificates of an outside CA, which nodes and client commands share.

use std::{ffi::OsString, path::PathBuf};

use clap::{
    ArgMatches, Args, Command,
    builder::{OsStringValueParser, TypedValueParser},
    error::ErrorKind,
    parser::ValueSource,
};
use skiff::{
    Address, Tls,
    tls::{PeerFiles, PeerRules},
};

use crate::{error::Failure, output::quoted};

pub(crate) const SECURITY: &str = "Security";

#[derive(Args, Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PeerFileArgs {
    /// Certificate of an outside CA for the peer port, instead of --tls.
    ///
    /// It must be valid for servers and clients, and name a host: for a node, its advertised host.
    /// It has no effect on the etcd port.
    #[arg(id = "peer-cert-file", long, value_name = "FILE")]
    #[arg(help_heading = SECURITY, hide_short_help = true)]
    cert: Option<PathBuf>,
    /// Private key of --peer-cert-file
    #[arg(id = "peer-key-file", long, value_name = "FILE")]
    #[arg(help_heading = SECURITY, hide_short_help = true)]
    key: Option<PathBuf>,
    /// CAs that issue the peers' certificates.
    ///
    /// Each of their certificates that is valid for servers and clients, and names a host, has full
    /// access to the cluster, unless the nodes restrict the certificates further.
    #[arg(id = "peer-trusted-ca-file", long, value_name = "FILE")]
    #[arg(help_heading = SECURITY, hide_short_help = true)]
    ca: Option<PathBuf>,
    /// Revocation lists of the CAs in --peer-trusted-ca-file
    #[arg(id = "peer-crl-file", long, value_name = "FILE")]
    #[arg(help_heading = SECURITY, hide_short_help = true)]
    crl: Option<PathBuf>,
}

impl PeerFileArgs {
    /// The options' long names, which are also their IDs.
    pub(crate) const KEYS: [&str; 4] =
        ["peer-cert-file", "peer-key-file", "peer-trusted-ca-file", "peer-crl-file"];
    pub(crate) const CONFLICT: &str =
        "--tls cannot be used with --peer-cert-file and its related options; remove one of them";

    /// Makes a command other than `serve` read the options' variables. `serve` reads its variables
    /// by itself. The command must call [`resolve`](Self::resolve) after parsing.
    pub(crate) fn with_variables(command: Command) -> Command {
        // Unlike clap's parser, this one accepts an empty variable. An environment file with CRLF
        // line ends leaves a carriage return.
        let trimmed = |value: OsString| {
            value.to_str().map_or_else(|| PathBuf::from(&value), |text| text.trim().into())
        };
        Self::KEYS.into_iter().fold(command, |command, key| {
            let variable = format!("SKIFF_{}", key.to_ascii_uppercase().replace('-', "_"));
            let parser = OsStringValueParser::new().map(trimmed);
            command.mut_arg(key, |arg| arg.env(variable).value_parser(parser))
        })
    }

    /// Leaves at most one kind of certificate: these files or the directory `tls`. A flag overrides
    /// the other kind in the environment or the file.
    pub(crate) fn resolve(
        &mut self,
        tls: &mut Option<OsString>,
        matches: &ArgMatches,
    ) -> Result<(), clap::Error> {
        // An empty variable, as a template leaves it, counts as unset.
        tls.take_if(|dir| dir.is_empty());
        for path in [&mut self.cert, &mut self.key, &mut self.ca, &mut self.crl] {
            path.take_if(|path| path.as_os_str().is_empty());
        }
        if tls.is_none() || !self.is_set() {
            return Ok(());
        }
        let is_flag = |id| matches.value_source(id) == Some(ValueSource::CommandLine);
        match (is_flag("tls"), Self::KEYS.into_iter().any(is_flag)) {
            (true, false) => *self = Self::default(),
            (false, true) => *tls = None,
            _ => {
                let reason = format!("{} (or SKIFF_TLS, or SKIFF_PEER_*_FILE)\n", Self::CONFLICT);
                return Err(clap::Error::raw(ErrorKind::ValueValidation, reason));
            }
        }
        Ok(())
    }

    /// Whether any of the options is set.
    pub(crate) fn is_set(&self) -> bool {
        *self != Self::default()
    }

    /// The files, or an error if a required one is not named. Clap's `requires` would not count
    /// the values from a client's `--config`, which are defaults.
    pub(crate) fn files(
        &self,
        cluster: &str,
        advertised: Option<&Address>,
    ) -> Result<PeerFiles, Failure> {
        let required = |path: Option<&PathBuf>, flag: &str| {
            path.cloned().ok_or_else(|| {
                Failure::usage(format!(
                    "{flag} is missing; give all of --peer-cert-file, --peer-key-file and \
                     --peer-trusted-ca-file"
                ))
            })
        };
        Ok(PeerFiles {
            cert: required(self.cert.as_ref(), "--peer-cert-file")?,
            key: required(self.key.as_ref(), "--peer-key-file")?,
            ca: required(self.ca.as_ref(), "--peer-trusted-ca-file")?,
            crl: self.crl.clone(),
            cluster: cluster.to_owned(),
            advertised: advertised.cloned(),
            rules: PeerRules::default(),
        })
    }

    /// Loads the files for a client of `cluster`.
    pub(crate) fn client_tls(&self, cluster: &str) -> Result<Tls, Failure> {
        Tls::from_peer_files(self.files(cluster, None)?).map_err(Failure::usage)
    }

    /// The options that are set, quoted for a shell. Each flag has a space before it.
    pub(crate) fn flags(&self) -> String {
        let options = Self::KEYS.iter().zip([&self.cert, &self.key, &self.ca, &self.crl]);
        options
            .filter_map(|(key, path)| Some(format!(" --{key} {}", quoted(path.as_ref()?))))
            .collect()
    }
}

/// A node's restrictions on the holders of such certificates.
#[derive(Args, Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PeerRuleArgs {
    /// Accept only peer certificates with one of these comma-separated common names
    #[arg(long, value_delimiter = ',', value_name = "NAMES")]
    #[arg(conflicts_with = "peer_cert_allowed_hostname")]
    #[arg(help_heading = SECURITY, hide_short_help = true)]
    peer_cert_allowed_cn: Vec<String>,
    /// Accept only peer certificates that are valid for one of these comma-separated hosts
    #[arg(long, value_delimiter = ',', value_name = "HOSTS")]
    #[arg(help_heading = SECURITY, hide_short_help = true)]
    peer_cert_allowed_hostname: Vec<String>,
    /// Accept a connection only from an address that its peer certificate names. etcd does the same
    #[arg(long, help_heading = SECURITY, hide_short_help = true)]
    peer_check_source: bool,
}

impl PeerRuleArgs {
    pub(crate) fn is_set(&self) -> bool {
        *self != Self::default()
    }

    /// Whether only some certificates of the CA are accepted.
    pub(crate) const fn names_holders(&self) -> bool {
        !self.peer_cert_allowed_cn.is_empty() || !self.peer_cert_allowed_hostname.is_empty()
    }

    pub(crate) fn rules(&self) -> Result<PeerRules, Failure> {
        let trimmed = |names: &[String]| -> Vec<String> {
            names.iter().map(|name| name.trim().to_owned()).collect()
        };
        let common_names = trimmed(&self.peer_cert_allowed_cn);
        let hostnames = trimmed(&self.peer_cert_allowed_hostname);
        // An empty name would admit every certificate without one.
        if common_names.iter().chain(&hostnames).any(String::is_empty) {
            return Err(Failure::usage(
                "--peer-cert-allowed-cn or --peer-cert-allowed-hostname has an empty name; give the \
                 names of the members' certificates",
            ));
        }
        Ok(PeerRules { common_names, hostnames, checks_source: self.peer_check_source })
    }
}
