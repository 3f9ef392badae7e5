//! The options of `skiff cert`.

use std::{path::PathBuf, time::Duration};

use clap::{Args, Subcommand, ValueEnum};
use skiff::tls::Role;

use super::names::{self, List};

const YEAR: Duration = Duration::from_secs(31_557_600);
pub(super) const DEFAULT_CA_LIFETIME: Duration = YEAR.saturating_mul(10);
const MAX_LIFETIME: Duration = YEAR.saturating_mul(100);

#[derive(Args, Debug)]
#[command(after_help = "\
Runs a certificate authority (CA) for one cluster. A holder is the node or client that a certificate
names. Each holder has a directory, which it uses with --tls. The keys are ECDSA P-256.

A holder's name is also a directory name, so some names are refused, such as `ca` or a name with a
space or a slash. On Unix, directories get mode 0700 and keys 0600, so each copy must be owned by
the account that uses it. On Windows, the files inherit their permissions.

If a command is interrupted, run it again. A command warns if it cannot sync a directory, as on some
network shares. A crash soon afterwards could then undo all or part of its changes.

Example:
  skiff cert init certs --cluster orders --nodes a,b,c
  skiff cert add certs --role read dashboard")]
pub(crate) struct Cert {
    #[command(subcommand)]
    pub(super) action: Action,
}

#[derive(Debug, Subcommand)]
pub(super) enum Action {
    /// Create a CA, and certificates for the nodes and an administrator
    #[command(after_help = "\
Creates DIR/ca, DIR/admin and one directory for each node. Overwrites nothing.

DIR/ca holds the CA's key, and record.json, which lists all issued certificates. Keep that directory
private, and back it up. Anyone who can read the key can join the cluster, and without the directory
you cannot issue or revoke certificates.

Example:
  skiff cert init certs --cluster orders --nodes a,b,c")]
    Init(Init),

    /// Create certificates for new nodes or clients
    #[command(after_help = "\
Creates DIR/NAME, and overwrites no key. Running nodes accept the certificate without any change.
If the name was revoked, the holder's old files move to DIR/ca/revoked.

Example:
  skiff cert add certs --role read dashboard
  skiff cert add certs --role peer d --host d.example.com")]
    Add(Add),

    /// Replace keys and certificates, keeping their names and roles
    #[command(after_help = "\
The new certificate keeps its hosts, unless --host is given. Copy tls.key and tls.crt to the holder.
The previous certificate stays valid until it expires. If its key has leaked, revoke the name and
add it again instead.

Example:
  skiff cert renew certs a
  skiff cert renew certs --all --valid-for 90days")]
    Renew(Renew),

    /// Revoke every certificate that was issued to a name
    #[command(after_help = "\
Writes crl.pem for all other holders. A node enforces the revocation once it has that file.
During a rotation, the revocation covers the certificates from both CAs. A revoked node remains a
member until you run `skiff member remove`.

Example:
  skiff cert revoke certs dashboard")]
    Revoke(Revoke),

    /// Replace the CA in three steps, without a restart
    #[command(after_help = "\
Each step prints which files to distribute, and what to check before the next step. A step out of
order is refused, and `skiff cert show DIR` names the next step. If the old CA's key is lost,
`skiff cert revoke` works only after `drop`.

Example:
  skiff cert rotate-ca certs trust
  skiff cert rotate-ca certs reissue
  skiff cert rotate-ca certs drop")]
    RotateCa(RotateCa),

    /// Describe and check a holder's directory, or all holders of a CA
    #[command(after_help = "\
Loads a holder's files as a node would, whichever tool created them. Times in JSON are Unix seconds.

States, and their exit codes:
  valid     0  usable
  expiring  0  usable, but in the last fifth of its lifetime
  expired   1  needs renewal
  invalid   1  a file is missing, malformed or mismatched
  revoked   1  revoked; the exit code is 0 in the list of a CA's holders
  absent    0  the holder's directory was moved out of DIR

Example:
  skiff cert show certs
  skiff cert show certs/a --json")]
    Show(Show),
}

