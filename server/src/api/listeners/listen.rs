//! The server's addresses: reserved first, listened on later, released at the end.
//!
//! Invariants: an address is announced only once it listens; a unix socket file in use by another
//! process is never removed, and ours is removed with its listener.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};
use std::os::unix::fs::FileTypeExt as _;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use socket2::{Domain, Protocol, SockAddr, SockRef, Socket, Type};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};

use crate::config::{Endpoint, SocketOptions};
use crate::tls::TlsSide;

/// Connections that the kernel holds until they are accepted.
const BACKLOG: i32 = 1024;

/// Decides whether a TCP connection is served, before anything is read from it.
pub trait ConnectionFilter: std::fmt::Debug + Send + Sync {
    /// Checks the connection from `remote` to `local`. May block.
    ///
    /// *Errors*: the reason for the rejection, for the log.
    fn check(&self, remote: SocketAddr, local: SocketAddr) -> Result<(), String>;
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

/// What an address is, once it is resolved.
#[derive(Debug, Clone, PartialEq, Eq)]
enum BindAddress {
    Tcp(SocketAddr),
    Unix(PathBuf),
}

/// Takes the address of one URL.
///
/// *Errors*: of the system, for instance "address in use"; nothing is held then.
pub fn reserve(url: &Endpoint) -> io::Result<ReservedAddress> {
    bind(url, place(url)?, SocketOptions::default())
}

/// Takes the addresses of several URLs. Two URLs of one address share it: TLS is distinguished from
/// the rest by its first byte, as in etcd.
///
/// *Errors*: with the URL that cannot be had; nothing is held then.
pub fn reserve_all(
    urls: &[Endpoint],
    options: SocketOptions,
) -> Result<Vec<ReservedAddress>, (String, io::Error)> {
    let mut all: Vec<ReservedAddress> = Vec::new();
    for url in urls {
        let failed = |error| (url.text.clone(), error);
        let at = place(url).map_err(failed)?;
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

fn place(url: &Endpoint) -> io::Result<BindAddress> {
    if url.is_unix() {
        return Ok(BindAddress::Unix(PathBuf::from(&url.host)));
    }
    // Compat: Go takes either wildcard for all addresses of both families.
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
            // Without IPv6, or with another program on that side of the port.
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

/// The wildcard of IPv6 takes connections over IPv4 too.
fn bind_tcp(address: SocketAddr, options: SocketOptions) -> io::Result<Socket> {
    let domain = Domain::for_address(address);
    let socket = Socket::new(domain, Type::STREAM, Some(Protocol::TCP))?;
    if address.is_ipv6() && address.ip().is_unspecified() {
        socket.set_only_v6(false)?;
    }
    // A member that was just stopped must be able to come back to its port.
    socket.set_reuse_address(true)?;
    socket.set_reuse_port(options.reuse_port)?;
    socket.bind(&address.into()).map_err(|error| gos_words(address, error))?;
    Ok(socket)
}

/// Go's error text, since operators search for it.
fn gos_words(address: SocketAddr, error: io::Error) -> io::Error {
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

    /// Begins to listen without TLS. Must be called on a tokio runtime.
    ///
    /// *Errors*: also when another process took the port meanwhile, and for a secure URL.
    pub fn listen(self) -> io::Result<Listener> {
        self.listen_with(None, usize::MAX)
    }

    /// Begins to listen. At most `connections_max` are open at a time; further ones wait in the
    /// kernel. Must be called on a tokio runtime.
    ///
    /// *Errors*: also when another process took the port meanwhile, and for a secure URL without
    /// TLS.
    pub fn listen_with(
        self,
        tls: Option<&Arc<TlsSide>>,
        connections_max: usize,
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
            connections_max,
            _file: file.map(SocketFile),
        })
    }
}

/// Somewhere clients or peers come in.
#[derive(Debug)]
pub struct Listener {
    socket: ListenerSocket,
    /// Whether connections in the clear are taken.
    pub(crate) plain: bool,
    /// The TLS of the others.
    pub(crate) tls: Option<Arc<TlsSide>>,
    /// The URL that it was reserved for.
    pub(crate) url: String,
    /// The limit on open connections.
    pub(crate) connections_max: usize,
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
    /// The address of a TCP listener. *Errors*: of a unix socket, which has none.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match &self.socket {
            ListenerSocket::Tcp(listener) => listener.local_addr(),
            ListenerSocket::Unix(_) => Err(io::ErrorKind::Unsupported.into()),
        }
    }

