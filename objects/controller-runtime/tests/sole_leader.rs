//! Tests the leader election of a server without peers, on a paused clock.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use engram_controller_runtime::leader::{Election, ElectionPeers, lead};
use kube::Client;
use kube::client::Body;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

#[derive(Debug, Default)]
struct FakeCluster {
    /// All versions of the Lease that were written.
    writes: Mutex<Vec<Value>>,
    has_peers: AtomicBool,
    is_full: AtomicBool,
}

impl ElectionPeers for FakeCluster {
    fn is_alone(&self) -> bool {
        !self.has_peers.load(Relaxed)
    }

    fn has_left(&self, holder: &str) -> bool {
        holder == "former"
    }
}

impl FakeCluster {
    fn lease(&self) -> Value {
        self.writes.lock().last().cloned().unwrap_or_else(|| json!({"metadata": {}}))
    }

    fn campaign(self: &Arc<Self>, identity: &str) -> JoinHandle<()> {
        let cluster = Arc::clone(self);
        let respond = tower::service_fn(move |request: http::Request<Body>| {
            let cluster = Arc::clone(&cluster);
            async move {
                let body = request.into_body().collect_bytes().await.expect("a body");
                if let Ok(mut lease) = serde_json::from_slice::<Value>(&body) {
                    if cluster.is_full.load(Relaxed) {
                        return http::Response::builder().status(500).body(String::new());
                    }
                    let mut writes = cluster.writes.lock();
                    lease["metadata"]["resourceVersion"] = writes.len().to_string().into();
                    writes.push(lease);
                }
                http::Response::builder().body(cluster.lease().to_string())
            }
        });
        let mut election = Election::new("test", identity, Duration::from_secs(6));
        election.peers = Some(Arc::<Self>::clone(self));
        election.suspension_max = Duration::from_secs(15);
        let client = Client::new(respond, "default");
        tokio::spawn(lead(client, election, CancellationToken::new(), |_| pending()))
    }
}

async fn run_for(seconds: u64, candidate: &mut JoinHandle<()>) {
    assert!(timeout(Duration::from_secs(seconds), candidate).await.is_err(), "the term has ended");
}

#[tokio::test(start_paused = true)]
async fn sole_leader_writes_four_times_a_minute_and_keeps_an_unknown_candidate_out() {
    let cluster = Arc::new(FakeCluster::default());
    let mut leader = cluster.campaign("leader");
    run_for(1, &mut leader).await;
    let _unknown = cluster.campaign("unknown");
    run_for(598, &mut leader).await;
    assert_eq!(cluster.writes.lock().len(), 40);

    cluster.has_peers.store(true, Relaxed);
    run_for(1, &mut leader).await;
    assert_eq!(cluster.lease()["spec"]["leaseDurationSeconds"], 6);
}

#[tokio::test(start_paused = true)]
async fn long_lease_delays_neither_a_restart_nor_a_restore() {
    for (dead, seconds, holder) in [("me", 1, "me"), ("former", 7, "me"), ("other", 20, "other")] {
        let cluster = Arc::new(FakeCluster::default());
        let mut first = cluster.campaign(dead);
        run_for(1, &mut first).await;
        first.abort();
        run_for(seconds, &mut cluster.campaign("me")).await;
        assert_eq!(cluster.lease()["spec"]["holderIdentity"], holder);
        assert_eq!(cluster.writes.lock().len(), 1 + usize::from(holder == "me"));
    }
}

#[tokio::test(start_paused = true)]
async fn term_on_a_store_that_rejects_writes_ends_as_soon_as_with_peers() {
    for has_peers in [true, false] {
        let cluster = Arc::new(FakeCluster { has_peers: has_peers.into(), ..Default::default() });
        let mut leader = cluster.campaign("leader");
        run_for(1, &mut leader).await;
        cluster.is_full.store(true, Relaxed);
        assert!(timeout(Duration::from_secs(20), leader).await.is_ok(), "peers: {has_peers}");
    }
}
