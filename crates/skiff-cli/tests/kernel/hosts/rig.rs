//! Volumes, hosts and a load whose acknowledged writes are checked.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::Write as _,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use serde::{Deserialize, Serialize};
use skiff::{At, Builder, Consistency, Host, Node, Outcome, StateMachine};
use skiff_test_support::{eventually_async, free_address};
use tempfile::TempDir;
use tokio::task::JoinSet;

use crate::{
    mounted::Mounted,
    requirements::{privileged, works},
};

pub(super) const MEBI: u64 = 1 << 20;
const COMMAND_BYTES: usize = 100_000;

/// The IDs of the applied commands. The state is tiny compared with the log.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Ids(pub(super) BTreeSet<u64>);

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Insert {
    id: u64,
    padding: String,
}

impl StateMachine for Ids {
    type Command = Insert;
    type Response = ();

    fn apply(&mut self, insert: Insert, _: At) {
        self.0.insert(insert.id);
    }
}

pub(super) fn command(id: u64) -> Insert {
    Insert { id, padding: "x".repeat(COMMAND_BYTES) }
}

/// Repeats a command until it is acknowledged.
pub(super) async fn write(node: &Node<Ids>, id: u64) {
    eventually_async("a write", async || node.command(command(id)).await).await;
}

pub(super) struct Volume {
    pub(super) mounted: Mounted,
    _dir: TempDir,
}

impl Volume {
    pub(super) fn tmpfs(bytes: u64) -> Option<Self> {
        let dir = TempDir::new().unwrap();
        Some(Self { mounted: Mounted::tmpfs(&dir.path().join("volume"), bytes)?, _dir: dir })
    }

    /// With its own journal, and no blocks reserved for root.
    pub(super) fn ext4(bytes: u64) -> Option<Self> {
        let dir = TempDir::new().unwrap();
        let image = dir.path().join("image");
        File::create(&image).unwrap().set_len(bytes).unwrap();
        let mut make = Command::new("mkfs.ext4");
        make.args(["-q", "-F", "-b", "4096", "-m", "0", "-E", "root_owner"]).arg(&image);
        if !works(&mut make) {
            return None;
        }
        Some(Self { mounted: Mounted::image(&image, &dir.path().join("volume"))?, _dir: dir })
    }

    pub(super) fn data_dir(&self) -> PathBuf {
        self.mounted.path().join("host")
    }

    /// Takes all the space that is free now, as another program would.
    pub(super) fn fill(&self) {
        let path = self.mounted.path().join("filler");
        let Ok(mut file) = File::options().create(true).append(true).open(path) else { return };
        for size in [1 << 20, 4096] {
            let zeros = vec![0; size];
            while file.write_all(&zeros).is_ok() {}
        }
    }

    pub(super) fn free(&self) {
        fs::remove_file(self.mounted.path().join("filler")).unwrap();
    }

    /// Blocks all writes until the result is dropped.
    pub(super) fn freeze(&self) -> Frozen {
        // A frozen thread cannot be killed, so a separate process thaws the volume in any case.
        let mut thaw = privileged("sh");
        thaw.args(["-c", "timeout --foreground 120 cat; fsfreeze --unfreeze \"$0\""]);
        let thaw = thaw.arg(self.mounted.path()).stdin(Stdio::piped()).spawn().unwrap();
        let frozen = Frozen { thaw };
        assert!(works(privileged("fsfreeze").arg("--freeze").arg(self.mounted.path())));
        frozen
    }
}

pub(super) struct Frozen {
    thaw: Child,
}

impl Drop for Frozen {
    fn drop(&mut self) {
        // This closes the child's input first.
        self.thaw.wait().unwrap();
    }
}

/// A host and its replicas of the groups from 1 up.
pub(super) struct Site {
    pub(super) host: Host,
    pub(super) nodes: Vec<Node<Ids>>,
}

impl Site {
    /// A host that is the only voter of its groups.
    pub(super) async fn alone(dir: &Path, groups: u64) -> Self {
        let host = Host::builder().listen("127.0.0.1:0").data_dir(dir).start().await.unwrap();
        Self::start(host, groups, Builder::bootstrap).await
    }

