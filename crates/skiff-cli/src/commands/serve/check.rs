//! Checks a configuration before anything is written or bound.

use std::{fmt::Display, fs, io, net::IpAddr, path::Path};

use skiff::{
    Address, Tls,
    storage::Opening,
    tls::{PeerFiles, TlsError},
};
use skiff_wal::{backup::is_in_empty_directory, inspect::inspect};
use tokio::net::lookup_host;

use super::{builder::builder, engine};
use crate::{
    config::{Config, Engine, Flags, NodeFile, Serve},
    error::{Exit, Failure},
    filesystem, logging,
    machine::Machine,
    output, parse,
    peer_files::PeerFileArgs,
};

/// Checks a configuration file without opening anything that it names, and returns the lines that
/// `--check-config` prints. This is the entry point of the fuzz target.
///
/// # Errors
///
/// The exit code and the message, if the configuration is invalid.
pub fn check_file(path: &Path) -> Result<Vec<String>, (u8, String)> {
    let check = || -> Result<_, Failure> {
        let config = Config::load(&Flags::of_file(path))?;
        builder(&config, None, engine::memory()).build()?;
        config.args.etcd.config(None, config.args.insecure)?;
        Ok(config.describe().iter().map(|line| output::escaped(line)).collect())
    };
    check().map_err(|failure| (failure.exit as u8, failure.to_string()))
}

/// Warns if `skiff serve` would refuse the store in `dir` with this file. That is no error, because
/// the service may add `--etcd` as a flag or a variable.
pub(crate) fn warn_of_other_store(file: &NodeFile, dir: &Path) {
    if let Some(problem) = file.machine_mismatch(dir.display(), Machine::of_directory(dir)) {
        let file = output::quoted(&file.path);
        logging::warning(format_args!("`skiff serve --config {file}` would fail: {problem}"));
    }
}

/// Warns if `skiff serve` would refuse the options in the file. That is no error, because the
/// service may add flags or variables, and a recovery must not fail for an unrelated option.
pub(crate) async fn warn_of_refusal(file: &NodeFile) {
    let check = async {
        let config = Config::of_node_file(file)?;
        let args = &config.args;
        let tls = load_tls(&config)?;
        check_options(&config, tls.as_ref())?;
        check_exposure(args).await?;
        if let Some(etcd) = args.etcd.config(etcd_tls(tls.as_ref()), args.insecure)? {
            etcd.check().await?;
        }
        Ok::<_, Failure>(())
    };
    if let Err(failure) = check.await {
        let file = output::quoted(&file.path);
        logging::warning(format_args!("`skiff serve --config {file}` would fail: {failure}"));
    }
}

/// Completes `--check-config`: refuses the directory of another node or cluster, as the start
/// would, and adds the values that apply although no option sets them.
pub(super) fn resolve_implied(config: &mut Config, tls: Option<&Tls>) -> Result<(), Failure> {
    let mut opening = Opening {
        cluster: config.args.cluster.clone(),
        name: config.args.id.clone(),
        ..Opening::default()
    };
    if let Some(certified) = tls.filter(|tls| !tls.names_hosts()).map(Tls::identity) {
        opening.cluster.clone_from(&certified.cluster);
        opening.name = Some(certified.name.clone());
        config.imply("cluster", &certified.cluster, "the certificate");
        config.imply("id", &certified.name, "the certificate");
    }
    if config.args.insecure {
        config.imply("metrics-insecure", "true", "`insecure`");
    }
    // A directory that is missing, corrupt or closed to this user is left for the start to report.
    let found = config.args.data_dir.as_ref().and_then(|dir| inspect(dir).ok());
    if let Some(stored) = found.as_ref().and_then(|found| found.identity().ok()?) {
        opening.reopen(stored).map_err(Failure::store)?;
        config.imply("id", &stored.name, "the data directory");
    }
    Ok(())
}

/// The credentials that the etcd port shares with the node. Peer files secure only the peer port.
pub(super) fn etcd_tls(tls: Option<&Tls>) -> Option<&Tls> {
    tls.filter(|tls| !tls.names_hosts())
}

