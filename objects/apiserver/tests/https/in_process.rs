//! Tests that a client in the server's process is treated like a client with a socket.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

use api_storage::storage::WriteProgress;
use apiserver::rest::{DenyList, InProcessConnection};
use apiserver::serve::AuthorizationMode;
use futures::FutureExt as _;
use http::Request;
use tokio::sync::Barrier;
use tokio::time::timeout;

use super::faults::FaultyStorage;
use super::*;

const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const WATCH: &str = "/api/v1/namespaces?watch=true";

/// Connects with the certificate of the controllers.
fn connect(started: &TestServer) -> InProcessConnection {
    let path = started._folder.path().join("controller-manager.crt");
    let certificate = CertificateDer::from_pem_file(path).expect("a certificate");
    started.server.in_process_service().connect(&[certificate])
}

fn get(path: &str) -> Request<Bytes> {
    Request::get(path).body(Bytes::new()).expect("a request")
}

fn create(name: &str) -> Request<Bytes> {
    let object = serde_json::json!({"metadata": {"name": name}}).to_string();
    Request::post(MAPS).header(JSON.0, JSON.1).body(object.into()).expect("a request")
}

async fn send(connection: &InProcessConnection, request: Request<Bytes>) -> u16 {
    connection.clone().send(request).await.expect("a response").status().as_u16()
}

/// Starts a server whose creation of the object `held` passes the barrier twice.
async fn start_holding() -> (TestServer, Arc<Barrier>) {
    let barrier = Arc::new(Barrier::new(2));
    let shared = Arc::clone(&barrier);
    let storage = FaultyStorage(MemoryStorage::default(), move |key: String| {
        let barrier = Arc::clone(&shared);
        async move {
            if key.ends_with("/held") {
                WriteProgress::mark_started();
                barrier.wait().await;
                barrier.wait().await;
            }
            Ok(())
        }
    });
    (TestServer::with_storage(Arc::new(storage), |_| {}).await, barrier)
}

#[tokio::test]
async fn request_has_only_the_permissions_of_its_certificate() {
    let started = TestServer::new(|it| it.authorization = vec![AuthorizationMode::Rbac]).await;
    let connection = connect(&started);
    assert_eq!(send(&connection, get(MAPS)).await, 200);
    assert_eq!(send(&connection, create("a")).await, 403);
    let service = started.server.in_process_service();
    assert!([401, 403].contains(&send(&service.connect(&[]), get(MAPS)).await));
    let foreign = rcgen::generate_simple_self_signed([]).expect("issued").cert.der().clone();
    assert_eq!(send(&service.connect(&[foreign]), get(MAPS)).await, 401);
}

#[tokio::test]
async fn write_that_is_dropped_before_it_reaches_the_store_has_no_effect() {
    let started = TestServer::new(|_| {}).await;
    let connection = connect(&started);
    // The server shares this thread, so its task exists but has not run.
    assert!(connection.clone().send(create("a")).now_or_never().is_none());
    assert_eq!(send(&connection, create("b")).await, 201);
    assert_eq!(send(&connection, create("a")).await, 201);
}

#[tokio::test]
async fn write_that_has_reached_the_store_outlives_the_runtime_of_its_client() {
    let (started, barrier) = start_holding().await;
    let client = tokio::runtime::Runtime::new().expect("a runtime");
    let request = client.spawn(connect(&started).send(create("held")));
    barrier.wait().await;
    client.shutdown_background();
    assert!(request.await.is_err_and(|error| error.is_cancelled()));
    let path = format!("{MAPS}/held");
    assert_eq!(started.get(&path).await.code, 404);
    timeout(TIMEOUT, barrier.wait()).await.expect("the write still runs");
    started.get_until(&path, |response| response.code == 200).await;
}

#[tokio::test]
async fn dropping_the_body_of_an_idle_watch_ends_the_watch() {
    let started = TestServer::new(|_| {}).await;
    let has_watch = |page: &WholeResponse| {
        let is_one = |it: &str| it.starts_with("apiserver_longrunning") && it.ends_with(" 1");
        String::from_utf8_lossy(&page.body).lines().any(is_one)
    };
    let watch = connect(&started).send(get(WATCH)).await.expect("a response");
    started.get_until("/metrics", has_watch).await;
    drop(watch);
    started.get_until("/metrics", |page| !has_watch(page)).await;
}

#[tokio::test]
async fn stopping_server_ends_watches_rejects_new_requests_and_completes_open_ones() {
    let (started, barrier) = start_holding().await;
    let connection = connect(&started);
    let watch = connection.clone().send(get(WATCH)).await.expect("a response");
    let open = tokio::spawn(connection.clone().send(create("held")));
    barrier.wait().await;
    let stopping = tokio::spawn(started.server.stop());
    timeout(TIMEOUT, watch.collect()).await.expect("it ends").expect("without an error");
    let error = connection.send(get(MAPS)).await.expect_err("rejected");
    assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
    assert!(!stopping.is_finished());
    barrier.wait().await;
    assert_eq!(open.await.expect("no panic").expect("a response").status(), 201);
    timeout(TIMEOUT, stopping).await.expect("in time").expect("no panic");
}

#[derive(Debug, Default)]
struct CertificateSwitch(AtomicBool);

impl DenyList for CertificateSwitch {
    fn denies_certificate(&self, _: &str, _: &str) -> bool {
        self.0.load(Ordering::SeqCst)
    }

    fn denies_node(&self, _: &str) -> bool {
        false
    }
}

#[tokio::test]
async fn revocation_breaks_a_watch_and_rejects_new_requests() {
    let revoked = Arc::new(CertificateSwitch::default());
    let started = TestServer::new(|options| options.deny_list = Some(revoked.clone())).await;
    let connection = connect(&started);
    let watch = connection.clone().send(get(WATCH)).await.expect("a response");
    revoked.0.store(true, Ordering::SeqCst);
    assert_eq!(send(&connection, get(MAPS)).await, 401);
    let error = timeout(TIMEOUT, watch.collect()).await.expect("it ends").expect_err("broken");
    assert_eq!(error.kind(), io::ErrorKind::ConnectionReset);
}
