//! Simulates a slow link to a member with a TCP proxy that limits the inbound bandwidth and leaves
//! the return direction unlimited. Excess data is buffered, as in a router.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};

/// A bandwidth-limiting TCP proxy in front of a member. Dropping it closes the proxied connections.
pub(crate) struct PeerProxy {
    forwarded_bytes: Arc<AtomicU64>,
    /// Whether new connections are rejected. Each update closes the current connections.
    is_down: watch::Sender<bool>,
}

impl PeerProxy {
    /// Starts forwarding connections from `listener` to `to`, limited to `bytes_per_s`.
    pub(crate) fn open(listener: TcpListener, to: SocketAddr, bytes_per_s: u64) -> Self {
        let line = Self { forwarded_bytes: Arc::default(), is_down: watch::Sender::new(false) };
        let (forwarded_bytes, cuts) = (Arc::clone(&line.forwarded_bytes), line.is_down.subscribe());
        tokio::spawn(async move {
            while let Ok((near, _)) = listener.accept().await {
                let (forwarded_bytes, mut cuts) = (Arc::clone(&forwarded_bytes), cuts.clone());
                if *cuts.borrow_and_update() {
                    continue;
                }
                tokio::spawn(async move {
                    let Ok(far) = TcpStream::connect(to).await else { return };
                    let back = AtomicU64::new(0);
                    let (near_in, near_out) = near.into_split();
                    let (far_in, far_out) = far.into_split();
                    tokio::select! {
                        () = forward(near_in, far_out, bytes_per_s, &forwarded_bytes) => {}
                        () = forward(far_in, near_out, u64::MAX, &back) => {}
                        _ = cuts.changed() => {}
                    }
                });
            }
        });
        line
    }

    /// Closes all current connections, and rejects new ones.
    pub(crate) fn cut(&self) {
        self.is_down.send_replace(true);
    }

    /// Forwards new connections again.
    pub(crate) fn restore(&self) {
        self.is_down.send_replace(false);
    }

    /// Returns the number of bytes forwarded to the member.
    pub(crate) fn forwarded_bytes(&self) -> u64 {
        self.forwarded_bytes.load(Ordering::Relaxed)
    }
}

/// The number of chunks that the proxy buffers, 4 MiB in total.
const BUFFERED_PIECES: usize = 256;
const PIECE_BYTES: usize = 16 << 10;

async fn forward(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    bytes_per_s: u64,
    forwarded_bytes: &AtomicU64,
) {
    let (sender, mut pieces) = mpsc::channel::<Vec<u8>>(BUFFERED_PIECES);
    let take = async {
        let mut piece = vec![0; PIECE_BYTES];
        while let Ok(bytes @ 1..) = from.read(&mut piece).await {
            if sender.send(piece[..bytes].to_vec()).await.is_err() {
                return;
            }
        }
        drop(sender);
    };
    let give = async {
        while let Some(piece) = pieces.recv().await {
            let bytes = piece.len() as u64;
            tokio::time::sleep(Duration::from_micros(1_000_000 * bytes / bytes_per_s)).await;
            if to.write_all(&piece).await.is_err() {
                return;
            }
            forwarded_bytes.fetch_add(bytes, Ordering::Relaxed);
        }
    };
    tokio::join!(take, give);
}
