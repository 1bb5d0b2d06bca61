//! Reserves the ports of a new server, and checks that the other servers can reach them.

use std::io::ErrorKind;
use std::net::SocketAddr;

use anyhow::{Result, bail, ensure};
use futures::future::join_all;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::time::timeout;

use super::flags::NEW_ADDRESS_ADVICE;
use super::management::{CONNECT_TIMEOUT, PROBE_BYTE, client};
use super::settings::ServerRecord;

/// The management call that runs [`find_closed_port`] on another server.
pub(crate) const CALL: &str = "v1/probe";
const ID_BYTES_MAX: u64 = 64;
const PROBES_MAX: usize = 64;

/// The listeners on all ports of a server that has not started yet.
pub(crate) struct ServerPorts([TcpListener; 3]);

impl ServerPorts {
    /// Listens on the ports. *Errors*: the address is not this machine's, or a port is in use.
    pub(crate) fn open(server: &ServerRecord) -> Result<Self> {
        let listen = |(flag, address): (&str, SocketAddr)| match apiserver::serve::listen(address) {
            Ok(listener) => Ok(listener),
            Err(error) if error.kind() == ErrorKind::AddrNotAvailable => {
                let address = server.address;
                bail!(
                    "--address: {address} is not an address of this machine; {NEW_ADDRESS_ADVICE}"
                )
            }
            Err(error) => bail!("cannot listen on {address} ({flag}): {error}"),
        };
        let [(api, _), peer, client] = server.ports();
        Ok(Self([listen((api, server.api_listen_address()))?, listen(peer)?, listen(client)?]))
    }

    /// Replies to probes with the server's ID, until the future is dropped.
    pub(crate) async fn reply(&self, id: &str) {
        let ports = self.0.iter().map(|listener| async move {
            let mut incoming = accept::AcceptLoop::new(PROBES_MAX);
            loop {
                let ((mut socket, _), permit) = incoming.next(|| listener.accept()).await;
                let id = id.to_owned();
                tokio::spawn(timeout(CONNECT_TIMEOUT, async move {
                    let _permit = permit;
                    ensure!(socket.read_u8().await? == PROBE_BYTE);
                    Ok(socket.write_all(id.as_bytes()).await?)
                }));
            }
        });
        join_all(ports).await;
    }

    /// Closes the ports that the store member opens itself, and returns the API port.
    pub(crate) fn into_api_port(self) -> TcpListener {
        let [api, ..] = self.0;
        api
    }
}

/// Describes the first port at which a joining server does not reply.
pub(crate) async fn find_closed_port(server: &ServerRecord) -> Option<String> {
    let probes = server.ports().map(|(flag, address)| async move {
        probe(address, &server.id).await.err().map(|error| format!("{address} ({flag}): {error}"))
    });
    join_all(probes).await.into_iter().flatten().next()
}

/// Checks that the server with this ID listens at an address.
pub(crate) async fn probe(address: SocketAddr, id: &str) -> Result<()> {
    let (mut socket, mut reply) = (client::connect(address).await?, Vec::new());
    socket.write_u8(PROBE_BYTE).await?;
    // After an error or a timeout, the reply is incomplete.
    drop(timeout(CONNECT_TIMEOUT, socket.take(ID_BYTES_MAX).read_to_end(&mut reply)).await);
    ensure!(reply == id.as_bytes(), "another program or machine has that address");
    Ok(())
}
