//! Starts three nodes with every combination of the start options, through each interface.
//!
//! [`expected`] is the table: it gives the state that each node must reach. No row has two clusters
//! that serve, and every node that waits names its remedy. All interfaces share the table, and all
//! are observed in the same way, through the status of their port.
//!
//! Empty nodes without a peer list cannot know of each other, so in those rows only the first node
//! is told to create a cluster. In all other rows, the three nodes have the same options.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    process::Command,
    sync::Mutex,
    thread,
    time::Duration,
};

use serde_json::json;
use skiff::{Admission, Builder, Client, Node, NodeError, NodeStanding, Role, Status};
use skiff_kv::Kv;
use tokio::runtime::Runtime;

use crate::common::{Server, Wait, finish, free_address, path, skiff, such_that};

const NAMES: [&str; 3] = ["a", "b", "c"];
/// Most of a row's time is spent waiting.
const CONCURRENT_ROWS: usize = 3;
/// Covers an automatic replacement, which takes 16 s, on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(90);
/// Several election timeouts, in which a waiting node would have created or joined a cluster.
const STABLE_FOR: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug)]
enum Interface {
    Rust,
    Server,
    NodeJs,
}

#[derive(Clone, Copy, Debug, Default)]
struct Options {
    /// The addresses of all three nodes.
    peers: bool,
    bootstrap: bool,
    /// The start script initialises the directory first, and continues if that is refused.
    init: bool,
    forbid_bootstrap: bool,
    admission: Option<Admission>,
    rejoin: bool,
    directory: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Directories {
    Empty,
    /// The three nodes were a cluster, and this many of them have since lost their directories.
    Used {
        wiped: usize,
    },
}

#[derive(Clone, Copy, Debug)]
struct Row {
    options: Options,
    directories: Directories,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum State {
    Serves,
    /// The node is in no cluster, and a reason has this text.
    Waits(&'static str),
    /// The node is a member, but a majority is missing.
    LacksQuorum,
    /// The node has an instance of its own, and refuses commands and reads because of a rival.
    Contested,
    /// The node does not start, or stops with an error when it meets the real cluster.
    Refused,
}

fn expected(interface: Interface, row: Row, node: usize) -> State {
    let options = row.options_of(node);
    if !options.directory || (options.bootstrap && options.forbid_bootstrap) {
        return State::Refused;
    }
    let is_empty = !matches!(row.directories, Directories::Used { wiped } if node >= wiped);
    let has_intent = options.peers || options.bootstrap || options.init || options.forbid_bootstrap;
    // The server takes such a directory for a volume that is not mounted.
    if matches!(interface, Interface::Server) && is_empty && !has_intent {
        return State::Refused;
    }
    let creates_alone = options.init || (options.bootstrap && !options.peers);
    let Directories::Used { wiped } = row.directories else {
        return match options {
            Options { init: true, peers: true, .. } => State::Contested,
            _ if creates_alone => State::Serves,
            Options { forbid_bootstrap: true, .. } => State::Waits("bootstrapping is forbidden"),
            Options { peers: true, .. } => State::Serves,
            _ => State::Waits("no peers are configured"),
        };
    };
    let has_quorum = wiped < 2;
    let needs_invitation = options.admission == Some(Admission::Invitation);
    match options {
        _ if node >= wiped && has_quorum => State::Serves,
        _ if node >= wiped => State::LacksQuorum,
        Options { forbid_bootstrap: true, .. } if creates_alone => State::Contested,
        _ if creates_alone => State::Refused,
        Options { peers: false, .. } => State::Waits("skiff member add"),
        _ if needs_invitation => State::Waits("skiff member replace"),
        _ if has_quorum => State::Serves,
        _ => State::Waits("no quorum"),
    }
}

impl Row {
    fn all() -> Vec<Self> {
        let mut rows = Vec::new();
        for bits in 0..64 {
            let is_set = |bit: u32| bits >> bit & 1 == 1;
            for admission in [None, Some(Admission::Open), Some(Admission::Invitation)] {
                let options = Options {
                    peers: is_set(0),
                    bootstrap: is_set(1),
                    init: is_set(2),
                    forbid_bootstrap: is_set(3),
                    rejoin: is_set(4),
                    directory: is_set(5),
                    admission,
                };
                rows.push(Self { options, directories: Directories::Empty });
                // Without the option, the directories' contents cannot matter.
                for wiped in (0..3).filter(|_| options.directory) {
                    rows.push(Self { options, directories: Directories::Used { wiped } });
                }
            }
        }
        rows
    }

    fn options_of(self, node: usize) -> Options {
        if node > 0 && !self.options.peers && self.directories == Directories::Empty {
            return Options { bootstrap: false, init: false, ..self.options };
        }
        self.options
    }
}

/// The three machines of one row.
struct Site<'r> {
    interface: Interface,
    runtime: &'r Runtime,
    root: tempfile::TempDir,
    addresses: [String; 3],
}

enum Running {
    /// `None` if the start was refused.
    Library(Option<Node<Kv>>),
    Process(Server),
}

impl Running {
    fn has_ended(&mut self) -> bool {
        match self {
            Self::Library(node) => node.as_ref().is_none_or(|node| node.role() == Role::Stopped),
            Self::Process(process) => !process.runs() && !process.ended().success(),
        }
    }
}

impl Site<'_> {
    fn dir(&self, node: usize) -> PathBuf {
        self.root.path().join(NAMES[node])
    }