    /// The hosts `a` in `first`, and `b` and `c` below `others`, once their groups have leaders.
    pub(super) async fn three(first: &Path, others: &Path, groups: u64) -> Vec<Self> {
        let addresses = [(); 3].map(|()| free_address());
        let dirs = [first.to_owned(), others.join("b"), others.join("c")];
        let configure = |builder: Builder<Ids>| builder.peers(&addresses).forward_commands(true);
        let mut sites = Vec::new();
        for (at, name) in ["a", "b", "c"].into_iter().enumerate() {
            let host = Host::builder().id(name).listen(&addresses[at]).data_dir(&dirs[at]);
            let host = host.start().await.unwrap();
            sites.push(Self::start(host, groups, configure).await);
        }
        for site in &sites {
            let is_ready = async || site.host.status().count(|group| !group.ready) == 0;
            eventually_async("leaders", is_ready).await;
        }
        sites
    }

    async fn start(
        host: Host,
        groups: u64,
        configure: impl Fn(Builder<Ids>) -> Builder<Ids>,
    ) -> Self {
        let mut starts = Vec::new();
        for group in 1..=groups {
            let builder = configure(host.group(group).state_machine(Ids::default()));
            starts.push(tokio::spawn(builder.start()));
        }
        let mut nodes = Vec::new();
        for start in starts {
            nodes.push(start.await.unwrap().unwrap());
        }
        Self { host, nodes }
    }
}

/// Writers that send commands to random groups.
pub(super) struct Load {
    progress: Arc<Progress>,
    writers: JoinSet<Vec<Attempt>>,
}

#[derive(Default)]
struct Progress {
    last_id: AtomicU64,
    acknowledged: AtomicU64,
    is_stopping: AtomicBool,
}

/// A command with a known result.
struct Attempt {
    /// The position of its group in the list of nodes.
    node: usize,
    id: u64,
    is_applied: bool,
}

impl Load {
    pub(super) fn start(nodes: &[Node<Ids>], writers: u64) -> Self {
        let mut load = Self { progress: Arc::default(), writers: JoinSet::new() };
        for seed in 0..writers {
            load.writers.spawn(run_writer(nodes.to_vec(), Arc::clone(&load.progress), seed));
        }
        load
    }

    pub(super) fn acknowledged(&self) -> u64 {
        self.progress.acknowledged.load(Relaxed)
    }

    pub(super) async fn stop(self) -> History {
        self.progress.is_stopping.store(true, Relaxed);
        History(self.writers.join_all().await.into_iter().flatten().collect())
    }
}

async fn run_writer(nodes: Vec<Node<Ids>>, progress: Arc<Progress>, seed: u64) -> Vec<Attempt> {
    let mut rng = fastrand::Rng::with_seed(seed);
    let mut attempts = Vec::new();
    while !progress.is_stopping.load(Relaxed) {
        let node = rng.usize(..nodes.len());
        let id = progress.last_id.fetch_add(1, Relaxed) + 1;
        match nodes[node].command(command(id)).await {
            Ok(()) => {
                progress.acknowledged.fetch_add(1, Relaxed);
                attempts.push(Attempt { node, id, is_applied: true });
            }
            Err(error) => {
                if error.outcome() == Outcome::NotApplied {
                    attempts.push(Attempt { node, id, is_applied: false });
                }
                // A client's back-off.
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }
    }
    attempts
}

pub(super) struct History(Vec<Attempt>);

impl History {
    pub(super) fn refused(&self) -> usize {
        self.0.iter().filter(|attempt| !attempt.is_applied).count()
    }

    /// Every acknowledged command is in its group's state, and no refused one is.
    pub(super) async fn verify(&self, nodes: &[Node<Ids>]) {
        let mut states = Vec::new();
        for node in nodes {
            let read = async || node.read(Consistency::Linearizable, Ids::clone).await;
            states.push(eventually_async("a read", read).await);
        }
        for Attempt { node, id, is_applied } in &self.0 {
            assert_eq!(states[*node].0.contains(id), *is_applied, "{id} in group {}", node + 1);
        }
    }
}
