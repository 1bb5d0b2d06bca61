//! The server's listen addresses, which are bound first, listened on later, and released at
//! shutdown.
//!
//! Invariants: an address is announced only once it is listening; a Unix socket file in use by
//! another process is never removed, and Engram's own socket file is removed with its listener.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};
use std::os::unix::fs::FileTypeExt as _;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use accept::AcceptLoop;
use socket2::{Domain, Protocol, SockAddr, SockRef, Socket, Type};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};

use crate::config::{Endpoint, SocketOptions};
use crate::tls::TlsSide;

/// The listen backlog: the number of connections that the kernel queues until they are accepted.
const BACKLOG: i32 = 1024;

/// Decides whether a TCP connection is served, before anything is read from it.
pub trait ConnectionFilter: std::fmt::Debug + Send + Sync {
    /// Checks the connection from `remote` to `local`. May block.
    ///
    /// *Errors*: the reason for the rejection, for the log.
    fn check(&self, remote: SocketAddr, local: SocketAddr) -> io::Result<()>;
}

/// A bound address that does not listen yet: clients are refused at once instead of hanging.
#[derive(Debug)]
pub struct ReservedAddress {
    socket: Socket,
    at: BindAddress,
    url: String,
    plain: bool,
    secure: bool,
    filter: Option<Arc<dyn ConnectionFilter>>,
}

/// A resolved listen address.
#[derive(Debug, Clone, PartialEq, Eq)]
enum BindAddress {
    Tcp(SocketAddr),
    Unix(PathBuf),
}

/// Binds the address of one URL without listening yet.
///
/// *Errors*: an operating system error, such as "address in use". Nothing stays bound in that case.
pub fn reserve(url: &Endpoint) -> io::Result<ReservedAddress> {
    bind(url, resolve_bind_address(url)?, SocketOptions::default())
}

/// Binds the addresses of several URLs. URLs with the same address share one socket, on which TLS
/// is detected by the first byte, as in etcd.
///
/// *Errors*: includes the URL that could not be bound. Nothing stays bound in that case.
pub fn reserve_all(
    urls: &[Endpoint],
    options: SocketOptions,
) -> Result<Vec<ReservedAddress>, (String, io::Error)> {
    let mut all: Vec<ReservedAddress> = Vec::new();
    for url in urls {
        let failed = |error| (url.text.clone(), error);
        let at = resolve_bind_address(url).map_err(failed)?;
        match all.iter_mut().find(|other| other.at == at && url.port != 0) {
            Some(other) => {
                other.plain |= !url.is_secure();
                other.secure |= url.is_secure();
            }
            None => all.push(bind(url, at, options).map_err(failed)?),
        }
    }
    Ok(all)
}

fn resolve_bind_address(url: &Endpoint) -> io::Result<BindAddress> {
    if url.is_unix() {
        return Ok(BindAddress::Unix(PathBuf::from(&url.host)));
    }
    // Compat: Go treats either wildcard address as all addresses of both IP families.
    if url.is_wildcard() {
        return Ok(BindAddress::Tcp((Ipv6Addr::UNSPECIFIED, url.port).into()));
    }
    let host = if url.host == "localhost" { "127.0.0.1" } else { url.host.as_str() };
    let mut found = (host, url.port).to_socket_addrs()?;
    found.next().map(BindAddress::Tcp).ok_or_else(|| {
        io::Error::new(io::ErrorKind::AddrNotAvailable, format!("{url} has no address"))
    })
}

fn bind(url: &Endpoint, at: BindAddress, options: SocketOptions) -> io::Result<ReservedAddress> {
    let socket = match &at {
        BindAddress::Tcp(address) => match bind_tcp(*address, options) {
            Ok(socket) => socket,
            // Fall back to IPv4 if IPv6 is unavailable, or if another program uses the port on
            // IPv6.
            Err(error) if url.host.parse::<Ipv4Addr>().is_ok() && address.is_ipv6() => {
                let address = (Ipv4Addr::UNSPECIFIED, url.port).into();
                let socket = bind_tcp(address, options)?;
                tracing::info!(%address, %error, "listening on IPv4 alone");
                socket
            }
            Err(error) => return Err(error),
        },
        BindAddress::Unix(path) => {
            remove_stale(path)?;
            let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
            socket.bind(&SockAddr::unix(path)?)?;
            socket
        }
    };
    socket.set_nonblocking(true)?;
    let secure = url.is_secure();
    Ok(ReservedAddress { socket, at, url: url.text.clone(), plain: !secure, secure, filter: None })
}