/// Loads the TLS directory or the peer files, if either is configured.
pub(super) fn load_tls(config: &Config) -> Result<Option<Tls>, Failure> {
    let loaded = match (peer_files(config)?, &config.args.tls) {
        (Some(files), _) => Tls::from_peer_files(files),
        (None, Some(dir)) => Tls::from_dir(dir),
        (None, None) => return Ok(None),
    };
    loaded.map(Some).map_err(|error| {
        let failure = with_sources(config, &["tls", "peer-cert-file"], &error);
        // A service manager retries after this exit code, and the clock may be set by then.
        let is_temporary = matches!(error, TlsError::Invalid { depends_on_clock: true, .. });
        let is_retried = is_temporary && !config.args.check_config;
        if is_retried { Failure { exit: Exit::Failed, ..failure } } else { failure }
    })
}

/// The node's peer files, if any. Fails if their options are incomplete, or combined with `--tls`.
fn peer_files(config: &Config) -> Result<Option<PeerFiles>, Failure> {
    let args = &config.args;
    if !args.peer_files.is_set() {
        if args.peer_rules.is_set() {
            return Err(Failure::usage(
                "the restrictions on peer certificates would restrict nothing; add --peer-cert-file, \
                 --peer-key-file and --peer-trusted-ca-file, or remove them",
            ));
        }
        return Ok(None);
    }
    if args.tls.is_some() {
        return Err(with_sources(config, &["tls", "peer-cert-file"], PeerFileArgs::CONFLICT));
    }
    let advertised = args.advertise.as_ref().unwrap_or(&args.listen);
    // `check_exposure` refuses a wildcard, with a better remedy than a certificate for it.
    let is_wildcard = advertised.ip().is_some_and(|ip| ip.is_unspecified());
    let files = args.peer_files.files(&args.cluster, (!is_wildcard).then_some(advertised))?;
    Ok(Some(PeerFiles { rules: args.peer_rules.rules()?, ..files }))
}

/// Checks the options against each other and against the certificate.
pub(super) fn check_options(config: &Config, tls: Option<&Tls>) -> Result<(), Failure> {
    let args = &config.args;
    check_ports(args)?;
    peer_files(config)?;
    if args.engine == Engine::Redb && args.etcd.etcd.is_some() {
        return Err(Failure::usage("--etcd keeps its state in memory; remove --engine redb"));
    }
    if args.quota.is_some() && args.etcd.etcd.is_some() {
        return Err(Failure::usage("--quota is for the key-value store; use --etcd-quota"));
    }
    if args.quota.is_some() && args.engine == Engine::Redb {
        return Err(Failure::usage("--engine redb keeps its data on disk; remove --quota"));
    }
    if args.snapshots_on_demand && args.engine != Engine::Redb {
        return Err(Failure::usage("--snapshots-on-demand requires --engine redb"));
    }
    if args.engine == Engine::Redb && args.data_dir.is_none() {
        return Err(Failure::usage("--engine redb requires --data-dir"));
    }
    if args.peers().is_some_and(|peers| peers.is_empty()) {
        return Err(Failure::usage("--peers is empty; list the nodes' addresses, or omit it"));
    }
    // The library checks this only at the start. Names that are already stored stay valid.
    if args.data_dir.as_deref().is_none_or(is_empty) {
        for (key, name) in [("id", args.id.as_ref()), ("cluster", Some(&args.cluster))] {
            if let Some(name) = name.filter(|name| !name.is_empty()) {
                parse::name(name).map_err(|error| with_sources(config, &[key], error))?;
            }
        }
    }
    // Errors that appear only in the second build concern the certificate.
    builder(config, None, engine::memory()).build()?;
    builder(config, tls, engine::memory())
        .build()
        .map_err(|error| with_sources(config, &["tls", "id", "cluster", "insecure"], error))?;
    Ok(())
}

/// Refuses two listeners with the same address. Port 0 is exempt, because the system then chooses a
/// different port for each.
fn check_ports(args: &Serve) -> Result<(), Failure> {
    let mut ports = vec![("listen", &args.listen)];
    ports.extend(args.metrics.iter().map(|address| ("metrics", address)));
    ports.extend(args.etcd.etcd.iter().flatten().map(|one| ("etcd", &one.address)));
    for (at, (flag, address)) in ports.iter().enumerate().filter(|(_, (_, one))| one.port() != 0) {
        let is_same = |(other, at): &&(&str, &Address)| other != flag && at == address;
        if let Some((other, _)) = ports[..at].iter().find(is_same) {
            return Err(Failure::usage(format!(
                "--{flag} needs its own port, but {address} is also that of --{other}"
            )));
        }
    }
    Ok(())
}

