//! Opens the port of a control plane component.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::TcpListener;

/// All nodes may reconnect at once. The kernel lowers this to `net.core.somaxconn`.
const BACKLOG: i32 = 65_535;

/// Listens on an address. Compat: as in Go, both `0.0.0.0` and `::` stand for all addresses of both
/// IP families, and for all IPv4 addresses on a machine without IPv6.
///
/// *Errors*: an OS error such as "address in use".
pub fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    if !address.ip().is_unspecified() {
        return bind(address);
    }
    match bind((Ipv6Addr::UNSPECIFIED, address.port()).into()) {
        // `0.0.0.0` also works if another program uses the port on IPv6.
        Err(error) if address.is_ipv4() || error.kind() != io::ErrorKind::AddrInUse => {
            let listener = bind((Ipv4Addr::UNSPECIFIED, address.port()).into())?;
            tracing::info!(%address, %error, "listening on IPv4 alone");
            Ok(listener)
        }
        result => result,
    }
}

fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    if address.is_ipv6() {
        socket.set_only_v6(false)?;
    }
    // Allow a restarted server to bind its port again immediately.
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    TcpListener::from_std(socket.into())
}