    fn builder(&self, node: usize, options: Options) -> Builder<Kv> {
        let mut builder = Node::builder().state_machine(Kv::default());
        builder = builder.id(NAMES[node]).listen(&self.addresses[node]);
        if options.peers {
            builder = builder.peers(&self.addresses);
        }
        if options.bootstrap {
            builder = builder.bootstrap();
        }
        if options.forbid_bootstrap {
            builder = builder.forbid_bootstrap();
        }
        if let Some(admission) = options.admission {
            builder = builder.admission(admission);
        }
        if options.rejoin {
            builder = builder.rejoin();
        }
        if options.directory {
            builder = builder.data_dir(self.dir(node));
        }
        builder
    }

    fn flags(&self, node: usize, options: Options) -> Vec<String> {
        let flags = [
            (true, format!("--id={}", NAMES[node])),
            (true, format!("--listen={}", self.addresses[node])),
            (options.peers, format!("--peers={}", self.addresses.join(","))),
            (options.bootstrap, "--bootstrap".to_owned()),
            (options.forbid_bootstrap, "--no-bootstrap".to_owned()),
            (options.rejoin, "--rejoin".to_owned()),
            (options.directory, format!("--data-dir={}", path(&self.dir(node)))),
        ];
        let flags = flags.into_iter().filter(|(is_set, _)| *is_set).map(|(_, flag)| flag);
        flags.chain(options.admission.map(|it| format!("--admission={}", it.as_str()))).collect()
    }

    fn node_js(&self, node: usize, options: Options) -> Command {
        let program = "../../bindings/node/test/support/start-options.js";
        let options = json!({
            "id": NAMES[node],
            "listen": self.addresses[node],
            "peers": options.peers.then_some(&self.addresses),
            "bootstrap": options.bootstrap,
            "forbidBootstrap": options.forbid_bootstrap,
            "admission": options.admission.map(Admission::as_str),
            "rejoin": options.rejoin,
            "dataDir": options.directory.then(|| self.dir(node)),
        });
        let mut command = Command::new("node");
        command.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join(program)).arg(options.to_string());
        command
    }

    /// Initialises the node's directory with the options that `skiff init` has, and returns whether
    /// that has succeeded.
    fn init(&self, node: usize, Options { directory, admission, .. }: Options) -> bool {
        let options = Options { directory, admission, ..Options::default() };
        match self.interface {
            Interface::Rust => self.runtime.block_on(self.builder(node, options).init()).is_ok(),
            Interface::Server => {
                let flags = self.flags(node, options);
                let flags = flags.iter().map(String::as_str);
                skiff(&["init"].into_iter().chain(flags).collect::<Vec<_>>()).status.success()
            }
            // The package has no such call. A first start with `bootstrap` does the same.
            Interface::NodeJs => {
                let admission = admission.or(Some(Admission::Invitation));
                let mut command =
                    self.node_js(node, Options { bootstrap: true, admission, ..options });
                command.arg("once");
                !self.dir(node).exists() && finish(command).status.success()
            }
        }
    }

    fn start(&self, node: usize, options: Options) -> Running {
        match self.interface {
            Interface::Rust => {
                Running::Library(self.runtime.block_on(self.builder(node, options).start()).ok())
            }
            Interface::Server => {
                let flags = self.flags(node, options);
                let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
                Running::Process(Server::start(&flags))
            }
            Interface::NodeJs => Running::Process(Server::spawn(self.node_js(node, options))),
        }
    }

    fn stop(&self, running: Vec<Running>) {
        for running in running {
            if let Running::Library(Some(node)) = running {
                // Only a completed stop frees the directory. The node may have failed before.
                while let Err(NodeError::StopTimeout(_)) = self.runtime.block_on(node.stop()) {}
            }
        }
    }

    fn status(&self, node: usize) -> Option<Status> {
        let address = &self.addresses[node];
        self.runtime.block_on(async {
            let client = Client::<Kv>::new("skiff", [address]).unwrap();
            client.with_timeout(Duration::from_secs(5)).status(address).await.ok()
        })
    }