#[derive(Args, Debug)]
pub(super) struct Init {
    /// Directory for the certificates; created if it does not exist
    pub(super) dir: PathBuf,
    /// Cluster name
    #[arg(long, env = "SKIFF_CLUSTER", default_value = "skiff", value_name = "NAME")]
    #[arg(value_parser = crate::parse::name)]
    pub(super) cluster: String,
    /// Names (not addresses) of the nodes, separated by commas
    #[arg(long, required = true, value_name = "NAMES", value_parser = names::holders)]
    pub(super) nodes: Vec<List>,
    /// Lifetime of the certificates.
    ///
    /// Give a unit, as in 12h or 90days, and at most 100years. No certificate lasts longer than its
    /// CA. Validity starts an hour in the past, to allow for clocks that are behind.
    #[arg(long, default_value = "5years", value_name = "DURATION", value_parser = lifetime)]
    pub(super) valid_for: Duration,
    /// Lifetime of the CA. Default: 10years
    #[arg(long, value_name = "DURATION", value_parser = lifetime)]
    pub(super) ca_valid_for: Option<Duration>,
    /// Catches the rest of a list that was typed with spaces, for a clearer error.
    #[arg(hide = true, value_name = "NAMES", value_parser = names::stray)]
    _stray: Vec<List>,
}

#[derive(Args, Debug)]
pub(super) struct Add {
    /// Directory that `skiff cert init` created
    pub(super) dir: PathBuf,
    /// Node names, or labels for clients
    #[arg(required = true, value_name = "NAME", value_parser = names::holders)]
    pub(super) names: Vec<List>,
    /// `peer` for a node; `admin`, `write` or `read` for a client
    #[arg(long)]
    pub(super) role: Role,
    /// Host names or IP addresses of a node, for third-party clients that check them
    #[arg(long, value_name = "HOSTS", value_parser = names::hosts)]
    pub(super) host: Vec<List>,
    /// Lifetime of the certificates.
    ///
    /// Give a unit, as in 12h or 90days, and at most 100years. No certificate lasts longer than its
    /// CA. Validity starts an hour in the past, to allow for clocks that are behind.
    #[arg(long, default_value = "5years", value_name = "DURATION", value_parser = lifetime)]
    pub(super) valid_for: Duration,
}

#[derive(Args, Debug)]
pub(super) struct Renew {
    /// Directory that `skiff cert init` created
    pub(super) dir: PathBuf,
    /// Holders to renew
    #[arg(required_unless_present = "all", value_name = "NAME", value_parser = names::holders)]
    pub(super) names: Vec<List>,
    /// Renew every holder that is not revoked
    #[arg(long, conflicts_with_all = ["names", "host"])]
    pub(super) all: bool,
    /// Replace the node's host names and IP addresses
    #[arg(long, value_name = "HOSTS", value_parser = names::hosts)]
    pub(super) host: Vec<List>,
    /// Lifetime of the new certificates.
    ///
    /// Give a unit, as in 12h or 90days, and at most 100years. No certificate lasts longer than its
    /// CA. Validity starts an hour in the past, to allow for clocks that are behind.
    #[arg(long, default_value = "5years", value_name = "DURATION", value_parser = lifetime)]
    pub(super) valid_for: Duration,
}

#[derive(Args, Debug)]
pub(super) struct Revoke {
    /// Directory that `skiff cert init` created
    pub(super) dir: PathBuf,
    /// Holders to revoke
    #[arg(required = true, value_name = "NAME", value_parser = names::holders)]
    pub(super) names: Vec<List>,
}

#[derive(Args, Debug)]
pub(super) struct RotateCa {
    /// Directory that `skiff cert init` created
    pub(super) dir: PathBuf,
    /// Step to perform
    #[arg(value_enum)]
    pub(super) step: Step,
    /// With `trust`: lifetime of the new CA. Default: 10years
    #[arg(long, value_name = "DURATION", value_parser = lifetime)]
    pub(super) ca_valid_for: Option<Duration>,
    /// With `reissue`: lifetime of the new certificates. Default: each holder's previous lifetime
    #[arg(long, value_name = "DURATION", value_parser = lifetime)]
    pub(super) valid_for: Option<Duration>,
}

#[derive(Args, Debug)]
pub(super) struct Show {
    /// A holder's directory, or the directory that `skiff cert init` created
    pub(super) dir: PathBuf,
    /// Print a JSON object
    #[arg(long)]
    pub(super) json: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Step {
    /// Step 1: create a new CA, and make every holder trust both
    Trust,
    /// Step 2: give every holder a key and a certificate from the new CA
    Reissue,
    /// Step 3: stop trusting the old CA, and delete its key
    Drop,
}

fn lifetime(text: &str) -> Result<Duration, String> {
    // Elsewhere a plain number means seconds, but openssl's users would mean days.
    if text.trim().parse::<f64>().is_ok() {
        return Err("the unit is missing; use a form such as 12h, 90days or 5years".to_owned());
    }
    let lifetime = crate::parse::duration::parse(text)?;
    if !(Duration::from_secs(1)..=MAX_LIFETIME).contains(&lifetime) {
        return Err("a lifetime must be between 1s and 100years".to_owned());
    }
    Ok(lifetime)
}
