//! Tests requests with a foreign `Origin` or `Host` header. `jepsen-like-tests/store/console` sends
//! them from a browser.

use peer_service::peer_client::PeerClient;
use proto::etcdserverpb as pb;
use rustix::process::Signal;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tonic::transport::Channel;
use tonic::{Code, Request};

use crate::support::*;

const PUT: &str = "POST /v3/kv/put";
const WEBSOCKET: &str = "Connection: Upgrade\r\nUpgrade: websocket\r\n\
    Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n";

/// Sends a request that a web page could send without a CORS preflight, and returns the response's
/// status. A POST writes the key `page`, and the watch is a WebSocket.
async fn status(port: u16, request: &str, host: &str, origin: Option<&str>) -> u16 {
    let body = if request == PUT { r#"{"key": "cGFnZQ=="}"# } else { "" };
    let origin = origin.map(|origin| format!("Origin: {origin}\r\n")).unwrap_or_default();
    let upgrade = if request.ends_with("/watch") { WEBSOCKET } else { "" };
    let text = format!(
        "{request} HTTP/1.1\r\nHost: {host}:{port}\r\n{origin}{upgrade}\
         Content-Type: text/plain\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    let mut stream = TcpStream::connect(("127.0.0.1", port)).await.expect("open");
    stream.write_all(text.as_bytes()).await.expect("sent");
    let mut line = String::new();
    BufReader::new(stream).read_line(&mut line).await.expect("text");
    line.split(' ').nth(1).and_then(|status| status.parse().ok()).expect("a status")
}

fn from_a_page<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("origin", "https://page.example".parse().expect("valid"));
    request
}

#[tokio::test]
async fn dev_rejects_foreign_origins_and_hosts_on_every_path() {
    for (nodes, last_member) in [("1", 0), ("3", 200)] {
        let folder = tempfile::tempdir().expect("a folder");
        let flags = ["--no-kubernetes", "--nodes", nodes];
        let (dev, _) = start_dev(folder.path(), free_ports(), &flags).await;
        let port = dev.port + last_member;
        let [own, rebound] = ["127.0.0.1", "page.example"].map(|it| format!("http://{it}:{port}"));
        let requests =
            [PUT, "OPTIONS /v3/kv/put", "GET /v3/watch", "GET /metrics", "GET /console/"];
        for request in requests {
            for origin in ["https://page.example", "null", "http://127.0.0.1:1", "http://127.0.0.1"]
            {
                let status = status(port, request, "127.0.0.1", Some(origin)).await;
                assert_eq!(status, 403, "{request} from {origin}");
            }
            for host in ["page.example", "localhost.page.example", "127.0.0.1.page.example"] {
                assert_eq!(status(port, request, host, None).await, 421, "{request} for {host}");
            }
            assert_eq!(status(port, request, "page.example", Some(&rebound)).await, 421);
        }
        let put = pb::PutRequest { key: "page".into(), ..Default::default() };
        let rejected = dev.kv().await.put(from_a_page(put)).await.expect_err("it is foreign");
        assert_eq!(rejected.code(), Code::PermissionDenied, "{rejected}");
        assert_eq!(dev.get("page").await, None);

        for request in requests {
            let served = if request.ends_with("/watch") { 101 } else { 200 };
            assert_eq!(status(port, request, "127.0.0.1", Some(&own)).await, served, "{request}");
            assert_eq!(status(port, request, "localhost", None).await, served, "{request}");
        }
        assert!(dev.get("page").await.is_some());
    }
}

#[tokio::test]
async fn dev_serves_the_origins_and_hosts_that_its_flags_allow() {
    for (cors, hosts, others) in
        [("https://app.example:443", "a", [403, 421]), ("*", "*", [200; 2])]
    {
        let folder = tempfile::tempdir().expect("a folder");
        let flags = ["--no-kubernetes", "--cors", cors, "--host-whitelist", hosts];
        let (dev, _) = start_dev(folder.path(), free_ports(), &flags).await;
        assert_eq!(status(dev.port, PUT, "a", Some("https://app.example")).await, 200);
        let origin = status(dev.port, PUT, "localhost", Some("https://page.example")).await;
        assert_eq!([origin, status(dev.port, PUT, "page.example", None).await], others);
    }
}

#[tokio::test]
async fn member_rejecting_foreign_requests_accepts_advertised_hosts_on_every_port() {
    let (folder, port) = (tempfile::tempdir().expect("a folder"), free_ports());
    let more = format!(
        "--reject-foreign-requests --advertise-client-urls http://store.example:{port} \
         --listen-metrics-urls http://127.0.0.1:{}",
        port + 100
    );
    let _member = start_member(folder.path(), port, &more).await;
    for (port, request) in [(port, PUT), (port + 100, "GET /metrics")] {
        for host in ["store.example", "localhost", "192.0.2.1", "[::1]"] {
            assert_eq!(status(port, request, host, None).await, 200, "{request} for {host}");
        }
        assert_eq!(status(port, request, "page.example", None).await, 421);
        assert_eq!(status(port, request, "localhost", Some("null")).await, 403);
    }
    // A gRPC client may send another member's host name as the authority.
    let channel = Channel::from_shared(format!("http://127.0.0.1:{port}")).expect("a URL");
    let channel = channel.origin("http://other.example".parse().expect("a URL")).connect_lazy();
    let put = pb::PutRequest { key: "key".into(), ..Default::default() };
    services::etcdserverpb::kv_client::KvClient::new(channel).put(put).await.expect("served");
}

#[tokio::test]
async fn peer_port_rejects_requests_from_web_pages() {
    let (folder, port) = (tempfile::tempdir().expect("a folder"), free_ports());
    let _member = start_member(folder.path(), port, "").await;
    let channel = Channel::from_shared(format!("http://127.0.0.1:{}", port + 1)).expect("a URL");
    let mut peer = PeerClient::new(channel.connect_lazy());
    let hello = raft_proto::peer::HelloRequest::default;
    peer.hello(hello()).await.expect("a peer is served");
    let rejected = peer.hello(from_a_page(hello())).await.expect_err("a page is not");
    assert_eq!(rejected.code(), Code::PermissionDenied, "{rejected}");
}

#[tokio::test]
async fn server_allows_any_origin_by_default_like_etcd_and_logs_a_warning() {
    let protected = "--reject-foreign-requests";
    for (flag, is_open) in
        [("", true), (protected, false), (&format!("{protected} --cors=*"), true)]
    {
        let (folder, port) = (tempfile::tempdir().expect("a folder"), free_ports());
        let log = folder.path().join("log");
        let more = format!("{flag} --log-outputs=stderr,{}", log.display());
        let mut member = start_member(&folder.path().join("data"), port, &more).await;
        let status = status(port, PUT, "localhost", Some("https://page.example")).await;
        member.stop(Signal::TERM).await;
        let warns = std::fs::read_to_string(log).expect("a log").contains("any web page");
        assert_eq!((status == 200, warns), (is_open, is_open), "{flag}");
    }
}
