//! A TCP proxy to the server that can drop all its connections at once while still accepting new
//! ones.
//!
//! Must not know: the traffic that passes through it.

use std::sync::{Arc, Mutex};

use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

/// A TCP proxy whose open connections can be cut.
#[derive(Debug)]
pub(crate) struct Proxy {
    endpoint: String,
    open: Arc<Mutex<Vec<JoinHandle<()>>>>,
    listener: JoinHandle<()>,
}

impl Proxy {
    /// Starts a proxy that forwards to `to`, which is given as `host:port`.
    pub(crate) async fn new(to: &str) -> std::io::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let endpoint = listener.local_addr()?.to_string();
        let open = Arc::new(Mutex::new(Vec::new()));
        let (to, all) = (to.to_owned(), Arc::clone(&open));
        let listener = tokio::spawn(async move {
            while let Ok((mut client, _)) = listener.accept().await {
                let to = to.clone();
                let connection = tokio::spawn(async move {
                    if let Ok(mut server) = TcpStream::connect(to).await {
                        // Forwarding ends when either side closes or the connection is cut.
                        let _ended = copy_bidirectional(&mut client, &mut server).await;
                    }
                });
                all.lock().expect("not poisoned").push(connection);
            }
        });
        Ok(Self { endpoint, open, listener })
    }

    /// Returns the address that clients connect to.
    pub(crate) fn endpoint(&self) -> &str {
        &self.endpoint
    }

    /// Drops every open connection.
    pub(crate) fn cut(&self) {
        for connection in self.open.lock().expect("not poisoned").drain(..) {
            connection.abort();
        }
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.listener.abort();
        self.cut();
    }
}
