//! Starts etcd and Skiff on free loopback ports.

use std::{
    env,
    net::{SocketAddr, TcpListener},
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use skiff::{Address, Node, transport::MemoryNetwork};
use skiff_etcd::{Config, Server, Store};
use skiff_test_support::Wait;
use tempfile::TempDir;

use super::{TIMEOUT, api::Client};

/// Another process may take a port between its selection and its use.
const START_ATTEMPTS: usize = 3;

pub(crate) fn find_etcd() -> Option<PathBuf> {
    env::var_os("ETCD_BIN").map(PathBuf::from).or_else(|| {
        let name = format!("etcd{}", env::consts::EXE_SUFFIX);
        env::split_paths(&env::var_os("PATH")?).map(|dir| dir.join(&name)).find(|one| one.is_file())
    })
}

pub(crate) struct Servers {
    pub(crate) etcd: Client,
    /// One client for each node.
    pub(crate) skiff: Vec<Client>,
    _processes: Vec<Process>,
}

impl Servers {
    pub(crate) async fn start(etcd_binary: &Path) -> Self {
        let (process, etcd) = Process::start(etcd_binary, etcd_arguments).await;
        let mut processes = vec![process];
        let skiff = match env::var_os("SKIFF_BIN") {
            Some(binary) => {
                let (process, client) = Process::start(binary.as_ref(), skiff_arguments).await;
                processes.push(process);
                vec![client]
            }
            None => start_cluster().await,
        };
        Self { etcd, skiff, _processes: processes }
    }
}

/// Without the batch limit, etcd's read buffer can return an outdated user.
fn etcd_arguments(_: &Path, client: SocketAddr, peer: SocketAddr) -> String {
    format!(
        "--name test --data-dir data --unsafe-no-fsync --snapshot-count 10000 --log-level error \
         --listen-client-urls http://{client} --advertise-client-urls http://{client} \
         --listen-peer-urls http://{peer} --initial-advertise-peer-urls http://{peer} \
         --initial-cluster test=http://{peer} --bcrypt-cost 4 --auth-token-ttl 86400 \
         --backend-batch-limit 1"
    )
}

fn skiff_arguments(_: &Path, client: SocketAddr, peer: SocketAddr) -> String {
    format!("serve --dev --listen {peer} --etcd {client}")
}

/// Three nodes that run until the runtime ends.
async fn start_cluster() -> Vec<Client> {
    let network = MemoryNetwork::new();
    let names = ["a", "b", "c"];
    let mut clients = Vec::new();
    for name in names {
        let builder = Node::builder()
            .state_machine(Store::new())
            .id(name)
            .peers(names)
            .transport(network.transport())
            .forward_commands(true)
            .min_election_timeout(Duration::from_secs(3))
            .max_election_timeout(Duration::from_secs(4))
            .command_timeout(TIMEOUT)
            .stall_timeout(None)
            .snapshot_after(Some(200), None)
            .compare_after(Some(200));
        let node = builder.start().await.unwrap();
        let config = Config::new(Address::listen("127.0.0.1:0").unwrap());
        let server = Server::bind(config).await.unwrap();
        clients.push(Client::new(server.address()));
        tokio::spawn(async move { server.serve(node).await.unwrap() });
    }
    for client in &clients {
        client.barrier().await.unwrap();
    }
    clients
}

/// A server in a temporary directory. Dropping it kills the server.
pub(crate) struct Process {
    _server: skiff_test_support::Server,
    _dir: TempDir,
}

impl Process {
    pub(crate) async fn restore_etcd(binary: &Path, snapshot: &[u8]) -> (Self, Client) {
        let etcdutl = binary.canonicalize().unwrap().with_file_name("etcdutl");
        Self::start(binary, |dir, client, peer| {
            std::fs::write(dir.join("db"), snapshot).unwrap();
            let restore = format!(
                "restore db --name test --data-dir data --initial-cluster test=http://{peer} \
                 --initial-advertise-peer-urls http://{peer}"
            );
            // `status` runs bbolt's consistency check.
            for arguments in ["status db", &restore] {
                let mut command = Command::new(&etcdutl);
                command.arg("snapshot").args(arguments.split(' ')).current_dir(dir);
                let output = command.output().unwrap();
                assert!(output.status.success(), "{output:?}");
            }
            etcd_arguments(dir, client, peer)
        })
        .await
    }

    async fn start(
        binary: &Path,
        arguments: impl Fn(&Path, SocketAddr, SocketAddr) -> String,
    ) -> (Self, Client) {
        let mut output = String::new();
        for _ in 0..START_ATTEMPTS {
            let listeners = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
            let [address, peer] = listeners.map(|listener| listener.local_addr().unwrap());
            let dir = TempDir::new().unwrap();
            let program = binary.canonicalize();
            let mut command = Command::new(
                program.unwrap_or_else(|error| panic!("cannot run {}: {error}", binary.display())),
            );
            // Both servers read options from the environment.
            command
                .args(arguments(dir.path(), address, peer).split(' '))
                .env_clear()
                .current_dir(&dir);
            let mut server = skiff_test_support::Server::spawn(command);
            let client = Client::new(address);
            let needs_login = |(code, _)| code == tonic::Code::InvalidArgument;
            let has_settled =
                async || !server.runs() || client.barrier().await.err().is_none_or(needs_login);
            Wait::within(TIMEOUT).eventually_async("a server to start", has_settled).await;
            if server.runs() {
                return (Self { _server: server, _dir: dir }, client);
            }
            output = server.output().join("\n");
        }
        panic!("{} did not start:\n{output}", binary.display());
    }
}
