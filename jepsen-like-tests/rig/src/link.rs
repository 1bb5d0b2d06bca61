//! A TCP proxy in front of one local port. It adds delay, limits the bandwidth, and breaks
//! connections on request or by their content.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};

use crate::pause::{pause, pause_here};

/// The maximum number of chunks in flight on a link, 4 MiB in total.
const PIECES_MAX: usize = 256;
const PIECE_BYTES: usize = 16 << 10;

/// The delay, jitter and bandwidth of a link, in both directions.
#[derive(Clone, Copy)]
pub struct LinkSpeed {
    /// The one-way delay of the link.
    pub delay: Duration,
    /// The maximum extra delay of a chunk.
    pub jitter: Duration,
    /// The bandwidth.
    pub bytes_per_s: u64,
}

impl LinkSpeed {
    /// The speed of a link that delays nothing.
    pub const LOCAL: Self =
        Self { delay: Duration::ZERO, jitter: Duration::ZERO, bytes_per_s: 1 << 30 };
}

/// The direction in which a chunk travels.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    /// From the client to the server.
    Request,
    /// From the server to the client.
    Response,
}

/// The decision of a link's filter about one chunk.
#[derive(Debug, Clone, Copy)]
pub enum LinkAction {
    /// Delivers the chunk.
    Forward,
    /// Delivers the chunk, and closes the connection before a response can return.
    ForwardAndClose,
    /// Drops the chunk, and closes the connection.
    Close,
    /// Keeps the connection open, but delivers nothing more in this direction.
    Freeze,
    /// Drops the chunk, returns these bytes to its sender, and closes the connection.
    Reply(&'static [u8]),
}

type LinkFilter = dyn Fn(Direction, &[u8]) -> LinkAction + Send + Sync;
/// The time at which a chunk arrives, and its bytes. An empty chunk ends the connection.
type Piece = (Instant, Vec<u8>);

/// A proxied link to one server. It lasts as long as the test's runtime.
pub struct Link {
    /// The port that clients dial.
    pub port: u16,
    speed: watch::Sender<LinkSpeed>,
    cuts: watch::Sender<u64>,
    delivered: AtomicU64,
    filter: Box<LinkFilter>,
}

impl Link {
    /// Listens on a free port, and forwards its connections to the local port `to`.
    pub async fn open(to: u16) -> Arc<Self> {
        Self::with_filter(to, |_, _| LinkAction::Forward).await
    }

    /// Opens a link on which `filter` sees each chunk. The end of a stream is an empty chunk.
    pub async fn with_filter(
        to: u16,
        filter: impl Fn(Direction, &[u8]) -> LinkAction + Send + Sync + 'static,
    ) -> Arc<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let link = Arc::new(Self {
            port: listener.local_addr().expect("bound").port(),
            speed: watch::Sender::new(LinkSpeed::LOCAL),
            cuts: watch::Sender::new(0),
            delivered: AtomicU64::new(0),
            filter: Box::new(filter),
        });
        tokio::spawn(Arc::clone(&link).accept(listener, to));
        link
    }

    /// Sets the speed of the link for all further data.
    pub fn set_speed(&self, speed: LinkSpeed) {
        self.speed.send_replace(speed);
    }

    /// Drops all open connections. New connections are still accepted.
    pub fn cut(&self) {
        self.cuts.send_modify(|cuts| *cuts += 1);
    }

    /// Returns the number of bytes that were delivered to the server.
    pub fn delivered_bytes(&self) -> u64 {
        self.delivered.load(Ordering::Relaxed)
    }

    async fn accept(self: Arc<Self>, listener: TcpListener, to: u16) {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(Arc::clone(&self).relay(client, to));
        }
    }

    async fn relay(self: Arc<Self>, mut client: TcpStream, to: u16) -> io::Result<()> {
        let mut cuts = self.cuts.subscribe();
        let mut server = TcpStream::connect(("127.0.0.1", to)).await?;
        client.set_nodelay(true).and(server.set_nodelay(true))?;
        let (from_client, to_client) = client.split();
        let (from_server, to_server) = server.split();
        let (requests, queued_requests) = mpsc::channel(PIECES_MAX);
        let (responses, queued_responses) = mpsc::channel(PIECES_MAX);
        tokio::select! {
            () = self.receive(Direction::Request, from_client, [&requests, &responses]) => Ok(()),
            () = self.receive(Direction::Response, from_server, [&responses, &requests]) => Ok(()),
            result = self.deliver(Direction::Request, queued_requests, to_server) => result,
            result = self.deliver(Direction::Response, queued_responses, to_client) => result,
            _ = cuts.changed() => Ok(()),
        }
    }

    /// Queues the chunks of one direction. It never returns, because the queue must drain first.
    async fn receive(
        &self,
        direction: Direction,
        mut from: ReadHalf<'_>,
        [onward, back]: [&mpsc::Sender<Piece>; 2],
    ) {
        let mut buffer = vec![0; PIECE_BYTES];
        for tenths in (0..11_u32).map(|count| count * 7 % 11).cycle() {
            let length = from.read(&mut buffer).await.unwrap_or(0);
            let chunk = &buffer[..length];
            let (queue, bytes, is_last) = match (self.filter)(direction, chunk) {
                LinkAction::Forward => (onward, chunk, chunk.is_empty()),
                LinkAction::ForwardAndClose => (onward, chunk, true),
                LinkAction::Close => (onward, &chunk[..0], true),
                LinkAction::Reply(bytes) => (back, bytes, true),
                LinkAction::Freeze => break,
            };
            let LinkSpeed { delay, jitter, .. } = *self.speed.borrow();
            let arrival = Instant::now() + delay + jitter * tenths / 10;
            drop(queue.send((arrival, bytes.to_vec())).await);
            if is_last {
                drop(queue.send((arrival, Vec::new())).await);
                break;
            }
        }
        std::future::pending().await
    }

    async fn deliver(
        &self,
        direction: Direction,
        mut queue: mpsc::Receiver<Piece>,
        mut to: WriteHalf<'_>,
    ) -> io::Result<()> {
        while let Some((arrival, bytes)) = queue.recv().await.filter(|it| !it.1.is_empty()) {
            let length = bytes.len() as u64;
            let transfer = Duration::from_millis(1000 * length / self.speed.borrow().bytes_per_s);
            let wait = arrival.saturating_duration_since(Instant::now()) + transfer;
            if wait >= Duration::from_millis(1) {
                pause(wait).await;
            } else if !wait.is_zero() {
                // Tokio's timers round up to whole milliseconds, which would multiply this delay.
                tokio::task::spawn_blocking(move || pause_here(wait)).await?;
            }
            to.write_all(&bytes).await?;
            if direction == Direction::Request {
                self.delivered.fetch_add(length, Ordering::Relaxed);
            }
        }
        Ok(())
    }
}