    /// Waits until the node is in this state, and returns its instance if it serves.
    fn reach(&self, node: usize, running: &mut Running, state: State) -> Result<Served, String> {
        let wait = Wait::within(TIMEOUT).max_pause_ms(500);
        if state == State::Refused {
            let has_ended = wait.poll(|| running.has_ended());
            return has_ended.map(|()| None).map_err(|_| format!("{} runs", NAMES[node]));
        }
        let is_in_state = |status: &Option<Status>| {
            let Some(status) = status else { return false };
            let is_member = status.standing() == NodeStanding::Member;
            match state {
                State::Serves => status.is_ready() && !status.replaying,
                State::Waits(reason) => {
                    !is_member && status.waiting_for.iter().any(|it| it.contains(reason))
                }
                State::LacksQuorum => is_member && status.leader.is_none(),
                State::Contested => {
                    status.conflicts.iter().any(|it| status.unready.as_ref() == Some(it))
                }
                State::Refused => false,
            }
        };
        match wait.poll(|| such_that(self.status(node), is_in_state)) {
            Ok(status) => Ok(status.and_then(|it| it.instance).filter(|_| state == State::Serves)),
            Err(last) => {
                let last = last.map(|it| (it.standing, it.leader, it.waiting_for, it.conflicts));
                Err(format!("{} must reach {state:?}, but has {last:?}", NAMES[node]))
            }
        }
    }

    /// Waits for each node's expected state. Returns the instances that serve.
    fn reach_all(&self, row: Row, nodes: &mut [Running]) -> Result<BTreeSet<String>, String> {
        let mut instances = BTreeSet::new();
        for (node, running) in nodes.iter_mut().enumerate() {
            instances.extend(self.reach(node, running, expected(self.interface, row, node))?);
        }
        Ok(instances)
    }

    fn check(&self, row: Row) -> Result<(), String> {
        let mut original = BTreeSet::new();
        if let Directories::Used { wiped } = row.directories {
            let options = Options { peers: true, directory: true, ..Options::default() };
            let mut nodes: Vec<_> = (0..3).map(|node| self.start(node, options)).collect();
            original =
                self.reach_all(Row { options, directories: Directories::Empty }, &mut nodes)?;
            self.stop(nodes);
            (0..wiped).for_each(|node| fs::remove_dir_all(self.dir(node)).unwrap());
        }
        let mut nodes = Vec::new();
        for (node, name) in NAMES.into_iter().enumerate() {
            let options = row.options_of(node);
            let can_init = options.directory && !self.dir(node).exists();
            if options.init && self.init(node, options) != can_init {
                return Err(format!("the success of `init` on {name} is not {can_init}"));
            }
            nodes.push(self.start(node, options));
        }
        let mut instances = self.reach_all(row, &mut nodes)?;
        if (0..3).any(|node| expected(self.interface, row, node) != State::Refused) {
            thread::sleep(STABLE_FOR);
            instances.extend(self.reach_all(row, &mut nodes)?);
        }
        self.stop(nodes);
        instances.extend(original);
        match instances.len() {
            0 | 1 => Ok(()),
            _ => Err(format!("several instances have served: {instances:?}")),
        }
    }
}

/// The instance of a node that serves.
type Served = Option<String>;

fn check(interface: Interface, rows: impl Iterator<Item = Row> + Send) {
    let runtime = &Runtime::new().unwrap();
    let rows = Mutex::new(rows);
    let failures = Mutex::new(Vec::new());
    let next_row = || rows.lock().unwrap().next();
    thread::scope(|scope| {
        for _ in 0..CONCURRENT_ROWS {
            scope.spawn(|| {
                while let Some(row) = next_row() {
                    let root = tempfile::tempdir().unwrap();
                    let addresses = NAMES.map(|_| free_address());
                    if let Err(failure) = (Site { interface, runtime, root, addresses }).check(row)
                    {
                        eprintln!("{interface:?}, {row:?}: {failure}");
                        failures.lock().unwrap().push(row);
                    }
                }
            });
        }
    });
    let failures = failures.into_inner().unwrap();
    assert!(failures.is_empty(), "{} rows have failed with {interface:?}", failures.len());
}

/// The rows with a peer list, a directory, `bootstrap` and no further option.
#[test]
fn bootstrap_beside_peers_gives_one_cluster_or_waits() {
    let is_selected = |row: &Row| {
        matches!(
            row.options,
            Options {
                peers: true,
                bootstrap: true,
                directory: true,
                init: false,
                forbid_bootstrap: false,
                rejoin: false,
                admission: None,
            }
        )
    };
    thread::scope(|scope| {
        for interface in [Interface::Rust, Interface::Server] {
            scope.spawn(move || check(interface, Row::all().into_iter().filter(is_selected)));
        }
    });
}

#[test]
#[ignore = "needs the Node.js addon: the slice `start-options` runs it"]
fn every_combination_gives_one_cluster_waits_or_is_refused() {
    thread::scope(|scope| {
        for interface in [Interface::Rust, Interface::Server, Interface::NodeJs] {
            scope.spawn(move || check(interface, Row::all().into_iter()));
        }
    });
}