/// Binds a TCP socket. The IPv6 wildcard address also accepts IPv4 connections.
fn bind_tcp(address: SocketAddr, options: SocketOptions) -> io::Result<Socket> {
    let domain = Domain::for_address(address);
    let socket = Socket::new(domain, Type::STREAM, Some(Protocol::TCP))?;
    if address.is_ipv6() && address.ip().is_unspecified() {
        socket.set_only_v6(false)?;
    }
    // Set `SO_REUSEADDR`, so that a member that was just stopped can bind its port again.
    socket.set_reuse_address(true)?;
    socket.set_reuse_port(options.reuse_port)?;
    socket.bind(&address.into()).map_err(|error| with_go_message(address, error))?;
    Ok(socket)
}

/// Rewrites an "address in use" error with Go's message, because operators search for that text.
fn with_go_message(address: SocketAddr, error: io::Error) -> io::Error {
    if error.kind() != io::ErrorKind::AddrInUse {
        return error;
    }
    let text = format!("listen tcp {address}: bind: address already in use");
    io::Error::new(io::ErrorKind::AddrInUse, text)
}

/// Removes the socket file of a dead process. *Errors*: it is in use, or is not a socket.
fn remove_stale(path: &Path) -> io::Result<()> {
    let Ok(found) = std::fs::symlink_metadata(path) else { return Ok(()) };
    let taken =
        !found.file_type().is_socket() || std::os::unix::net::UnixStream::connect(path).is_ok();
    if taken {
        return Err(io::ErrorKind::AddrInUse.into());
    }
    std::fs::remove_file(path)
}

impl ReservedAddress {
    /// Serves only the connections that `filter` admits.
    pub fn set_filter(&mut self, filter: Arc<dyn ConnectionFilter>) {
        self.filter = Some(filter);
    }

    /// Starts listening without TLS. Must be called on a tokio runtime.
    ///
    /// *Errors*: includes a port that another process has taken in the meantime, and a URL that
    /// requires TLS.
    pub fn listen(self) -> io::Result<Listener> {
        self.listen_with(None, &AcceptLoop::new(usize::MAX))
    }

    /// Starts listening. All listeners with the same `connections` share its limit; further
    /// connections wait in the kernel's backlog. Must be called on a tokio runtime.
    ///
    /// *Errors*: includes a port that another process has taken in the meantime, and a TLS URL
    /// without TLS settings.
    pub fn listen_with(
        self,
        tls: Option<&Arc<TlsSide>>,
        connections: &AcceptLoop,
    ) -> io::Result<Listener> {
        if self.secure && tls.is_none() {
            return Err(io::Error::other(format!("{} has no certificate", self.url)));
        }
        self.socket.listen(BACKLOG)?;
        let (socket, file) = match self.at {
            BindAddress::Tcp(_) => {
                (ListenerSocket::Tcp(TcpListener::from_std(self.socket.into())?), None)
            }
            BindAddress::Unix(path) => {
                (ListenerSocket::Unix(UnixListener::from_std(self.socket.into())?), Some(path))
            }
        };
        Ok(Listener {
            socket,
            plain: self.plain,
            tls: tls.filter(|_| self.secure).cloned(),
            url: self.url,
            filter: self.filter,
            connections: connections.clone(),
            _file: file.map(SocketFile),
        })
    }
}

/// A listening socket for clients or peers.
#[derive(Debug)]
pub struct Listener {
    socket: ListenerSocket,
    /// Whether plaintext connections are accepted.
    pub(crate) plain: bool,
    /// The TLS settings, if TLS connections are accepted.
    pub(crate) tls: Option<Arc<TlsSide>>,
    /// The URL that the listener was bound for.
    pub(crate) url: String,
    /// The limit on open connections.
    pub(crate) connections: AcceptLoop,
    filter: Option<Arc<dyn ConnectionFilter>>,
    _file: Option<SocketFile>,
}

#[derive(Debug)]
enum ListenerSocket {
    Tcp(TcpListener),
    Unix(UnixListener),
}

/// The file of a unix socket, removed when this is dropped.
#[derive(Debug)]
struct SocketFile(PathBuf);

impl Drop for SocketFile {
    fn drop(&mut self) {
        // If the file has already been removed, there is nothing left to do.
        drop(std::fs::remove_file(&self.0));
    }
}

impl Listener {
    /// Returns the address of a TCP listener. *Errors*: the listener is a Unix socket, which has no
    /// such address.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match &self.socket {
            ListenerSocket::Tcp(listener) => listener.local_addr(),
            ListenerSocket::Unix(_) => Err(io::ErrorKind::Unsupported.into()),
        }
    }

    /// Returns the listener's address as etcd logs it: the TCP address, or the socket file.
    pub(crate) fn display_address(&self) -> String {
        match self.local_addr() {
            Ok(address) => address.to_string(),
            Err(_) => self.url.clone(),
        }
    }

    async fn check(&self, stream: &TcpStream, remote: SocketAddr) -> io::Result<()> {
        let Some(filter) = self.filter.clone() else { return Ok(()) };
        let local = stream.local_addr()?;
        tokio::task::spawn_blocking(move || filter.check(remote, local)).await??;
        // Order: check that the connection is still open after the filter has run. If it was reset
        // in the meantime, the filter may have checked a new connection between the same addresses.
        stream.peer_addr().map(drop)
    }

    pub(crate) async fn accept(&self) -> io::Result<SocketStream> {
        match &self.socket {
            ListenerSocket::Tcp(listener) => loop {
                let (stream, remote) = listener.accept().await?;
                match self.check(&stream, remote).await {
                    Ok(()) => return Ok(SocketStream::Tcp(stream)),
                    Err(error) => tracing::warn!(
                        "remote-addr" = %remote, address = self.url, %error, "rejected connection"
                    ),
                }
            },
            ListenerSocket::Unix(listener) => Ok(SocketStream::Unix(listener.accept().await?.0)),
        }
    }
}

