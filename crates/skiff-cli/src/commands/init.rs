//! `skiff init`: creates a cluster, once.

use std::{net::SocketAddr, path::PathBuf};

use clap::Args;
use serde_json::json;

use super::serve::{Admission, engine};
use crate::{
    error::Failure,
    filesystem,
    output::{self, NextSteps},
};

#[derive(Args, Debug)]
pub(crate) struct Init {
    /// Data directory of the first node; created if it does not exist
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// Node name. Default: generated
    #[arg(long, value_name = "NAME")]
    id: Option<String>,
    /// Address that the node will listen on; `skiff serve` may use another
    #[arg(long, default_value = "127.0.0.1:7001", value_name = "ADDRESS")]
    listen: String,
    /// Cluster name
    #[arg(long, env = "SKIFF_CLUSTER", default_value = "skiff", value_name = "NAME")]
    cluster: String,
    /// How further nodes join
    #[arg(long, value_enum, default_value_t = Admission::Invitation, value_name = "POLICY")]
    admission: Admission,
    /// Print a JSON object
    #[arg(long)]
    json: bool,
}

pub(crate) async fn run(args: Init) -> Result<(), Failure> {
    let Init { data_dir: dir, listen: address, cluster, .. } = &args;
    let is_name = |host: &str| !host.is_empty() && !host.contains([':', '/', ' ']);
    let has_name = |(host, port): (&str, &str)| is_name(host) && port.parse::<u16>().is_ok();
    if address.parse::<SocketAddr>().is_err() && !address.rsplit_once(':').is_some_and(has_name) {
        return Err(Failure::usage(format!(
            "invalid --listen `{}`: expected a host and a port, as in 127.0.0.1:7001",
            address.escape_debug()
        )));
    }
    filesystem::kind(dir)?;
    // Both engines read the same snapshots, so `serve` may choose either.
    let mut builder = engine::memory().data_dir(dir).listen(address).cluster(cluster);
    if let Some(id) = &args.id {
        builder = builder.id(id);
    }
    let admission = skiff::Admission::from(args.admission);
    let instance = builder.admission(admission).init().await.map_err(Failure::start)?;
    if args.json {
        return output::json(&json!({
            "data_dir": dir.to_string_lossy(), "cluster": cluster,
            "instance": format!("{:032x}", instance.0), "admission": admission.as_str(),
        }));
    }
    output::line(format_args!(
        "{}: created instance {instance} of cluster `{}`, with this node as its only member",
        dir.display(),
        cluster.escape_debug()
    ));
    output::line(NextSteps { dir, address, cluster });
    Ok(())
}
