//! A simulated link between members: a TCP proxy that adds delay, limits bandwidth, and drops
//! connections on request.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

/// The maximum number of chunks in flight on a link, 4 MiB in total.
const PIECES_MAX: usize = 256;
const PIECE_BYTES: usize = 16 << 10;

/// The delay, jitter and bandwidth of a link, in both directions.
#[derive(Clone, Copy)]
pub(crate) struct LinkSpeed {
    /// The one-way delay of the link.
    pub(crate) delay: Duration,
    /// The maximum extra delay of a chunk.
    pub(crate) jitter: Duration,
    pub(crate) bytes_per_s: u64,
}

impl LinkSpeed {
    pub(crate) const LOCAL: Self =
        Self { delay: Duration::ZERO, jitter: Duration::ZERO, bytes_per_s: 1 << 30 };
}

/// A proxied link to one member. New connections are refused once it is dropped.
pub(crate) struct MemberProxy {
    pub(crate) port: u16,
    speed: watch::Sender<LinkSpeed>,
    cuts: watch::Sender<u64>,
    delivered: Arc<AtomicU64>,
    accepts: tokio::task::JoinHandle<()>,
}

impl MemberProxy {
    /// Listens on a free port and forwards its connections to the local port `to`.
    pub(crate) async fn open(to: u16, speed: LinkSpeed) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let port = listener.local_addr().expect("bound").port();
        let (speed, cuts) = (watch::Sender::new(speed), watch::Sender::new(0));
        let delivered = Arc::new(AtomicU64::new(0));
        let (all_speed, all_cuts, all_delivered) = (speed.clone(), cuts.clone(), delivered.clone());
        let accepts = tokio::spawn(async move {
            while let Ok((near, _)) = listener.accept().await {
                let (speed, mut cuts) = (all_speed.subscribe(), all_cuts.subscribe());
                let delivered = Arc::clone(&all_delivered);
                tokio::spawn(async move {
                    let to = SocketAddr::from(([127, 0, 0, 1], to));
                    let Ok(far) = TcpStream::connect(to).await else { return };
                    let (near_in, near_out) = near.into_split();
                    let (far_in, far_out) = far.into_split();
                    let back = AtomicU64::new(0);
                    tokio::select! {
                        () = relay(near_in, far_out, speed.clone(), &delivered) => {}
                        () = relay(far_in, near_out, speed, &back) => {}
                        _ = cuts.changed() => {}
                    }
                });
            }
        });
        Self { port, speed, cuts, delivered, accepts }
    }

    /// Sets the speed of the link for all further data.
    pub(crate) fn set_speed(&self, speed: LinkSpeed) {
        self.speed.send_replace(speed);
    }

    /// Drops all open connections. New connections are still accepted.
    pub(crate) fn cut(&self) {
        self.cuts.send_modify(|cuts| *cuts += 1);
    }

    /// Returns the number of bytes that were delivered to the member.
    pub(crate) fn delivered_bytes(&self) -> u64 {
        self.delivered.load(Ordering::Relaxed)
    }
}

impl Drop for MemberProxy {
    fn drop(&mut self) {
        self.accepts.abort();
    }
}

async fn relay(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    speed: watch::Receiver<LinkSpeed>,
    delivered: &AtomicU64,
) {
    let (sender, mut pieces) = mpsc::channel::<(Instant, Vec<u8>)>(PIECES_MAX);
    let take = async {
        let mut piece = vec![0; PIECE_BYTES];
        let mut count = 0_u32;
        while let Ok(bytes @ 1..) = from.read(&mut piece).await {
            count = count.wrapping_add(1);
            let LinkSpeed { delay, jitter, .. } = *speed.borrow();
            let arrives = Instant::now() + delay + jitter * (count.wrapping_mul(7) % 11) / 10;
            if sender.send((arrives, piece[..bytes].to_vec())).await.is_err() {
                return;
            }
        }
        drop(sender);
    };
    let give = async {
        while let Some((arrives, piece)) = pieces.recv().await {
            tokio::time::sleep_until(arrives).await;
            let bytes = piece.len() as u64;
            let takes_us = 1_000_000 * bytes / speed.borrow().bytes_per_s;
            if takes_us > 0 {
                tokio::time::sleep(Duration::from_micros(takes_us)).await;
            }
            if to.write_all(&piece).await.is_err() {
                return;
            }
            delivered.fetch_add(bytes, Ordering::Relaxed);
        }
    };
    tokio::join!(take, give);
}