    /// As etcd shows it in its log: the address, or the file.
    pub(crate) fn shown(&self) -> String {
        match self.local_addr() {
            Ok(address) => address.to_string(),
            Err(_) => self.url.clone(),
        }
    }

    async fn check(&self, stream: &TcpStream, remote: SocketAddr) -> io::Result<()> {
        let Some(filter) = self.filter.clone() else { return Ok(()) };
        let local = stream.local_addr()?;
        let verdict = tokio::task::spawn_blocking(move || filter.check(remote, local)).await?;
        verdict.map_err(io::Error::other)?;
        // Order: after the filter. If the connection was reset meanwhile, the filter may have
        // judged a new connection between the same addresses.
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

/// An accepted connection, as the system hands it over.
#[derive(Debug)]
pub(crate) enum SocketStream {
    Tcp(TcpStream),
    Unix(UnixStream),
}

/// An accepted connection between two runtimes.
pub(crate) enum MovingStream {
    Tcp(std::net::TcpStream),
    Unix(std::os::unix::net::UnixStream),
}

impl MovingStream {
    /// Goes on on the current runtime.
    pub(crate) fn arrive(self) -> io::Result<SocketStream> {
        Ok(match self {
            MovingStream::Tcp(stream) => SocketStream::Tcp(TcpStream::from_std(stream)?),
            MovingStream::Unix(stream) => SocketStream::Unix(UnixStream::from_std(stream)?),
        })
    }
}

impl SocketStream {
    /// Leaves its runtime for another one.
    pub(crate) fn leave(self) -> io::Result<MovingStream> {
        Ok(match self {
            SocketStream::Tcp(stream) => MovingStream::Tcp(stream.into_std()?),
            SocketStream::Unix(stream) => MovingStream::Unix(stream.into_std()?),
        })
    }

    /// The same socket for another runtime, to write to it there.
    pub(crate) fn twin(&self) -> io::Result<MovingStream> {
        Ok(match self {
            SocketStream::Tcp(stream) => {
                MovingStream::Tcp(SockRef::from(stream).try_clone()?.into())
            }
            SocketStream::Unix(stream) => {
                MovingStream::Unix(SockRef::from(stream).try_clone()?.into())
            }
        })
    }

    /// Where it comes from; none for a unix socket.
    pub(crate) fn remote(&self) -> Option<SocketAddr> {
        match self {
            SocketStream::Tcp(stream) => stream.peer_addr().ok().map(canonical),
            SocketStream::Unix(_) => None,
        }
    }

    /// Where it came in; none for a unix socket.
    pub(crate) fn local(&self) -> Option<SocketAddr> {
        match self {
            SocketStream::Tcp(stream) => stream.local_addr().ok().map(canonical),
            SocketStream::Unix(_) => None,
        }
    }

    /// Waits until there is something to read, and looks at its first byte.
    ///
    /// *Shape*: none at the end of the stream. A unix socket's bytes cannot be looked at: 0.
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

/// An IPv4 client of a listener for both families has an IPv4 address, as certificates name it.
fn canonical(address: SocketAddr) -> SocketAddr {
    let ip: IpAddr = address.ip().to_canonical();
    if ip == address.ip() { address } else { SocketAddr::new(ip, address.port()) }
}

/// Hands a call to whichever it is.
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
