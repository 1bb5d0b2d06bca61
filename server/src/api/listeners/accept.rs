//! Accepts connections, with concurrent handshakes and a deadline for each.
//!
//! Invariants: a silent connection costs a small task until its deadline, no buffer and no TLS
//! state; a failing connection delays no other; accept errors do not stop the listener.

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
use crate::limits::{CLIENT_PROBES, FIRST_REQUEST_WITHIN, HANDSHAKE_WITHIN};
use crate::tls::{self, RejectionReason, TlsSide};

/// Accepted connections that wait to be served; when full, accepting waits.
const ACCEPTED_MAX: usize = 64;
/// The first byte of a TLS record with a handshake.
const TLS_HANDSHAKE: u8 = 0x16;

/// The kind of connection that a listener accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ListenerRole {
    Clients,
    Peers,
}

/// How connections are accepted.
#[derive(Clone)]
struct Acceptor {
    whom: ListenerRole,
    /// Sets what this kind of connection wants of its socket.
    prepare: fn(&TcpStream) -> io::Result<()>,
    accepted: mpsc::Sender<io::Result<Connection>>,
    /// Where long answers are written.
    writers: Handle,
}

/// A stream of accepted connections.
pub(crate) type IncomingConnections = ReceiverStream<io::Result<Connection>>;

/// Accepted client connections: one stream per serving runtime, filled in turns.
pub(crate) fn clients(
    listeners: Vec<Listener>,
    runtimes: &ClientRuntimes,
) -> Vec<IncomingConnections> {
    let entrance = |_| {
        let (accepted, stream) = mpsc::channel(ACCEPTED_MAX);
        let prepare = prepare_client;
        let writers = runtimes.writing.clone();
        let entrance = Acceptor { whom: ListenerRole::Clients, prepare, accepted, writers };
        (entrance, ReceiverStream::new(stream))
    };
    let serving = &runtimes.serving;
    let (entrances, streams): (Vec<_>, Vec<_>) = serving.iter().map(entrance).unzip();
    let entrances: Arc<[_]> = serving.iter().cloned().zip(entrances).collect();
    for listener in listeners {
        tokio::spawn(open_in_turns(listener, Arc::clone(&entrances)));
    }
    streams
}

/// Returns when the receiver of the connections is closed; that closes the port.
async fn open_in_turns(listener: Listener, entrances: Arc<[(Handle, Acceptor)]>) {
    let mut connections = AcceptLoop::new(listener.connections_max);
    for (runtime, entrance) in entrances.iter().cycle() {
        let Some((stream, slot)) = entrance.next(&listener, &mut connections).await else { return };
        let Ok(stream) = stream.leave() else { continue };
        let (entrance, tls, plain) = (entrance.clone(), listener.tls.clone(), listener.plain);
        drop(runtime.spawn(async move {
            if let Ok(stream) = stream.arrive() {
                entrance.let_in_while_served(stream, tls.as_ref(), plain, slot).await;
            }
        }));
    }
}

/// Compat: etcd's probes. A connection that a router on the way forgets when it is idle stays open,
/// and one whose client vanished ends after some minutes.
fn prepare_client(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let probes = TcpKeepalive::new().with_time(CLIENT_PROBES).with_interval(CLIENT_PROBES);
    SockRef::from(stream).set_tcp_keepalive(&probes)
}

/// Accepted peer connections; `prepare` sets their socket options. Must be called on the runtime
/// that will serve them.
pub fn incoming_peers(
    listeners: Vec<Listener>,
    prepare: fn(&TcpStream) -> io::Result<()>,
) -> IncomingConnections {
    let (accepted, stream) = mpsc::channel(ACCEPTED_MAX);
    for listener in listeners {
        let (accepted, writers) = (accepted.clone(), Handle::current());
        let entrance = Acceptor { whom: ListenerRole::Peers, prepare, accepted, writers };
        tokio::spawn(entrance.open(listener));
    }
    ReceiverStream::new(stream)
}

