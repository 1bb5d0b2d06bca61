//! A TCP proxy on the loopback interface, through which the node's programs reach a ready API
//! server. TLS passes through it unchanged.
//!
//! Invariants: a server's connections are closed only while another server is ready; connections
//! never move back to a server that recovers; if no server is ready, all of them are still tried.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use hyper::Uri;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// The timeouts for connecting to one server, in the first and the second round over all servers.
const CONNECT_TIMEOUTS: [Duration; 2] = [Duration::from_millis(1500), Duration::from_secs(15)];
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
const CONNECTIONS_MAX: usize = 256;

/// The result of probing a server.
#[derive(Debug, Clone, Copy)]
pub(super) enum ProbeResult {
    Ready,
    /// The server is shutting down, and still completes requests.
    Draining,
    Failed,
}

/// The state of a server, from the best to the worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum BackendHealth {
    Ready,
    /// The server is new, is draining, or has failed one probe.
    Doubtful,
    Down,
}

#[derive(Clone)]
struct Backend {
    url: String,
    health: BackendHealth,
    /// The token that closes the current connections to this server.
    closing: CancellationToken,
}

/// The API servers in order of preference. It is cheap to clone.
#[derive(Clone, Default)]
pub(super) struct Balancer(Arc<Mutex<Vec<Backend>>>);

impl Balancer {
    /// Listens on a free port. Returns its address, and the future that forwards its connections.
    pub(super) async fn listen(
        self,
        preferred_port: u16,
    ) -> std::io::Result<(SocketAddr, impl Future<Output = ()>)> {
        let listener = match TcpListener::bind((Ipv4Addr::LOCALHOST, preferred_port)).await {
            Ok(listener) => listener,
            Err(_) => TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?,
        };
        Ok((listener.local_addr()?, async move {
            let mut connections = JoinSet::new();
            loop {
                tokio::select! {
                    Some(_) = connections.join_next() => {}
                    client = listener.accept(), if connections.len() < CONNECTIONS_MAX => {
                        match client {
                            Ok(client) => drop(connections.spawn(self.clone().forward(client.0))),
                            Err(_) => tokio::time::sleep(ACCEPT_PAUSE).await,
                        }
                    }
                }
            }
        }))
    }

    /// Replaces the servers. Known servers keep their state and their order.
    pub(super) fn set_servers(&self, urls: &[String]) {
        let mut all = self.lock();
        all.extract_if(.., |it| !urls.contains(&it.url)).for_each(|it| it.closing.cancel());
        for url in urls {
            if all.iter().all(|it| it.url != *url) {
                let (url, closing) = (url.clone(), CancellationToken::new());
                all.push(Backend { url, health: BackendHealth::Doubtful, closing });
            }
        }
    }

    /// Records a probe. Two failures in a row move the server's clients to another server.
    pub(super) fn record(&self, url: &str, result: ProbeResult) {
        let mut all = self.lock();
        let Some(index) = all.iter().position(|it| it.url == url) else { return };
        let before = all[index].health;
        let health = match (result, before) {
            (ProbeResult::Ready, _) => BackendHealth::Ready,
            (ProbeResult::Draining, _) | (ProbeResult::Failed, BackendHealth::Ready) => {
                BackendHealth::Doubtful
            }
            (ProbeResult::Failed, _) => BackendHealth::Down,
        };
        all[index].health = health;
        if (health == BackendHealth::Down) != (before == BackendHealth::Down) {
            tracing::info!(url, ?health, "the state of an API server changed");
        }
        if health == BackendHealth::Down && all.iter().any(|it| it.health == BackendHealth::Ready) {
            std::mem::take(&mut all[index].closing).cancel();
            all[index..].rotate_left(1);
        }
    }

    /// Returns whether the server is down or has been removed.
    pub(super) fn is_down(&self, url: &str) -> bool {
        self.lock().iter().all(|it| it.url != url || it.health == BackendHealth::Down)
    }

    /// Returns the URL of the most preferred server that is not down.
    pub(super) fn preferred(&self) -> Option<String> {
        self.lock().iter().find(|it| it.health != BackendHealth::Down).map(|it| it.url.clone())
    }

    pub(super) fn close_connections(&self) {
        self.lock().iter_mut().for_each(|it| std::mem::take(&mut it.closing).cancel());
    }

