//! Accepts connections and runs their handshakes concurrently, each with a deadline.
//!
//! Invariants: a connection that sends nothing costs only a small task until its deadline, with no
//! buffer or TLS state; a failing connection does not delay other connections; accept errors do not
//! stop the listener.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use accept::AcceptLoop;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::time::{Instant, timeout_at};
use tokio_stream::wrappers::ReceiverStream;

use super::buffered_socket::BufferedSocket;
use super::connection::Connection;
use super::listen::{Listener, SocketStream};
use super::threads::ClientRuntimes;
use crate::limits::{CLIENT_HANDSHAKE_TIMEOUT, CLIENT_TCP_KEEPALIVE, FIRST_REQUEST_TIMEOUT};
use crate::tls::{self, RejectionReason, TlsSide};

/// The capacity of the queue of accepted connections that are waiting to be served. Accepting waits
/// while it is full.
const ACCEPTED_MAX: usize = 64;
/// The first byte of a TLS handshake record.
const TLS_HANDSHAKE: u8 = 0x16;

/// The kind of connection that a listener accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ListenerRole {
    Clients,
    Peers,
}

/// Accepts connections, performs their handshakes, and queues them to be served.
#[derive(Clone)]
struct Acceptor {
    role: ListenerRole,
    /// The function that sets the socket options for this kind of connection.
    prepare: fn(&TcpStream) -> io::Result<()>,
    accepted: mpsc::Sender<io::Result<Connection>>,
    /// The runtime on which large responses are written.
    writers: Handle,
}

/// A stream of accepted connections.
pub(crate) type IncomingConnections = ReceiverStream<io::Result<Connection>>;

/// Starts accepting client connections. Returns one stream per serving runtime, and distributes the
/// connections round-robin.
pub(crate) fn clients(
    listeners: Vec<Listener>,
    runtimes: &ClientRuntimes,
) -> Vec<IncomingConnections> {
    let acceptor = |_| {
        let (accepted, stream) = mpsc::channel(ACCEPTED_MAX);
        let prepare = prepare_client;
        let writers = runtimes.writing.clone();
        let acceptor = Acceptor { role: ListenerRole::Clients, prepare, accepted, writers };
        (acceptor, ReceiverStream::new(stream))
    };
    let serving = &runtimes.serving;
    let (acceptors, streams): (Vec<_>, Vec<_>) = serving.iter().map(acceptor).unzip();
    let acceptors: Arc<[_]> = serving.iter().cloned().zip(acceptors).collect();
    for listener in listeners {
        tokio::spawn(accept_round_robin(listener, Arc::clone(&acceptors)));
    }
    streams
}

/// Accepts connections and distributes them round-robin over the runtimes. Returns, closing the
/// port, when the receiver of the connections is closed.
async fn accept_round_robin(listener: Listener, acceptors: Arc<[(Handle, Acceptor)]>) {
    let mut connections = listener.connections.clone();
    for (runtime, acceptor) in acceptors.iter().cycle() {
        let Some((stream, slot)) = acceptor.next(&listener, &mut connections).await else { return };
        let Ok(stream) = stream.detach() else { continue };
        let (acceptor, tls, plain) = (acceptor.clone(), listener.tls.clone(), listener.plain);
        drop(runtime.spawn(async move {
            if let Ok(stream) = stream.attach() {
                acceptor.handshake_unless_closed(stream, tls.as_ref(), plain, slot).await;
            }
        }));
    }
}

/// Sets the socket options of a client connection. Compat: the TCP keepalive probes match etcd's.
/// They keep an idle connection open through routers, and close it within minutes if the client has
/// vanished.
fn prepare_client(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let probes =
        TcpKeepalive::new().with_time(CLIENT_TCP_KEEPALIVE).with_interval(CLIENT_TCP_KEEPALIVE);
    SockRef::from(stream).set_tcp_keepalive(&probes)
}

/// Starts accepting peer connections; `prepare` sets their socket options. Must be called on the
/// runtime that will serve them.
pub fn incoming_peers(
    listeners: Vec<Listener>,
    prepare: fn(&TcpStream) -> io::Result<()>,
) -> IncomingConnections {
    let (accepted, stream) = mpsc::channel(ACCEPTED_MAX);
    for listener in listeners {
        let (accepted, writers) = (accepted.clone(), Handle::current());
        let acceptor = Acceptor { role: ListenerRole::Peers, prepare, accepted, writers };
        tokio::spawn(acceptor.accept_loop(listener));
    }
    ReceiverStream::new(stream)
}

