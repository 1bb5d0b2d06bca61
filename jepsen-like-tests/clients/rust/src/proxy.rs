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
pub(crate) struct Cut {
    endpoint: String,
    open: Arc<Mutex<Vec<JoinHandle<()>>>>,
    door: JoinHandle<()>,
}

impl Cut {
    /// Starts a proxy that forwards to `to`, which is given as `host:port`.
    pub(crate) async fn new(to: &str) -> std::io::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let endpoint = listener.local_addr()?.to_string();
        let open = Arc::new(Mutex::new(Vec::new()));
        let (to, all) = (to.to_owned(), Arc::clone(&open));
        let listener = tokio::spawn(async move {
            while let Ok((mut client, _)) = listener.accept().await {
                let to = to.clone();
                let one = tokio::spawn(async move {
                    if let Ok(mut server) = TcpStream::connect(to).await {
                        // Forwarding ends when either side closes or the connection is cut.
                        let _ended = copy_bidirectional(&mut client, &mut server).await;
                    }
                });
                all.lock().expect("nothing panics under it").push(one);
            }
        });
        Ok(Self { endpoint, open, door: listener })
    }

    /// Returns the address that clients connect to.
    pub(crate) fn endpoint(&self) -> &str {
        &self.endpoint
    }

    /// Drops every open connection.
    pub(crate) fn cut(&self) {
        for one in self.open.lock().expect("nothing panics under it").drain(..) {
            one.abort();
        }
    }
}

impl Drop for Cut {
    fn drop(&mut self) {
        self.door.abort();
        self.cut();
    }
}
