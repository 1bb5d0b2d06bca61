//! Work on a blocking thread, which clients get in turns, and which continues after its client has
//! gone away.

use std::sync::mpsc;
use std::time::Duration;

use engram_server::{ConnectionInfo, client_service};
use proto::etcdserverpb as pb;
use services::etcdserverpb::kv_client::KvClient;
use services::etcdserverpb::maintenance_client::MaintenanceClient;
use tokio::runtime::{Builder, Runtime};
use tokio::task::spawn_blocking;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

use crate::support::one_with;

fn runtime_with_one_blocking_thread() -> Runtime {
    let mut builder = Builder::new_multi_thread();
    builder.worker_threads(1).max_blocking_threads(1).enable_all().build().expect("a runtime")
}

/// Occupies the blocking thread. The future releases it, and waits for the work that has queued.
fn occupy_blocking_thread() -> impl Future<Output = ()> {
    let (release, released) = mpsc::channel::<()>();
    spawn_blocking(move || released.recv());
    async move {
        drop(release);
        spawn_blocking(|| ()).await.expect("no panic");
    }
}

/// Runs an in-process call until it waits, and then drops it.
async fn cancel(call: impl Future) {
    assert!(tokio::time::timeout(Duration::from_millis(50), call).await.is_err());
}

#[test]
fn cancelled_list_keeps_its_slot_until_it_has_been_read() {
    runtime_with_one_blocking_thread().block_on(async {
        let node = one_with("--max-concurrent-lists 1").await;
        for number in 0..20 {
            node.put(&format!("k{number}"), "").await;
        }
        let release = occupy_blocking_thread();
        for _ in 0..3 {
            let list = pb::RangeRequest {
                key: "k".into(),
                range_end: "l".into(),
                serializable: true,
                ..Default::default()
            };
            cancel(KvClient::new(client_service(&node.member)).range(list)).await;
        }
        let before = node.member.reader().operation_counts().ranges;
        release.await;
        assert_eq!(node.member.reader().operation_counts().ranges - before, 1);
    });
}

#[test]
fn page_waits_for_one_queued_page_of_a_flooding_client() {
    runtime_with_one_blocking_thread().block_on(async {
        let node = one_with("--max-concurrent-lists 1").await;
        let release = occupy_blocking_thread();
        let page_from = async |port| {
            let mut page = tonic::Request::new(pb::RangeRequest {
                key: "k".into(),
                range_end: "l".into(),
                limit: 500,
                serializable: true,
                ..Default::default()
            });
            let mut connection = ConnectionInfo::default();
            connection.remote = Some(([127, 0, 0, 1], port).into());
            page.extensions_mut().insert(connection);
            KvClient::new(client_service(&node.member)).range(page).await.expect("a page");
        };
        let mut pages = [1, 1, 1, 1, 2].map(|port| Box::pin(page_from(port)));
        for page in &mut pages {
            cancel(page).await;
        }
        release.await;
        // The other two pages are not polled, so one that got the slot would keep it.
        let [running, queued, _, _, other] = &mut pages;
        let served = futures::future::join3(running, queued, other);
        tokio::time::timeout(Duration::from_secs(30), served).await.expect("its turn has come");
    });
}

#[test]
fn cancelled_defragmentation_is_reported_as_not_serving_until_it_ends() {
    runtime_with_one_blocking_thread().block_on(async {
        let node = one_with("--feature-gates StopGRPCServiceOnDefrag=true").await;
        let status = async || {
            let mut health = HealthClient::new(node.channel.clone());
            health.check(HealthCheckRequest::default()).await.expect("a status").get_ref().status()
        };
        assert_eq!(status().await, ServingStatus::Serving);
        let release = occupy_blocking_thread();
        let mut client = MaintenanceClient::new(client_service(&node.member));
        cancel(client.defragment(pb::DefragmentRequest {})).await;
        assert_eq!(status().await, ServingStatus::NotServing);
        release.await;
        assert_eq!(status().await, ServingStatus::Serving);
    });
}