impl Acceptor {
    /// Accepts connections on the current runtime. Returns, closing the port, when the receiver of
    /// the connections is closed.
    async fn accept_loop(self, listener: Listener) {
        let mut connections = listener.connections.clone();
        while let Some((stream, slot)) = self.next(&listener, &mut connections).await {
            let (acceptor, tls) = (self.clone(), listener.tls.clone());
            let plain = listener.plain;
            tokio::spawn(async move {
                acceptor.handshake_unless_closed(stream, tls.as_ref(), plain, slot).await;
            });
        }
    }

    /// Accepts the next connection, or returns `None` once the receiver is closed.
    async fn next(
        &self,
        listener: &Listener,
        connections: &mut AcceptLoop,
    ) -> Option<(SocketStream, OwnedSemaphorePermit)> {
        tokio::select! {
            () = self.accepted.closed() => None,
            accepted = connections.next(|| listener.accept()) => Some(accepted),
        }
    }

    async fn handshake_unless_closed(
        &self,
        stream: SocketStream,
        tls: Option<&Arc<TlsSide>>,
        plain: bool,
        slot: OwnedSemaphorePermit,
    ) {
        tokio::select! {
            () = self.accepted.closed() => {}
            () = self.handshake(stream, tls, plain, slot) => {}
        }
    }

    async fn handshake(
        &self,
        stream: SocketStream,
        tls: Option<&Arc<TlsSide>>,
        plain: bool,
        slot: OwnedSemaphorePermit,
    ) {
        if let SocketStream::Tcp(tcp) = &stream
            && let Err(error) = (self.prepare)(tcp)
        {
            return tracing::debug!(%error, "failed to set up a connection");
        }
        let remote = stream.remote();
        let deadline = Instant::now() + CLIENT_HANDSHAKE_TIMEOUT;
        let first = timeout_at(deadline, stream.first_byte()).await;
        let socket = BufferedSocket::new(stream, self.writers.clone());
        let connection = match (first, tls) {
            (Err(_), Some(_)) => return self.log_rejection(remote, timed_out()),
            (Err(_) | Ok(Ok(None) | Err(_)), _) => {
                return tracing::debug!(?remote, "a connection sent no data");
            }
            (Ok(Ok(Some(byte))), Some(side)) if !plain || byte == TLS_HANDSHAKE => {
                let handshake = tls::accept(socket, side, remote);
                let (stream, certificate) = match timeout_at(deadline, handshake).await {
                    Ok(Ok(accepted)) => accepted,
                    Ok(Err((rejected, stream))) => {
                        self.log_rejection(remote, rejected);
                        if let Some(stream) = stream {
                            tls::close_after_alert(stream).await;
                        }
                        return;
                    }
                    Err(_) => return self.log_rejection(remote, timed_out()),
                };
                let by = Instant::now() + FIRST_REQUEST_TIMEOUT;
                Connection::secure(stream, side, certificate, by, slot)
            }
            _ => {
                let by = Instant::now() + FIRST_REQUEST_TIMEOUT;
                Connection::plaintext(socket, by, slot)
            }
        };
        // If the server has stopped, the send fails and the connection is closed.
        drop(self.accepted.send(Ok(connection)).await);
    }

    /// Logs a rejected connection. Compat: the message and fields are etcd's. As in etcd, a client
    /// that disconnects is logged at debug level.
    fn log_rejection(&self, remote: Option<SocketAddr>, rejected: RejectionReason) {
        let remote = remote.map(|remote| remote.to_string()).unwrap_or_default();
        let RejectionReason { server_name, certificate, message: reason } = rejected;
        let names =
            certificate.as_ref().map_or(&[][..], |presented| presented.dns_names.as_slice());
        let addresses =
            certificate.as_ref().map_or(&[][..], |presented| presented.ip_addresses.as_slice());
        macro_rules! log {
            ($level:ident, $message:literal) => {
                tracing::$level!(
                    "remote-addr" = remote,
                    "server-name" = server_name,
                    "ip-addresses" = ?addresses,
                    "dns-names" = ?names,
                    error = reason,
                    $message
                )
            };
        }
        match (self.role, reason.as_str()) {
            (ListenerRole::Clients, "EOF") => log!(debug, "rejected connection on client endpoint"),
            (ListenerRole::Clients, _) => log!(warn, "rejected connection on client endpoint"),
            (ListenerRole::Peers, "EOF") => log!(debug, "rejected connection on peer endpoint"),
            (ListenerRole::Peers, _) => log!(warn, "rejected connection on peer endpoint"),
        }
    }
}

fn timed_out() -> RejectionReason {
    RejectionReason { message: "i/o timeout".to_owned(), ..RejectionReason::default() }
}
