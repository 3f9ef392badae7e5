//! `skiff init`: creates a cluster, once.

pub(crate) mod first_member;

use std::path::{Path, PathBuf};

use clap::Args;
use serde_json::json;
use skiff::{Address, Builder, InstanceId, Snapshots};

use self::first_member::{AddressArgs, ConfigArgs, Names, TlsArgs};
use super::serve::{check::warn_of_other_store, engine};
use crate::{
    config::{Admission, NodeFile},
    error::Failure,
    filesystem,
    output::{self, NextSteps},
};

#[derive(Args, Debug)]
pub(crate) struct Init {
    /// Data directory of the first node; created if it does not exist
    #[arg(long, conflicts_with = "config", value_parser = crate::etcd_layout::data_dir_parser(), value_name = "DIR")]
    data_dir: PathBuf,
    /// Node name. Default: the name in the certificate, or else generated
    #[arg(long, value_name = "NAME")]
    id: Option<String>,
    #[command(flatten)]
    addresses: AddressArgs,
    /// Cluster name. Default: the name in the certificate, or else `skiff`
    #[arg(long, env = "SKIFF_CLUSTER", value_name = "NAME")]
    cluster: Option<String>,
    #[command(flatten)]
    tls: TlsArgs,
    #[command(flatten)]
    options: ConfigArgs,
    /// How further nodes join
    #[arg(long, value_enum, default_value_t = Admission::Invitation, value_name = "POLICY")]
    admission: Admission,
    /// Create a cluster for etcd's clients.
    ///
    /// Serve it with `skiff serve --etcd ADDRESS`.
    #[arg(long)]
    etcd: bool,
    /// Print a JSON object
    #[arg(long)]
    json: bool,
}

pub(crate) async fn run(args: Init, node_file: Option<&NodeFile>) -> Result<(), Failure> {
    let addresses = args.addresses.parse()?;
    addresses.check_reachable()?;
    let certificate = args.tls.node_certificate()?;
    // Templates leave SKIFF_CLUSTER empty.
    let cluster = args.cluster.as_deref().filter(|name| !name.is_empty());
    let names = Names::new(args.id.as_deref(), cluster, certificate.as_ref())?;
    let dir = &args.data_dir;
    let cluster = names.cluster.as_deref().unwrap_or("skiff");
    filesystem::check_directory(dir)?;
    crate::etcd_layout::Layout(dir.to_owned()).check_no_etcd_files()?;
    filesystem::kind(dir)?;
    let _owner = filesystem::KeepOwner::of(dir);
    let admission = skiff::Admission::from(args.admission);
    let address = addresses.advertised();
    let id = names.id.as_deref();
    let first = FirstNode { dir, address, id, cluster, admission };
    // Both key-value engines read the same snapshots, so `serve` may choose either.
    let instance = match args.etcd {
        true => first.init(engine::etcd(skiff_etcd::Store::new())).await?,
        false => first.init(engine::memory()).await?,
    };
    if let Some(file) = node_file {
        warn_of_other_store(file, dir);
    }
    if args.json {
        return output::json(&json!({
            "data_dir": dir.to_string_lossy(), "cluster": cluster,
            "instance": format!("{:032x}", instance.0), "admission": admission.as_str(),
        }));
    }
    output::line(format_args!(
        "{}: created instance {instance} of cluster `{cluster}`, with this node as its only member",
        dir.display()
    ));
    output::line(NextSteps {
        dir,
        listen: Some(&addresses.listen),
        advertise: addresses.advertise.as_ref(),
        cluster,
        tls: certificate.as_ref().map(|certificate| &*certificate.dir),
        peer_flags: &args.tls.peer_files.flags(),
        is_etcd: args.etcd,
        config: args.options.config.as_deref(),
        is_restored: false,
    });
    Ok(())
}

struct FirstNode<'a> {
    dir: &'a Path,
    address: &'a Address,
    id: Option<&'a str>,
    cluster: &'a str,
    admission: skiff::Admission,
}

impl FirstNode<'_> {
    async fn init<M: Snapshots>(self, machine: Builder<M>) -> Result<InstanceId, Failure> {
        let mut builder = machine.data_dir(self.dir).listen(self.address).cluster(self.cluster);
        if let Some(id) = self.id {
            builder = builder.id(id);
        }
        builder.admission(self.admission).init().await.map_err(Failure::start)
    }
}
