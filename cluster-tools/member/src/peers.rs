//! The listener for peer traffic, which runs on the consensus runtime.

use std::io;
use std::sync::Arc;

use anyhow::{Context as _, Result};
use server::tls::TlsSide;
use server::{AcceptLoop, Member, ReservedAddress};
use system::file_limit;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

/// The running peer listener. It serves until it is stopped or dropped.
pub(crate) struct Peers {
    stop: oneshot::Sender<()>,
    serving: JoinHandle<io::Result<()>>,
}

impl Peers {
    /// Starts serving peer requests. By this point the consensus layer has checked with the peers
    /// that no other member has this member's ID.
    pub(crate) fn serve(
        member: &Member,
        ports: Vec<ReservedAddress>,
        tls: Option<&Arc<TlsSide>>,
    ) -> Result<Self> {
        let runtime = member.consensus().runtime();
        let _runtime_guard = runtime.enter();
        let connections = AcceptLoop::new(file_limit::peer_connections_max());
        let listeners = ports.into_iter().map(|port| port.listen_with(tls, &connections));
        let listeners =
            listeners.collect::<Result<Vec<_>, _>>().context("cannot listen for peers")?;
        for url in &member.config().listen_peer_urls {
            tracing::info!(address = url.authority(), "serving peer traffic");
        }
        let incoming = server::incoming_peers(listeners, raft_transport::prepare);
        let (stop, stopped) = oneshot::channel();
        let handler = member.peer_handler();
        let serving = raft_transport::serve(incoming, handler, async {
            // Dropping the sender also stops the listener.
            drop(stopped.await);
        });
        Ok(Peers { stop, serving: runtime.spawn(serving) })
    }

    /// Closes the listener and its connections.
    pub(crate) async fn stop(self) {
        drop(self.stop);
        // A join error is ignored, because the consensus runtime and its task may already be gone.
        drop(self.serving.await);
    }
}