    async fn forward(self, mut client: TcpStream) {
        let Some((mut server, closing)) = self.connect().await else { return };
        // Keepalives end the connections to a machine that has restarted, even if it is the only
        // server. The connection also works without these options.
        let probes = TcpKeepalive::new().with_time(KEEPALIVE_INTERVAL);
        drop(SockRef::from(&server).set_tcp_keepalive(&probes.with_interval(KEEPALIVE_INTERVAL)));
        drop((client.set_nodelay(true), server.set_nodelay(true)));
        let copy = tokio::io::copy_bidirectional(&mut client, &mut server);
        if closing.run_until_cancelled(copy).await.is_none() {
            // Discard unsent requests, which would otherwise arrive when a partition ends.
            drop(SockRef::from(&server).set_linger(Some(Duration::ZERO)));
        }
    }

    async fn connect(&self) -> Option<(TcpStream, CancellationToken)> {
        for limit in CONNECT_TIMEOUTS {
            let mut all = self.lock().clone();
            all.sort_by_key(|it| it.health);
            for Backend { url, closing, .. } in all {
                let attempt = timeout(limit, TcpStream::connect(host_and_port(&url)));
                if let Some(Ok(Ok(stream))) = closing.run_until_cancelled(attempt).await {
                    return Some((stream, closing));
                }
            }
        }
        None
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Backend>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(crate) fn host_and_port(url: &str) -> (String, u16) {
    let url: Uri = url.parse().unwrap_or_default();
    let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
    (host.to_owned(), url.port_u16().unwrap_or(443))
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::ProbeResult::{Draining, Failed, Ready};
    use super::*;

    /// Starts a balancer for two ready servers, which reply to each byte with their number.
    async fn start() -> (Balancer, SocketAddr, Vec<String>) {
        let (balancer, mut urls) = (Balancer::default(), Vec::new());
        for number in 0..2 {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            urls.push(format!("https://{}", listener.local_addr().unwrap()));
            tokio::spawn(async move {
                while let Ok((mut it, _)) = listener.accept().await {
                    tokio::spawn(async move {
                        while it.read_u8().await.is_ok() && it.write_u8(number).await.is_ok() {}
                    });
                }
            });
        }
        balancer.set_servers(&urls);
        urls.iter().for_each(|url| balancer.record(url, Ready));
        let (address, serving) = balancer.clone().listen(0).await.unwrap();
        tokio::spawn(serving);
        (balancer, address, urls)
    }

    async fn server_of(stream: &mut TcpStream) -> Option<u8> {
        stream.write_u8(0).await.ok()?;
        stream.read_u8().await.ok()
    }

    #[tokio::test]
    async fn connections_leave_a_server_only_if_it_is_down_and_another_is_ready() {
        // Each row has the probes, and then the servers of an old and of a new connection.
        let table: [(&[(usize, ProbeResult)], _, _); 5] = [
            (&[(0, Failed), (0, Ready), (0, Failed), (0, Ready)], Some(0), 0),
            (&[(0, Failed), (0, Failed)], None, 1),
            (&[(0, Failed), (0, Failed), (0, Ready)], None, 1),
            (&[(0, Draining), (0, Draining), (0, Draining)], Some(0), 1),
            (&[(0, Failed), (1, Failed), (0, Failed), (1, Failed)], Some(0), 0),
        ];
        for (probes, old_server, new_server) in table {
            let (balancer, address, urls) = start().await;
            let mut old = TcpStream::connect(address).await.unwrap();
            assert_eq!(server_of(&mut old).await, Some(0));
            probes.iter().for_each(|(server, result)| balancer.record(&urls[*server], *result));
            let mut new = TcpStream::connect(address).await.unwrap();
            assert_eq!(server_of(&mut new).await, Some(new_server), "{probes:?}");
            assert_eq!(server_of(&mut old).await, old_server, "{probes:?}");
        }
    }

    #[tokio::test]
    async fn removed_server_loses_its_connections() {
        let (balancer, address, urls) = start().await;
        let mut old = TcpStream::connect(address).await.unwrap();
        assert_eq!(server_of(&mut old).await, Some(0));
        balancer.set_servers(&urls[1..]);
        assert_eq!(server_of(&mut TcpStream::connect(address).await.unwrap()).await, Some(1));
        assert_eq!(server_of(&mut old).await, None);
    }
}