impl Acceptor {
    /// Returns when the receiver of the connections is closed; that closes the port.
    async fn open(self, listener: Listener) {
        let mut connections = AcceptLoop::new(listener.connections_max);
        while let Some((stream, slot)) = self.next(&listener, &mut connections).await {
            let (entrance, tls) = (self.clone(), listener.tls.clone());
            let plain = listener.plain;
            tokio::spawn(async move {
                entrance.let_in_while_served(stream, tls.as_ref(), plain, slot).await;
            });
        }
    }

    /// The next connection; `None` once the receivers are gone.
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

    async fn let_in_while_served(
        &self,
        stream: SocketStream,
        tls: Option<&Arc<TlsSide>>,
        plain: bool,
        slot: OwnedSemaphorePermit,
    ) {
        tokio::select! {
            () = self.accepted.closed() => {}
            () = self.let_in(stream, tls, plain, slot) => {}
        }
    }

    async fn let_in(
        &self,
        stream: SocketStream,
        tls: Option<&Arc<TlsSide>>,
        plain: bool,
        slot: OwnedSemaphorePermit,
    ) {
        if let SocketStream::Tcp(tcp) = &stream
            && let Err(error) = (self.prepare)(tcp)
        {
            return tracing::debug!(%error, "a connection broke at once");
        }
        let remote = stream.remote();
        let deadline = Instant::now() + HANDSHAKE_WITHIN;
        let first = timeout_at(deadline, stream.first_byte()).await;
        let line = BufferedSocket::new(stream, self.writers.clone());
        let connection = match (first, tls) {
            (Err(_), Some(_)) => return self.reject(remote, timed_out()),
            (Err(_) | Ok(Ok(None) | Err(_)), _) => {
                return tracing::debug!(?remote, "a connection sent no data");
            }
            (Ok(Ok(Some(byte))), Some(side)) if !plain || byte == TLS_HANDSHAKE => {
                let handshake = tls::accept(line, side, remote);
                let (stream, certificate) = match timeout_at(deadline, handshake).await {
                    Ok(Ok(accepted)) => accepted,
                    Ok(Err((rejected, stream))) => {
                        self.reject(remote, rejected);
                        if let Some(stream) = stream {
                            tls::hang_up(stream).await;
                        }
                        return;
                    }
                    Err(_) => return self.reject(remote, timed_out()),
                };
                let by = Instant::now() + FIRST_REQUEST_WITHIN;
                Connection::secure(stream, certificate, by, slot)
            }
            _ => {
                let by = Instant::now() + FIRST_REQUEST_WITHIN;
                Connection::clear(line, by, slot)
            }
        };
        // If the server has stopped, the send fails and the connection is closed.
        drop(self.accepted.send(Ok(connection)).await);
    }

    /// Compat: etcd's line and fields. As there, a client that hangs up is logged at debug level.
    fn reject(&self, remote: Option<SocketAddr>, rejected: RejectionReason) {
        let remote = remote.map(|remote| remote.to_string()).unwrap_or_default();
        let RejectionReason { server_name, certificate, why } = rejected;
        let names = certificate.as_ref().map_or(&[][..], |shown| shown.dns_names.as_slice());
        let addresses = certificate.as_ref().map_or(&[][..], |shown| shown.ip_addresses.as_slice());
        macro_rules! say {
            ($level:ident, $message:literal) => {
                tracing::$level!(
                    "remote-addr" = remote,
                    "server-name" = server_name,
                    "ip-addresses" = ?addresses,
                    "dns-names" = ?names,
                    error = why,
                    $message
                )
            };
        }
        match (self.whom, why.as_str()) {
            (ListenerRole::Clients, "EOF") => say!(debug, "rejected connection on client endpoint"),
            (ListenerRole::Clients, _) => say!(warn, "rejected connection on client endpoint"),
            (ListenerRole::Peers, "EOF") => say!(debug, "rejected connection on peer endpoint"),
            (ListenerRole::Peers, _) => say!(warn, "rejected connection on peer endpoint"),
        }
    }
}

fn timed_out() -> RejectionReason {
    RejectionReason { why: "i/o timeout".to_owned(), ..RejectionReason::default() }
}
