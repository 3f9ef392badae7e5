//! The addresses, names and certificate of the member that `init`, `restore` or `recover` creates.

use std::{
    env,
    ffi::OsString,
    path::{Path, PathBuf},
};

use clap::{ArgMatches, Args, Command, FromArgMatches};
use skiff::{
    Address, Tls,
    tls::{Identity, Role},
};

use crate::{error::Failure, output, parse, peer_files::PeerFileArgs};

const TLS_VARIABLE: &str = "SKIFF_TLS";

#[derive(Args, Debug)]
pub(crate) struct AddressArgs {
    /// Address that the node will listen on.
    ///
    /// `skiff serve` may use another address. With a wildcard host such as 0.0.0.0 and no
    /// --advertise, `init` fails, and `restore` stores no address.
    #[arg(long, default_value = "127.0.0.1:7001", value_name = "ADDRESS")]
    listen: String,
    /// Address at which peers will reach the node, if it differs from --listen
    #[arg(long, value_name = "ADDRESS")]
    advertise: Option<String>,
}

pub(crate) struct Addresses {
    pub(crate) listen: Address,
    pub(crate) advertise: Option<Address>,
}

impl AddressArgs {
    pub(crate) fn parse(&self) -> Result<Addresses, Failure> {
        let invalid = |flag: &str, error: skiff::AddressError| {
            Failure::usage(format!("invalid {flag} `{}`: {}", error.address, error.reason))
        };
        let listen = Address::listen(&self.listen).map_err(|e| invalid("--listen", e))?;
        let advertise = self.advertise.as_deref().map(str::parse).transpose();
        let advertise = advertise.map_err(|error| invalid("--advertise", error))?;
        Ok(Addresses { listen, advertise })
    }
}

impl Addresses {
    /// Fails if peers cannot dial the node.
    pub(crate) fn check_reachable(&self) -> Result<(), Failure> {
        // Parsing is stricter than `Address::listen`, which also accepts a wildcard address or port
        // 0.
        self.advertised().as_str().parse::<Address>().map(drop).map_err(|error| {
            Failure::usage(format!("--listen: {error}, or add --advertise HOST:PORT"))
        })
    }

    /// The address that peers dial.
    pub(crate) fn advertised(&self) -> &Address {
        self.advertise.as_ref().unwrap_or(&self.listen)
    }
}

#[derive(Args, Debug)]
struct GivenTlsArgs {
    /// Directory of the node's certificate, which names the node and its cluster.
    ///
    /// The directory holds ca.crt, tls.crt and tls.key. Other names in --id or --cluster are an
    /// error. A client certificate in SKIFF_TLS names neither. In a TLS cluster, `recover` needs
    /// the certificate to ask the other members whether they have a leader.
    #[arg(long, env = TLS_VARIABLE, value_name = "DIR")]
    tls: Option<OsString>,
    #[command(flatten)]
    peer_files: PeerFileArgs,
}

/// The node's certificate, of at most one kind.
#[derive(Debug)]
pub(crate) struct TlsArgs {
    tls: Option<OsString>,
    pub(crate) peer_files: PeerFileArgs,
}

impl Args for TlsArgs {
    fn augment_args(command: Command) -> Command {
        PeerFileArgs::with_variables(GivenTlsArgs::augment_args(command))
    }

    fn augment_args_for_update(command: Command) -> Command {
        PeerFileArgs::with_variables(GivenTlsArgs::augment_args_for_update(command))
    }
}

impl FromArgMatches for TlsArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let GivenTlsArgs { mut tls, mut peer_files } = GivenTlsArgs::from_arg_matches(matches)?;
        peer_files.resolve(&mut tls, matches)?;
        Ok(Self { tls, peer_files })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|new| *self = new)
    }
}

#[derive(Args, Debug)]
pub(crate) struct ConfigArgs {
    /// The node's file for `skiff serve`, which supplies the directory, names, addresses and
    /// certificate.
    ///
    /// The file replaces the environment, and flags override all but the directory. The command
    /// warns if `skiff serve` would refuse the options or the store. `restore` refuses an etcd
    /// store unless the file sets `etcd`, and a key-value store if it does.
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
}

/// The certificate that the new member will use.
pub(crate) struct NodeCertificate {
    pub(crate) dir: PathBuf,
    identity: Identity,
}

impl TlsArgs {
    /// Loads the certificate, whatever its role.
    pub(crate) fn load(&self) -> Result<Option<Tls>, Failure> {
        self.dir().map(|dir| Tls::from_dir(dir).map_err(Failure::usage)).transpose()
    }

    /// Loads the certificate if it is a node's. An operator's shell often has a client certificate
    /// in `SKIFF_TLS`, so that is not an error.
    pub(crate) fn node_certificate(&self) -> Result<Option<NodeCertificate>, Failure> {
        let Some((dir, tls)) = self.dir().zip(self.load()?) else { return Ok(None) };
        let identity = tls.identity().clone();
        if identity.role == Role::Peer {
            return Ok(Some(NodeCertificate { dir: dir.to_owned(), identity }));
        }
        let problem = format!("{} holds a client certificate ({})", dir.display(), identity.role);
        // A value that differs from the variable was given for this command, so it is a mistake.
        if env::var_os(TLS_VARIABLE) != self.tls {
            return Err(Failure::usage(format!("{problem}; give --tls the node's certificate")));
        }
        output::note(format_args!(
            "{TLS_VARIABLE}: {problem}, which does not name the node or its cluster here; start \
             the node with --tls and its own certificate"
        ));
        Ok(None)
    }

    fn dir(&self) -> Option<&Path> {
        self.tls.as_ref().map(Path::new)
    }
}

/// The names from the options or the certificate; `None` where neither gives one.
pub(crate) struct Names {
    pub(crate) id: Option<String>,
    pub(crate) cluster: Option<String>,
}

impl Names {
    pub(crate) fn new(
        id: Option<&str>,
        cluster: Option<&str>,
        certificate: Option<&NodeCertificate>,
    ) -> Result<Self, Failure> {
        let identity = certificate.map(|certificate| &certificate.identity);
        Ok(Self {
            id: name("--id", id, identity.map(|identity| &*identity.name))?,
            cluster: name("--cluster", cluster, identity.map(|identity| &*identity.cluster))?,
        })
    }
}

/// The name from the flag or else from the certificate. Fails if the two disagree.
fn name(
    flag: &str,
    given: Option<&str>,
    certified: Option<&str>,
) -> Result<Option<String>, Failure> {
    let given = given.map(parse::name).transpose();
    match (given.map_err(|reason| Failure::usage(format!("invalid {flag}: {reason}")))?, certified)
    {
        (Some(given), Some(certified)) if given != certified => Err(Failure::usage(format!(
            "{flag} is `{given}`, but the certificate is for `{certified}`; omit {flag} or use \
             another certificate"
        ))),
        (given, _) => Ok(given.or_else(|| certified.map(str::to_owned))),
    }
}
