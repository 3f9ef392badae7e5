//! The network between the nodes. Peers reach each node through a proxy, which holds back the bytes
//! on a cut link. As on a network that drops packets, the bytes arrive late or never.

use std::{
    collections::BTreeSet,
    fs,
    sync::{Arc, Mutex},
    time::Instant,
};

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{
        TcpListener, TcpStream,
        tcp::{OwnedReadHalf, OwnedWriteHalf},
    },
    runtime::Handle,
    sync::{OnceCell, watch},
    task::spawn_blocking,
};

/// The cut links, as pairs of the sender's and the receiver's index.
pub(crate) type Cuts = BTreeSet<(usize, usize)>;

pub(crate) struct Network {
    cuts: watch::Sender<Cuts>,
    /// The process ID of each node, which identifies the origin of a connection.
    pids: Arc<Mutex<Vec<Option<u32>>>>,
    runtime: Handle,
}

impl Network {
    pub(crate) fn new(runtime: &Handle) -> Self {
        let cuts = watch::Sender::new(Cuts::new());
        Self { cuts, pids: Arc::default(), runtime: runtime.clone() }
    }

    pub(crate) fn set_pid(&self, node: usize, pid: Option<u32>) {
        let mut pids = self.pids.lock().unwrap();
        if pids.len() <= node {
            pids.resize(node + 1, None);
        }
        pids[node] = pid;
    }

    pub(crate) fn cut(&self, cuts: impl IntoIterator<Item = (usize, usize)>) {
        self.cuts.send_replace(cuts.into_iter().collect());
    }

    pub(crate) fn heal(&self) {
        self.cut([]);
    }

    /// Starts a proxy at `public` for the node that listens at `at`.
    pub(crate) fn stand_before(&self, node: usize, at: &str, public: &str) {
        let at = at.to_owned();
        let cuts = self.cuts.subscribe();
        let pids = Arc::clone(&self.pids);
        let listener = self.runtime.block_on(TcpListener::bind(public)).unwrap();
        self.runtime.spawn(async move {
            loop {
                let (from, address) = listener.accept().await.unwrap();
                let ports = (address.port(), listener.local_addr().unwrap().port());
                let accepted = Instant::now();
                let pids = Arc::clone(&pids);
                let dialler = Arc::new(Dialler { ports, accepted, pids, node: OnceCell::new() });
                // If the node is down, the proxy closes the connection, which resembles a refusal.
                let Ok(to) = TcpStream::connect(&at).await else { continue };
                // The nodes set `TCP_NODELAY` too. Without it, small messages would wait here for
                // about 40 ms.
                let _closed = (from.set_nodelay(true), to.set_nodelay(true));
                let (from_in, from_out) = from.into_split();
                let (to_in, to_out) = to.into_split();
                tokio::spawn(carry(
                    from_in,
                    to_out,
                    Arc::clone(&dialler),
                    move |who| (who, node),
                    cuts.clone(),
                ));
                tokio::spawn(carry(to_in, from_out, dialler, move |who| (node, who), cuts.clone()));
            }
        });
    }
}

/// Forwards bytes in one direction until either side closes.
async fn carry(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    dialler: Arc<Dialler>,
    way: impl Fn(usize) -> (usize, usize),
    mut cuts: watch::Receiver<Cuts>,
) {
    let mut bytes = vec![0; 64 << 10];
    loop {
        let count = from.read(&mut bytes).await.unwrap_or(0);
        // A cut link also holds back the end of the stream.
        let any_is_cut = !cuts.borrow().is_empty();
        if any_is_cut
            && let Some(way) = dialler.node().await.map(&way)
            && cuts.wait_for(|cuts| !cuts.contains(&way)).await.is_err()
        {
            return;
        }
        if count == 0 || to.write_all(&bytes[..count]).await.is_err() {
            return;
        }
    }
}

/// The origin of a connection. The lookup is slow, because it reads all sockets of the host, so it
/// runs only while a link is cut and does not block other connections.
struct Dialler {
    ports: (u16, u16),
    accepted: Instant,
    pids: Arc<Mutex<Vec<Option<u32>>>>,
    node: OnceCell<Option<usize>>,
}

impl Dialler {
    /// Returns `None` if the origin is not a node. Such connections are never cut.
    async fn node(&self) -> Option<usize> {
        let find = async || {
            let (from, to) = self.ports;
            let pids = self.pids.lock().unwrap().clone();
            let accepted = self.accepted;
            spawn_blocking(move || owner(&sockets_since(accepted), from, to, &pids)).await.ok()?
        };
        *self.node.get_or_init(find).await
    }
}

/// The kernel's table of sockets, read at `time` or later. Connections share each slow read.
fn sockets_since(time: Instant) -> Arc<str> {
    static LATEST: Mutex<Option<(Instant, Arc<str>)>> = Mutex::new(None);
    let mut latest = LATEST.lock().unwrap();
    latest.take_if(|(read, _)| *read <= time);
    let read = || (Instant::now(), fs::read_to_string("/proc/net/tcp").unwrap().into());
    Arc::clone(&latest.get_or_insert_with(read).1)
}

/// The node whose process owns the local connection from port `from` to port `to`.
fn owner(table: &str, from: u16, to: u16, pids: &[Option<u32>]) -> Option<usize> {
    let port = |address: &str| {
        let port = address.split(':').nth(1)?;
        u16::from_str_radix(port, 16).ok()
    };
    let inode = table.lines().skip(1).find_map(|line| {
        let mut fields = line.split_whitespace().skip(1);
        let ends = (port(fields.next()?)?, port(fields.next()?)?);
        (ends == (from, to)).then(|| fields.nth(6)).flatten()
    })?;
    let socket = format!("socket:[{inode}]");
    pids.iter().position(|pid| {
        let files = pid.and_then(|pid| fs::read_dir(format!("/proc/{pid}/fd")).ok());
        let links =
            files.into_iter().flatten().filter_map(|file| fs::read_link(file.ok()?.path()).ok());
        links.into_iter().any(|link| link.to_string_lossy() == socket)
    })
}
