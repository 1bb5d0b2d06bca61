//! Sends the readiness notification that systemd waits for before a `Type=notify` unit counts as
//! started.

use std::ffi::OsStr;
use std::io;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};

/// The environment variable that holds the address of systemd's notification socket.
pub const SOCKET_VARIABLE: &str = "NOTIFY_SOCKET";

/// Notifies systemd of readiness, if its socket variable is set. Compat: the log messages are
/// etcd's.
pub fn ready() {
    tracing::info!("notifying init daemon");
    let socket = std::env::var_os(SOCKET_VARIABLE).filter(|socket| !socket.is_empty());
    match socket.map(|socket| send(&socket, b"READY=1")) {
        Some(Err(error)) => tracing::error!(%error, "failed to notify systemd for readiness"),
        Some(Ok(())) | None => tracing::info!("successfully notified init daemon"),
    }
}

/// Sends a datagram to a unix socket. A name that starts with `@` is an abstract socket, not a
/// file.
fn send(socket: &OsStr, message: &[u8]) -> io::Result<()> {
    let address = match socket.as_bytes() {
        [b'@', name @ ..] => SocketAddr::from_abstract_name(name)?,
        _ => SocketAddr::from_pathname(socket)?,
    };
    UnixDatagram::unbound()?.send_to_addr(message, &address)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notification_is_sent_to_both_file_and_abstract_sockets() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("notify");
        let name = format!("engram-notify-{}", std::process::id());
        let file = UnixDatagram::bind(&path).expect("bound");
        let abstract_socket = SocketAddr::from_abstract_name(&name).expect("an address");
        let abstract_socket = UnixDatagram::bind_addr(&abstract_socket).expect("bound");
        for (socket, target) in
            [(&file, path.into_os_string()), (&abstract_socket, format!("@{name}").into())]
        {
            send(&target, b"READY=1").expect("sent");
            let mut message = [0; 16];
            let length = socket.recv(&mut message).expect("received");
            assert_eq!(&message[..length], b"READY=1", "{target:?}");
        }
        assert!(send(OsStr::new("/nowhere/notify"), b"").is_err());
    }
}
