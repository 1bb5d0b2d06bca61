//! Tests a server from startup to shutdown: its port, connections, bootstrap objects and limits.

use super::*;

/// Advances the clock of the server, which runs on this thread.
async fn advance_clock(time: Duration) {
    tokio::time::pause();
    tokio::time::advance(time).await;
    tokio::time::resume();
}

#[tokio::test]
async fn idle_connections_stay_open_for_at_least_85_seconds() {
    let started = TestServer::new(|_| {}).await;
    let stream = TokioIo::new(started.connect(b"http/1.1").await);
    let (mut sender, connection) = http1::handshake(stream).await.expect("HTTP/1.1");
    tokio::spawn(connection);
    for idle_seconds in [0, 11, 85] {
        advance_clock(Duration::from_secs(idle_seconds)).await;
        let request = http::Request::get("/livez").header("host", "x");
        let request = request.header("authorization", "Bearer secret");
        let request = request.body(Full::new(Bytes::new())).expect("a request");
        let response = sender.send_request(request).await.expect("the connection is there");
        assert_eq!(response.status(), 200, "after {idle_seconds} s");
        response.into_body().collect().await.expect("all of it");
    }
}

#[tokio::test]
async fn an_idle_http2_connection_is_closed_but_one_with_a_watch_is_kept() {
    let started = TestServer::new(|_| {}).await;
    let open = async |path: &str| {
        let stream = TokioIo::new(started.connect(b"h2").await);
        let (mut sender, connection) =
            http2::handshake(TokioExecutor::new(), stream).await.expect("HTTP/2");
        let connection = tokio::spawn(connection);
        let request = http::Request::get(format!("https://localhost{path}"));
        let request = request.header("authorization", "Bearer secret");
        let request = request.body(Full::new(Bytes::new())).expect("a request");
        let response = sender.send_request(request).await.expect("a response");
        (sender, connection, response)
    };
    let (mut watcher, _, _watch) = open("/api/v1/configmaps?watch=true").await;
    let (_sender, idle, _) = open("/livez").await;
    let mut without_preface = started.connect(b"h2").await;
    let silent = tokio::spawn(async move { without_preface.read_to_end(&mut Vec::new()).await });
    // The steps are short, and each has a round trip, so that the clients respond to all pings.
    for step in 0..60 {
        assert!(step > 15 || !idle.is_finished(), "closed after {step} steps");
        advance_clock(Duration::from_secs(4)).await;
        assert_eq!(started.get("/livez").await.code, 200);
    }
    let request = http::Request::get("https://localhost/livez").body(Full::new(Bytes::new()));
    watcher.send_request(request.expect("a request")).await.expect("it is still open");
    tokio::time::timeout(TIMEOUT, idle).await.expect("closed").expect("no panic").expect("GOAWAY");
    drop(tokio::time::timeout(TIMEOUT, silent).await.expect("closed"));
}

#[tokio::test]
async fn an_in_flight_request_completes_during_shutdown() {
    let started = TestServer::new(|_| {}).await;
    let mut stream = started.connect(b"http/1.1").await;
    let object = br#"{"metadata":{"name":"late"}}"#;
    let head = format!(
        "POST /api/v1/namespaces/default/configmaps HTTP/1.1\r\nhost: x\r\nauthorization: Bearer \
         secret\r\ncontent-type: application/json\r\ncontent-length: {}\r\n\r\n",
        object.len()
    );
    stream.write_all(head.as_bytes()).await.expect("sent");
    stream.write_all(&object[..9]).await.expect("sent");
    stream.flush().await.expect("sent");
    // Send a request on another connection. Once it returns, the server has begun the first
    // request.
    assert_eq!(started.get("/livez").await.code, 200);
    let address = started.server.address();
    let stopping = tokio::spawn(started.server.stop());
    while TcpStream::connect(address).await.is_ok() {
        tokio::task::yield_now().await;
    }
    // Simulate a client on a slow network.
    advance_clock(Duration::from_secs(30)).await;
    stream.write_all(&object[9..]).await.expect("sent");
    let mut response = String::new();
    stream.read_to_string(&mut response).await.expect("a response");
    assert!(response.starts_with("HTTP/1.1 201 "), "{response}");
    tokio::time::timeout(TIMEOUT, stopping).await.expect("in time").expect("no panic");
}