/// An accepted TCP or Unix socket connection.
#[derive(Debug)]
pub(crate) enum SocketStream {
    Tcp(TcpStream),
    Unix(UnixStream),
}

/// An accepted connection that is being moved from one runtime to another.
pub(crate) enum MovingStream {
    Tcp(std::net::TcpStream),
    Unix(std::os::unix::net::UnixStream),
}

impl MovingStream {
    /// Registers the connection with the current runtime.
    pub(crate) fn attach(self) -> io::Result<SocketStream> {
        Ok(match self {
            MovingStream::Tcp(stream) => SocketStream::Tcp(TcpStream::from_std(stream)?),
            MovingStream::Unix(stream) => SocketStream::Unix(UnixStream::from_std(stream)?),
        })
    }
}

impl SocketStream {
    /// Detaches the connection from its runtime, so that it can be moved to another.
    pub(crate) fn detach(self) -> io::Result<MovingStream> {
        Ok(match self {
            SocketStream::Tcp(stream) => MovingStream::Tcp(stream.into_std()?),
            SocketStream::Unix(stream) => MovingStream::Unix(stream.into_std()?),
        })
    }

    /// Duplicates the socket, so that another runtime can write to it.
    pub(crate) fn duplicate(&self) -> io::Result<MovingStream> {
        Ok(match self {
            SocketStream::Tcp(stream) => {
                MovingStream::Tcp(SockRef::from(stream).try_clone()?.into())
            }
            SocketStream::Unix(stream) => {
                MovingStream::Unix(SockRef::from(stream).try_clone()?.into())
            }
        })
    }

    /// Returns the remote address, or `None` for a Unix socket.
    pub(crate) fn remote(&self) -> Option<SocketAddr> {
        match self {
            SocketStream::Tcp(stream) => stream.peer_addr().ok().map(canonical),
            SocketStream::Unix(_) => None,
        }
    }

    /// Returns the local address, or `None` for a Unix socket.
    pub(crate) fn local(&self) -> Option<SocketAddr> {
        match self {
            SocketStream::Tcp(stream) => stream.local_addr().ok().map(canonical),
            SocketStream::Unix(_) => None,
        }
    }

    /// Waits for input and peeks at its first byte.
    ///
    /// *Shape*: `None` at the end of the stream. Always 0 for a Unix socket, which cannot be
    /// peeked.
    pub(crate) async fn first_byte(&self) -> io::Result<Option<u8>> {
        match self {
            SocketStream::Tcp(stream) => {
                let mut byte = [0];
                let read = stream.peek(&mut byte).await?;
                Ok((read > 0).then_some(byte[0]))
            }
            SocketStream::Unix(stream) => stream.readable().await.map(|()| Some(0)),
        }
    }
}

/// Converts an IPv4-mapped IPv6 address from a dual-stack listener to plain IPv4, which is the form
/// that certificates use.
fn canonical(address: SocketAddr) -> SocketAddr {
    let ip: IpAddr = address.ip().to_canonical();
    if ip == address.ip() { address } else { SocketAddr::new(ip, address.port()) }
}

/// Forwards a call to the TCP or Unix stream.
macro_rules! either {
    ($self:ident, $stream:ident => $call:expr) => {
        match $self.get_mut() {
            SocketStream::Tcp($stream) => $call,
            SocketStream::Unix($stream) => $call,
        }
    };
}

impl AsyncRead for SocketStream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        either!(self, stream => Pin::new(stream).poll_read(context, buffer))
    }
}

impl AsyncWrite for SocketStream {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        either!(self, stream => Pin::new(stream).poll_write(context, bytes))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        either!(self, stream => Pin::new(stream).poll_write_vectored(context, bytes))
    }

    fn is_write_vectored(&self) -> bool {
        match self {
            SocketStream::Tcp(stream) => stream.is_write_vectored(),
            SocketStream::Unix(stream) => stream.is_write_vectored(),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        either!(self, stream => Pin::new(stream).poll_flush(context))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        either!(self, stream => Pin::new(stream).poll_shutdown(context))
    }
}
