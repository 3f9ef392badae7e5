//! Snapshots over real sockets. They use their own lane, go to several members at once, and resume
//! after a broken connection.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use skiff::{Consistency, Event, Events, Node};
use skiff_test_support::free_address;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
};

use crate::common::{TextBlocks, all_ready, leader, soon, start_with_events, until};

type Blocks = TextBlocks<{ 64 << 10 }>;

/// The number of the snapshot lane.
const SNAPSHOTS: u8 = 2;

/// The traffic on the snapshot lane, summed over all proxies.
#[derive(Default)]
struct Counted {
    bytes: AtomicU64,
    /// The byte count at which a connection is to be cut.
    cut_at: Mutex<Option<u64>>,
    cuts: AtomicU64,
}

impl Counted {
    /// Counts `bytes`, and returns whether the connection must be cut now.
    fn is_cut(&self, bytes: u64) -> bool {
        let all = self.bytes.fetch_add(bytes, Ordering::SeqCst) + bytes;
        let cut = self.cut_at.lock().unwrap().take_if(|at| all >= *at).is_some();
        self.cuts.fetch_add(u64::from(cut), Ordering::SeqCst);
        cut
    }
}

/// Forwards each incoming connection to the node at `to`.
async fn proxy(listener: TcpListener, to: String, counted: Arc<Counted>) {
    loop {
        let (from, _) = listener.accept().await.unwrap();
        tokio::spawn(pass(from, to.clone(), Arc::clone(&counted)));
    }
}

async fn pass(mut from: TcpStream, to: String, counted: Arc<Counted>) -> std::io::Result<()> {
    let mut preamble = [0; 36];
    from.read_exact(&mut preamble).await?;
    let mut there = TcpStream::connect(&to).await?;
    there.write_all(&preamble).await?;
    let is_counted = preamble[12] == SNAPSHOTS;
    let (mut from_in, mut from_out) = from.split();
    let (mut to_in, mut to_out) = there.split();
    let flow = async |read: &mut (dyn tokio::io::AsyncRead + Unpin + Send),
                      write: &mut (dyn tokio::io::AsyncWrite + Unpin + Send)| {
        let mut bytes = vec![0; 32 << 10];
        while let Ok(count @ 1..) = read.read(&mut bytes).await {
            if is_counted && counted.is_cut(count as u64) {
                break;
            }
            if write.write_all(&bytes[..count]).await.is_err() {
                break;
            }
        }
    };
    tokio::select! {
        () = flow(&mut from_in, &mut to_out) => {}
        () = flow(&mut to_in, &mut from_out) => {}
    }
    Ok(())
}

struct Addresses {
    listen: Vec<String>,
    public: Vec<String>,
}

async fn addresses(count: usize, counted: &Arc<Counted>) -> Addresses {
    let mut listen = Vec::new();
    let mut public = Vec::new();
    for _ in 0..count {
        let before = TcpListener::bind("127.0.0.1:0").await.unwrap();
        listen.push(free_address());
        public.push(before.local_addr().unwrap().to_string());
        tokio::spawn(proxy(before, listen.last().unwrap().clone(), Arc::clone(counted)));
    }
    Addresses { listen, public }
}

async fn start(
    directory: &std::path::Path,
    all: &Addresses,
    place: usize,
) -> (Node<Blocks>, Events) {
    let name = format!("n{place}");
    let builder = Node::builder()
        .state_machine(Blocks::default())
        .id(&name)
        .listen(&all.listen[place])
        .advertise(&all.public[place])
        .data_dir(directory.join(&name))
        .peers(all.public.iter().cloned())
        .forward_commands(true)
        .snapshot_after(Some(100), None)
        .log_keep(10, usize::MAX)
        .snapshot_rate(8 << 20)
        // Long timeouts, so that a busy host causes no election.
        .heartbeat_interval(Duration::from_millis(100))
        .min_election_timeout(Duration::from_millis(800))
        .max_election_timeout(Duration::from_millis(1600));
    start_with_events(builder).await
}

async fn fill(node: &Node<Blocks>, numbers: std::ops::Range<u64>) {
    for number in numbers {
        soon("a response", node.command(number)).await.unwrap();
    }
}

async fn installed(events: &mut Events) {
    while let Some(next) = soon("an event", events.next()).await {
        if matches!(next, Event::SnapshotInstalled { .. }) {
            return;
        }
    }
    panic!("it has stopped");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_snapshot_transfers_resume_after_disconnect() {
    let counted = Arc::new(Counted::default());
    let directory = tempfile::tempdir().unwrap();
    let all = addresses(5, &counted).await;
    let mut nodes = Vec::new();
    for place in 0..5 {
        nodes.push(start(directory.path(), &all, place).await.0);
    }
    all_ready(&nodes).await;
    // The leader must not be one of the two nodes that stop.
    for node in nodes.split_off(3) {
        node.stop().await.unwrap();
    }
    let leader = leader(&nodes).await;
    fill(&leader, 0..205).await;
    until(&leader, |status| status.first > 150).await;
    let size = leader.snapshot().await.unwrap().size;
    assert!(size > 12 << 20, "{size}");
    assert!(counted.bytes.load(Ordering::SeqCst) < size / 100, "nothing was sent yet");
    let term = leader.status().await.term;

    // By then, each of the two followers has half of the snapshot.
    *counted.cut_at.lock().unwrap() = Some(size);
    let (d, mut events_d) = start(directory.path(), &all, 3).await;
    let (e, mut events_e) = start(directory.path(), &all, 4).await;
    let mut goes_on = 1000;
    let mut meanwhile = 0;
    let arrive = async {
        tokio::join!(installed(&mut events_d), installed(&mut events_e));
    };
    tokio::pin!(arrive);
    // Commands succeed during the transfer, and no election starts.
    loop {
        tokio::select! {
            biased;
            () = &mut arrive => break,
            () = fill(&leader, goes_on..goes_on + 1) => goes_on += 1,
        }
        let sent = counted.bytes.load(Ordering::SeqCst);
        meanwhile += u64::from((size / 10..size * 3 / 2).contains(&sent));
        // A low command rate ensures that the log keeps the entries after the snapshot.
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert!(meanwhile > 1, "{meanwhile} commands were answered while it travelled");
    assert_eq!(leader.status().await.term, term, "heartbeats came by");
    assert_eq!(counted.cuts.load(Ordering::SeqCst), 1, "it was cut");
    let sent = counted.bytes.load(Ordering::SeqCst);
    let again = sent.saturating_sub(2 * size);
    println!("{again} bytes of {size} were sent again");
    // Only the bytes in flight are resent, at most 4 MiB for a snapshot of any size. A restarted
    // transfer would resend half of the snapshot.
    assert!(again < size / 10 * 4, "{again} bytes of {size} were sent again");
    for node in [&d, &e] {
        let read = soon("a read", node.read(Consistency::Linearizable, |m| m.blocks.len()));
        assert!(read.await.unwrap() >= 205);
    }
}
