//! Proxies that count the messages between Skiff hosts.
//!
//! They rely only on the framing in `docs/wire-format.md`, so they work with every release.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use bytes::Buf;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, BufReader, BufWriter},
    net::{
        TcpListener, TcpStream,
        tcp::{ReadHalf, WriteHalf},
    },
    task::JoinSet,
};

const PREAMBLE_BYTES: usize = 36;
const WELCOME_BYTES: usize = 20;
const HEADER_BYTES: usize = 12;
const BUFFER_BYTES: usize = 256 << 10;

/// Stops accepting on drop. Connections end when either side closes.
#[derive(Default)]
pub(super) struct Counter {
    messages: Arc<AtomicU64>,
    proxies: JoinSet<()>,
}

impl Counter {
    /// The messages so far, through all proxies and in both directions.
    pub(super) fn messages(&self) -> u64 {
        self.messages.load(Relaxed)
    }

    /// Starts a proxy for `target`, and returns its address.
    pub(super) async fn proxy(&mut self, target: String) -> io::Result<String> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?;
        let messages = Arc::clone(&self.messages);
        self.proxies.spawn(async move {
            while let Ok((inbound, _)) = listener.accept().await {
                tokio::spawn(relay(inbound, target.clone(), Arc::clone(&messages)));
            }
        });
        Ok(address.to_string())
    }
}

async fn relay(mut inbound: TcpStream, target: String, messages: Arc<AtomicU64>) -> io::Result<()> {
    let mut outbound = TcpStream::connect(target).await?;
    inbound.set_nodelay(true)?;
    outbound.set_nodelay(true)?;
    let (from_dialler, to_dialler) = inbound.split();
    let (from_target, to_target) = outbound.split();
    tokio::select! {
        ended = forward(from_dialler, to_target, PREAMBLE_BYTES, &messages) => ended,
        ended = forward(from_target, to_dialler, WELCOME_BYTES, &messages) => ended,
    }
}

async fn forward(
    from: ReadHalf<'_>,
    to: WriteHalf<'_>,
    handshake_bytes: usize,
    messages: &AtomicU64,
) -> io::Result<()> {
    let mut from = BufReader::with_capacity(BUFFER_BYTES, from);
    let mut to = BufWriter::with_capacity(BUFFER_BYTES, to);
    let mut bytes = vec![0; handshake_bytes];
    from.read_exact(&mut bytes).await?;
    loop {
        to.write_all(&bytes).await?;
        // Frames that arrived together leave together, so that the receiver can still batch them.
        if from.buffer().is_empty() {
            to.flush().await?;
        }
        bytes.resize(HEADER_BYTES, 0);
        from.read_exact(&mut bytes).await?;
        let length = bytes.as_slice().get_u32_le() as usize;
        // An empty frame is the socket's keepalive.
        if length > 0 {
            bytes.resize(HEADER_BYTES + length, 0);
            from.read_exact(&mut bytes[HEADER_BYTES..]).await?;
            messages.fetch_add(1, Relaxed);
        }
    }
}