/// Refuses a data directory of the other state machine. The node would too, but only after it has
/// written to the directory.
pub(super) fn check_machine(args: &Serve) -> Result<(), Failure> {
    let Some(dir) = &args.data_dir else { return Ok(()) };
    let (holds, remedy) = match (Machine::of_directory(dir), &args.etcd.etcd) {
        (Some(Machine::Etcd), None) => ("an etcd store", "add --etcd ADDRESS"),
        (Some(Machine::KeyValue), Some(_)) => (
            "a key-value store, not an etcd store",
            "remove --etcd, or use a new directory; `skiff init --etcd` creates one for etcd",
        ),
        _ => return Ok(()),
    };
    Err(Failure::failed(format!("{} holds {holds}, and was not changed; {remedy}", dir.display())))
}

/// Adds where the options `keys` were set: a variable exported for clients also applies to `serve`.
fn with_sources(config: &Config, keys: &[&str], error: impl Display) -> Failure {
    let source = |key: &&str| Some(format!("`{key}` is from {}", config.source(key)?));
    let sources: Vec<String> = keys.iter().filter_map(source).collect();
    Failure::usage(format!("{error} ({})", sources.join(", ")))
}

/// Checks that other hosts can connect only with consent, and that peers can dial this node. A name
/// that does not resolve is left for the listener to report.
pub(super) async fn check_exposure(args: &Serve) -> Result<(), Failure> {
    let refused = |message| Err(Failure::new(Exit::Listen, message));
    for metrics in &args.metrics {
        if args.allows_public_metrics() || resolve(metrics).await.is_none_or(|ip| ip.is_loopback())
        {
            continue;
        }
        return refused(format!(
            "cannot serve metrics at {metrics}: other hosts could read them and the status page \
             over plain HTTP; use a loopback address, or accept the risk with \
             `--metrics-insecure` (which `--insecure` implies)"
        ));
    }
    let listen = &args.listen;
    let Some(ip) = resolve(listen).await else { return Ok(()) };
    if !ip.is_loopback() && args.tls.is_none() && !args.peer_files.is_set() && !args.insecure {
        return refused(format!(
            "cannot listen on {listen}: the address is not a loopback address, and connections \
             are neither encrypted nor authenticated; use `--tls DIR`, listen on 127.0.0.1, or \
             accept the risk with `--insecure`"
        ));
    }
    if ip.is_unspecified() && args.advertise.is_none() {
        return refused(format!(
            "cannot listen on {listen}: peers cannot connect to a wildcard address; listen on a \
             specific address, or set one with `--advertise`"
        ));
    }
    Ok(())
}

async fn resolve(address: &Address) -> Option<IpAddr> {
    lookup_host(address.as_str()).await.ok()?.next().map(|address| address.ip())
}

/// Describes where the data is stored. Fails if an empty node has no way to get into a cluster.
pub(super) fn describe_storage(args: &Serve) -> Result<String, Failure> {
    let Some(dir) = &args.data_dir else {
        return Ok("standalone, with data in memory only".to_owned());
    };
    filesystem::check_directory(dir)?;
    let alone = args.peers().is_none();
    // An empty directory may be a volume that is not mounted, so creating a cluster in it needs an
    // explicit request.
    if alone && !args.bootstrap && !args.no_bootstrap && is_empty(dir) {
        let etcd = if args.etcd.etcd.is_some() { " --etcd" } else { "" };
        return Err(Failure::usage(format!(
            "{} is empty and no peers are given, so this node cannot form a cluster. If it had \
             data, check that its volume is mounted. Otherwise:\n  \
             list the cluster's nodes:     --peers 127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003\n  \
             create a single-node cluster: `skiff init{etcd}` once, or --bootstrap\n  \
             wait to be added to one:      --no-bootstrap\n  \
             or keep all data in memory:   --dev, without --data-dir",
            dir.display()
        )));
    }
    Ok(format!("data in {} ({})", dir.display(), filesystem::kind(dir)?))
}

/// Whether `dir` is missing or holds no data. An unreadable one is left for the node to report.
fn is_empty(dir: &Path) -> bool {
    match fs::read_dir(dir) {
        Ok(mut entries) => entries.all(|entry| {
            entry.is_ok_and(|entry| is_in_empty_directory(&entry.file_name().to_string_lossy()))
        }),
        Err(error) => error.kind() == io::ErrorKind::NotFound,
    }
}