#[tokio::test]
async fn kubernetes_service_endpoints_list_the_running_servers() {
    let storage = Arc::new(MemoryStorage::default());
    let at = |ip: [u8; 4]| {
        TestServer::with_storage(storage.clone(), move |options| {
            options.advertise = Some(ip.into())
        })
    };
    let (one, two) = (at([192, 0, 2, 7]).await, at([192, 0, 2, 8]).await);
    let addresses = async || {
        let path = "/api/v1/namespaces/default/endpoints/kubernetes";
        let endpoints = one.get(path).await.json()["subsets"][0]["addresses"].clone();
        let path = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/kubernetes";
        let slice = one.get(path).await.json();
        let ips = endpoints.as_array().into_iter().flatten().map(|it| it["ip"].clone());
        let ips: Vec<Value> = ips.collect();
        let of_slice = slice["endpoints"].as_array().into_iter().flatten();
        assert_eq!(of_slice.map(|it| it["addresses"][0].clone()).collect::<Vec<_>>(), ips);
        ips
    };
    assert_eq!(addresses().await, ["192.0.2.7", "192.0.2.8"]);
    two.server.stop().await;
    assert_eq!(addresses().await, ["192.0.2.7"]);
}

#[tokio::test]
async fn bootstrap_objects_exist_after_startup() {
    let server = TestServer::new(|options| options.advertise = Some([192, 0, 2, 7].into())).await;
    let part = |response: &WholeResponse, path: &str| response.json().pointer(path).cloned();
    let service = server.get("/api/v1/namespaces/default/services/kubernetes").await;
    assert_eq!(part(&service, "/spec/clusterIP"), Some("10.0.0.1".into()));
    let endpoints = server.get("/api/v1/namespaces/default/endpoints/kubernetes").await;
    assert_eq!(part(&endpoints, "/subsets/0/addresses/0/ip"), Some("192.0.2.7".into()));
    for path in [
        "/api/v1/namespaces/kube-system",
        "/api/v1/namespaces/kube-public",
        "/api/v1/namespaces/kube-node-lease",
        "/apis/scheduling.k8s.io/v1/priorityclasses/system-node-critical",
        "/apis/networking.k8s.io/v1/servicecidrs/kubernetes",
        "/api/v1/namespaces/kube-system/configmaps/extension-apiserver-authentication",
    ] {
        assert_eq!(server.get(path).await.code, 200, "{path}");
    }
}

#[tokio::test]
async fn writes_over_the_in_flight_limit_get_429_while_reads_succeed() {
    let server =
        TestServer::new(|options| (options.fairness, options.writes_max) = (false, 0)).await;
    let path = "/api/v1/namespaces/default/configmaps";
    let response = server.request("POST", path, &[JSON], r#"{"metadata":{"name":"a"}}"#).await;
    assert_eq!((response.code, response.header("retry-after")), (429, "1"));
    assert_eq!(server.get(path).await.code, 200);
}

/// This test measures the duration of a shutdown, and binds a port that it has released.
mod alone {
    use super::*;

    #[tokio::test]
    async fn a_second_server_cannot_bind_the_port_until_the_first_stops() {
        let first = TestServer::new(|_| {}).await;
        let address = first.server.address();
        let folder = tempfile::tempdir().expect("a folder");
        let second = async |folder: &Path| {
            serve(Options::new(address, folder.into()), Arc::new(MemoryStorage::default())).await
        };
        let error = second(folder.path()).await.expect_err("it is taken").to_string();
        assert!(error.contains("cannot listen on 127.0.0.1"), "{error}");
        let began = Instant::now();
        first.server.stop().await;
        assert!(began.elapsed() < Duration::from_secs(1), "{:?}", began.elapsed());
        second(folder.path()).await.expect("it is free").stop().await;
    }
}

#[tokio::test]
async fn server_writes_heartbeats_only_while_another_server_counts_them() {
    const ENDPOINTS: &str = "/api/v1/namespaces/default/endpoints/kubernetes";
    let storage = Arc::new(MemoryStorage::default());
    let configure = |options: &mut Options| {
        options.advertise = Some([192, 0, 2, 7].into());
        options.heartbeat = Some(Duration::from_millis(20));
    };
    let server = TestServer::with_storage(Arc::clone(&storage), configure).await;
    // Each round restores the endpoints.
    let read_after_rounds = async |rounds| {
        for _ in 0..rounds {
            assert_eq!(server.request("DELETE", ENDPOINTS, &[], "").await.code, 200);
            server.get_until(ENDPOINTS, |response| response.code == 200).await;
        }
        let own = storage.get("/masterleases/192.0.2.7").await.expect("read");
        own.stored.expect("the key exists").revision
    };
    let alone = read_after_rounds(2).await;
    assert_eq!(read_after_rounds(8).await, alone);

    let silent = "/masterleases/192.0.2.9";
    storage.create(silent, "{}".into(), None).await.expect("created");
    assert!(read_after_rounds(2).await > alone);
    let alone_again = read_after_rounds(6).await;
    assert_eq!(storage.get(silent).await.expect("read").stored, None);
    assert_eq!(read_after_rounds(4).await, alone_again);
}
