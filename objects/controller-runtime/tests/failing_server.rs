//! Tests which requests the controllers send to a failing API server, and how long they wait for an
//! unresponsive server. The tests use small loopback servers that misbehave on purpose.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use engram_controller_runtime::connect::connect_plainly;
use engram_controller_runtime::informer::reflector::{Update, follow};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, Patch, PatchParams, WatchParams};
use kube::{Client, ResourceExt};
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// The initial events of a streaming list, and the bookmark that ends them.
const STATE: &str = concat!(
    r#"{"type":"ADDED","object":{"apiVersion":"v1","kind":"ConfigMap","metadata":"#,
    r#"{"name":"one","namespace":"n","uid":"u","resourceVersion":"5"}}}"#,
    "\n",
    r#"{"type":"BOOKMARK","object":{"apiVersion":"v1","kind":"ConfigMap","metadata":"#,
    r#"{"resourceVersion":"7","annotations":{"k8s.io/initial-events-end":"true"}}}}"#,
    "\n",
);
const EXPIRED: &str = concat!(
    r#"{"type":"ERROR","object":{"kind":"Status","apiVersion":"v1","status":"Failure","#,
    r#""reason":"Expired","message":"too old resource version","code":410}}"#,
    "\n",
);

/// Reads the head of an HTTP request and returns its first line.
async fn read_request_line(stream: &mut TcpStream) -> Option<String> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.ok()?);
    }
    Some(String::from_utf8_lossy(&head).lines().next()?.to_owned())
}

/// Starts a server that responds to each request with the result of `respond` for the request line,
/// then closes the connection. Returns a client and a counter of the requests.
async fn server(respond: fn(&str) -> String) -> (Client, Arc<AtomicUsize>) {
    let listener = TcpListener::bind(("127.0.0.1", 0)).await.expect("a free port");
    let address = format!("http://{}", listener.local_addr().expect("an address"));
    let count = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&count);
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let Some(line) = read_request_line(&mut stream).await else { continue };
            counter.fetch_add(1, Ordering::Relaxed);
            let body = respond(&line);
            let text = format!(
                "HTTP/1.1 200 OK\r\ncontent-type: application/json\r\nconnection: close\r\n\
                 content-length: {}\r\n\r\n{body}",
                body.len()
            );
            stream.write_all(text.as_bytes()).await.expect("the client reads");
        }
    });
    (connect_plainly(&address).expect("a client"), count)
}

/// Watches ConfigMaps until the third request. Returns the time and the number of lists received.
async fn watch(respond: fn(&str) -> String) -> (Duration, usize) {
    let (client, count) = server(respond).await;
    let (stop, states) = (CancellationToken::new(), Arc::new(AtomicUsize::new(0)));
    let restarts = Arc::clone(&states);
    let following = follow(
        engram_controller_runtime::api::Api::<ConfigMap>::all(client),
        WatchParams::default(),
        stop.clone(),
        move |update| {
            if let Update::Restarted(state) = update {
                assert_eq!(state.first().map(ResourceExt::name_any).as_deref(), Some("one"));
                restarts.fetch_add(1, Ordering::Relaxed);
            }
        },
    );
    let began = Instant::now();
    let mut following = std::pin::pin!(following);
    while count.load(Ordering::Relaxed) < 3 {
        let step = tokio::time::timeout(Duration::from_millis(10), &mut following).await;
        assert!(step.is_err() && began.elapsed() < Duration::from_secs(60), "no third request");
    }
    (began.elapsed(), states.load(Ordering::Relaxed))
}

/// The sum of the first two backoff delays, without their jitter.
const TWO_DELAYS: Duration = Duration::from_millis(800 + 1600);

#[tokio::test]
async fn watch_backs_off_when_the_server_closes_it_immediately() {
    let state_once = |line: &str| match line.contains("sendInitialEvents=true") {
        true => STATE.to_owned(),
        false => String::new(),
    };
    let (time, states) = watch(state_once).await;
    assert!(time >= TWO_DELAYS, "{time:?}");
    assert_eq!(states, 1, "the watch goes on from where it was");
}

#[tokio::test]
async fn relist_backs_off_when_every_resource_version_is_expired() {
    let (time, states) = watch(|_| format!("{STATE}{EXPIRED}")).await;
    assert!(time >= TWO_DELAYS, "{time:?}");
    assert!(states >= 2, "each finished request relists");
}

/// Starts a server that never responds. Returns a client, and a channel that receives the
/// connection once a request has arrived.
async fn silent_server() -> (Client, tokio::sync::oneshot::Receiver<TcpStream>) {
    let listener = TcpListener::bind(("127.0.0.1", 0)).await.expect("a free port");
    let address = format!("http://{}", listener.local_addr().expect("an address"));
    let (requested, was_requested) = tokio::sync::oneshot::channel();
    tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.expect("a client");
        read_request_line(&mut stream).await.expect("a request");
        requested.send(stream).expect("the test waits");
    });
    (connect_plainly(&address).expect("a client"), was_requested)
}

/// Returns how long a call waits for a server that keeps the connection open and never responds.
async fn time_until_failure<T>(
    call: impl Future<Output = Result<T, kube::Error>>,
    requested: impl Future,
) -> Duration {
    let mut call = std::pin::pin!(call);
    let _connection = tokio::select! {
        _ = &mut call => panic!("the call ended before reaching the server"),
        connection = requested => connection,
    };
    // No more I/O will happen, so the clock can be paused and advanced automatically.
    tokio::time::pause();
    let began = Instant::now();
    assert!(call.await.is_err(), "the call times out");
    began.elapsed()
}

#[tokio::test]
async fn request_to_an_unresponsive_server_fails_within_a_minute() {
    let minute = Duration::from_secs(60);
    let (client, requested) = silent_server().await;
    let maps = Api::<ConfigMap>::namespaced(client, "n");
    assert!(time_until_failure(maps.get("one"), requested).await < minute, "a read");
    tokio::time::resume();
    let (client, requested) = silent_server().await;
    let maps = Api::<ConfigMap>::namespaced(client, "n");
    let (params, patch) = (PatchParams::default(), Patch::Merge(json!({ "data": {} })));
    assert!(
        time_until_failure(maps.patch("one", &params, &patch), requested).await < minute,
        "a write"
    );
    tokio::time::resume();
    let (client, requested) = silent_server().await;
    let maps = Api::<ConfigMap>::namespaced(client, "n");
    let params = WatchParams::default();
    assert!(
        time_until_failure(maps.watch(&params, "0"), requested).await < minute,
        "the opening of a watch"
    );
}
