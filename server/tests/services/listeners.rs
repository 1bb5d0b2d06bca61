//! Behavior common to all RPCs and HTTP endpoints: unknown paths, metadata, health and metrics.

mod http2;

use crate::support::{cluster, eventually, http, one};
use proto::etcdserverpb as pb;
use services::etcdserverpb::maintenance_client::MaintenanceClient;
use tonic::metadata::MetadataValue;
use tonic::{Code, Request, Status};

/// Calls any path with an empty message.
async fn call(node: &crate::support::TestMember, path: &'static str) -> Result<(), Status> {
    let mut client = tonic::client::Grpc::new(node.channel.clone());
    client.ready().await.expect("connected");
    let codec = tonic_prost::ProstCodec::<pb::StatusRequest, pb::StatusRequest>::default();
    let path = ::http::uri::PathAndQuery::from_static(path);
    client.unary(Request::new(pb::StatusRequest {}), path, codec).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unknown_rpcs_return_unimplemented() {
    let node = one().await;
    for path in ["/etcdserverpb.KV/Bogus", "/bogus.Service/Call"] {
        let rejected = call(&node, path).await.expect_err("rejected");
        assert_eq!(rejected.code(), Code::Unimplemented, "{path}");
        assert!(!rejected.message().is_empty(), "{path}");
    }
    let rejected = call(&node, "/etcdserverpb.Auth/Authenticate").await.expect_err("rejected");
    assert_eq!(rejected.message(), "etcdserver: authentication is not enabled");
    call(&node, "/etcdserverpb.Auth/AuthStatus").await.expect("a status");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn grpc_health_check_and_list_succeed() {
    let node = one().await;
    call(&node, "/grpc.health.v1.Health/Check").await.expect("serving");
    call(&node, "/grpc.health.v1.Health/List").await.expect("listed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn health_of_an_unknown_service_is_reported_as_in_etcd() {
    use tonic_health::pb::HealthCheckRequest;
    use tonic_health::pb::health_check_response::ServingStatus;
    use tonic_health::pb::health_client::HealthClient;
    let node = one().await;
    let mut health = HealthClient::new(node.channel.clone());
    let build_request = |service: &str| HealthCheckRequest { service: service.to_owned() };
    let rejected = health.check(build_request("etcdserverpb.KV")).await.expect_err("rejected");
    assert_eq!((rejected.code(), rejected.message()), (Code::NotFound, "unknown service"));
    for (name, state) in [("", ServingStatus::Serving), ("x", ServingStatus::ServiceUnknown)] {
        let mut updates = health.watch(build_request(name)).await.expect("a response").into_inner();
        let first = updates.message().await.expect("open").expect("a state");
        assert_eq!(first.status(), state, "{name}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn grpc_reflection_lists_services_and_descriptors() {
    use tonic_reflection::pb::v1::ServerReflectionRequest;
    use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;
    use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;
    use tonic_reflection::pb::v1::server_reflection_response::MessageResponse;
    let node = one().await;
    let mut client = ServerReflectionClient::new(node.channel.clone());
    let build_request =
        |message| ServerReflectionRequest { host: String::new(), message_request: Some(message) };
    let requests = tokio_stream::iter([
        build_request(MessageRequest::ListServices(String::new())),
        build_request(MessageRequest::FileContainingSymbol("etcdserverpb.KV".to_owned())),
    ]);
    let responses = client.server_reflection_info(requests).await.expect("a response");
    let mut responses = responses.into_inner();
    let mut next = async || {
        let response = responses.message().await.expect("open").expect("a response");
        response.message_response.expect("not empty")
    };
    let MessageResponse::ListServicesResponse(list) = next().await else { panic!("a list") };
    let names: Vec<_> = list.service.iter().map(|service| service.name.as_str()).collect();
    for name in ["etcdserverpb.KV", "v3lockpb.Lock", "grpc.health.v1.Health"] {
        assert!(names.contains(&name), "{names:?}");
    }
    let own = Vec::from_iter(names.into_iter().filter(|name| name.contains("engram")));
    assert_eq!(own, ["engram.admin.Admin"]);
    let MessageResponse::FileDescriptorResponse(_) = next().await else { panic!("a file") };
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn responses_are_compressed_only_for_compressed_requests() {
    use tonic::codec::CompressionEncoding::Gzip;
    let node = one().await;
    node.put("a", &"b".repeat(100_000)).await;
    let range = pb::RangeRequest { key: "a".into(), ..Default::default() };
    for (client, encoding) in [
        (node.kv().send_compressed(Gzip).accept_compressed(Gzip), Some("gzip")),
        (node.kv().accept_compressed(Gzip), None),
    ] {
        let mut client = client;
        let response = client.range(range.clone()).await.expect("a response");
        let used_encoding =
            response.metadata().get("grpc-encoding").map(|value| value.to_str().expect("text"));
        assert_eq!(used_encoding, encoding);
        assert_eq!(response.into_inner().kvs[0].value.len(), 100_000);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn http_endpoints_respond_like_etcd() {
    let node = one().await;
    let rows = [
        ("/health", 200, "{\"health\":\"true\",\"reason\":\"\"}"),
        ("/health?serializable=true", 200, "{\"health\":\"true\",\"reason\":\"\"}"),
        ("/livez", 200, "ok\n"),
        ("/livez?verbose", 200, "[+]serializable_read ok\nok\n"),
        ("/livez/serializable_read", 200, "ok\n"),
        (
            "/readyz?verbose&exclude=non_learner&exclude=bogus",
            200,
            "[+]data_corruption ok\n[+]serializable_read ok\n[+]linearizable_read ok\nok\n",
        ),
        ("/readyz/linearizable_read?verbose", 200, "[+]linearizable_read ok\nok\n"),
        (
            "/version",
            200,
            concat!(
                r#"{"etcdserver":"3.7.3","etcdcluster":"3.7.0","storage":"3.7.0","engram":""#,
                env!("CARGO_PKG_VERSION"),
                r#""}"#
            ),
        ),
        ("/bogus", 404, "404 page not found\n"),
        ("/debug/pprof/", 404, "404 page not found\n"),
        ("/v3/bogus", 404, "{\"code\":5,\"message\":\"Not Found\"}"),
        ("/v3/kv/range", 501, "{\"code\":12,\"message\":\"Method Not Allowed\"}"),
    ];
    for (path, code, body) in rows {
        assert_eq!(http(&node.address, "GET", path).await, (code, body.to_owned()), "{path}");
    }
    for path in ["/health", "/livez", "/version", "/readyz/non_learner"] {
        let rejected = http(&node.address, "POST", path).await;
        assert_eq!(rejected, (405, "Method Not Allowed\n".to_owned()), "{path}");
    }
    // Compat: etcd ignores the HTTP method on `/metrics`.
    assert_eq!(http(&node.address, "POST", "/metrics").await.0, 200);
    assert_eq!(http(&node.address, "OPTIONS", "/bogus").await, (200, String::new()));
    let (code, body) = http(&node.address, "GET", "//health").await;
    assert_eq!((code, body.trim()), (307, "<a href=\"/health\">Temporary Redirect</a>."));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn debug_vars_reports_the_command_line_and_raft_status() {
    let node = one().await;
    let (code, page) = http(&node.address, "GET", "/debug/vars").await;
    assert_eq!(code, 200);
    let page: serde_json::Value = serde_json::from_str(&page).expect("JSON");
    assert!(page["cmdline"].as_array().is_some_and(|args| !args.is_empty()), "{page}");
    let id = format!("{:x}", node.member.ids().member_id);
    let raft = &page["raft.status"];
    assert_eq!((raft["id"].as_str(), raft["lead"].as_str()), (Some(&*id), Some(&*id)), "{page}");
    assert_eq!(raft["raftState"], "StateLeader");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn state_endpoint_reports_applied_index_revision_and_digest() {
    let node = one().await;
    let fetch_state = async || {
        let (code, page) = http(&node.address, "GET", "/engram/state").await;
        assert_eq!(code, 200);
        serde_json::from_str::<serde_json::Value>(&page).expect("JSON")
    };
    let before = fetch_state().await;
    node.put("a", "1").await;
    let after = fetch_state().await;
    for field in ["applied_index", "revision", "digest"] {
        assert!(!after[field].is_null() && before[field] != after[field], "{field}: {after}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metrics_have_etcds_names_from_the_first_scrape() {
    let node = one().await;
    node.put("a", "1").await;
    http(&node.address, "GET", "/livez").await;
    let (code, page) = http(&node.address, "GET", "/metrics").await;
    assert_eq!(code, 200);
    // Compat: labels are in etcd's order, and a `# TYPE` line has the family's full name.
    let put = "grpc_method=\"Put\",grpc_service=\"etcdserverpb.KV\",grpc_type=\"unary\"";
    let watch =
        "grpc_method=\"Watch\",grpc_service=\"etcdserverpb.Watch\",grpc_type=\"bidi_stream\"";
    let live = "name=\"serializable_read\",status=\"success\",type=\"livez\"";
    for line in [
        "etcd_server_has_leader 1".to_owned(),
        "etcd_server_is_leader 1".to_owned(),
        "etcd_server_leader_changes_seen_total 1".to_owned(),
        "etcd_debugging_mvcc_current_revision 2".to_owned(),
        format!("etcd_server_healthchecks_total{{{live}}} 1"),
        format!("grpc_server_started_total{{{put}}} 1"),
        format!("grpc_server_handled_total{{grpc_code=\"OK\",{put}}} 1"),
        format!("grpc_server_handled_total{{grpc_code=\"OK\",{watch}}} 0"),
        "# TYPE grpc_server_handled_total counter".to_owned(),
        "etcd_cluster_version{cluster_version=\"3.7\"} 1".to_owned(),
        "etcd_mvcc_put_total 1".to_owned(),
        "etcd_server_request_duration_seconds_count{success=\"true\",type=\"Put\"} 1".to_owned(),
        format!("grpc_server_handling_seconds_count{{{put}}} 1"),
    ] {
        assert!(
            page.lines().any(|page_line| page_line == line),
            "{line} is missing in
{page}"
        );
    }
    for name in [
        "etcd_server_proposals_committed_total",
        "etcd_server_proposals_applied_total",
        "etcd_server_proposals_failed_total",
        "etcd_server_proposals_pending",
        "etcd_server_quota_backend_bytes",
        "etcd_mvcc_db_total_size_in_bytes",
        "etcd_mvcc_db_total_size_in_use_in_bytes",
        "etcd_network_client_grpc_sent_bytes_total",
        "etcd_network_client_grpc_received_bytes_total",
        "etcd_disk_wal_fsync_duration_seconds_bucket",
        "process_resident_memory_bytes",
    ] {
        assert!(page.lines().any(|page_line| page_line.starts_with(name)), "{name} is missing");
    }
    assert!(!page.contains("_total_total"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_api_version_that_is_not_utf8_is_rejected() {
    let node = one().await;
    let mut request = Request::new(pb::RangeRequest { key: "a".into(), ..Default::default() });
    request.metadata_mut().insert("client-api-version", MetadataValue::from_static("3.7"));
    node.kv().range(request).await.expect("text is accepted");
    let mut request = Request::new(pb::RangeRequest { key: "a".into(), ..Default::default() });
    let no_text = MetadataValue::try_from(&[0xff, 0xfe][..]).expect("HTTP allows it");
    request.metadata_mut().insert("client-api-version", no_text);
    let rejected = node.kv().range(request).await.expect_err("rejected");
    assert_eq!(rejected.message(), "etcdserver: invalid client api version");
}

fn with_leader<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("hasleader", MetadataValue::from_static("true"));
    request
}

#[tokio::test(start_paused = true)]
async fn calls_and_streams_that_require_a_leader_fail_without_one() {
    let mut nodes = cluster(3).await;
    let last = nodes.remove(0);
    let requests = tokio_stream::pending::<pb::WatchRequest>();
    let stream = last.watch().watch(with_leader(requests)).await.expect("there is a leader");
    for node in &nodes {
        node.member.stop().await;
    }
    let range = pb::RangeRequest { key: "a".into(), serializable: true, ..Default::default() };
    let rejected = eventually("a rejection", || {
        let (mut kv, request) = (last.kv(), with_leader(range.clone()));
        async move { kv.range(request).await.err() }
    })
    .await;
    let no_leader = (Code::Unavailable, "etcdserver: no leader");
    assert_eq!((rejected.code(), rejected.message()), no_leader);
    last.kv().range(range).await.expect("succeeds without hasleader");
    let ended = stream.into_inner().message().await.expect_err("the stream ends");
    assert_eq!((ended.code(), ended.message()), no_leader);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stop_does_not_end_a_snapshot_in_flight() {
    let node = one().await;
    // An in-process call has no connection, so it has no time limit when the member stops.
    let mut client = MaintenanceClient::new(engram_server::client_service(&node.member));
    let mut stream = client.snapshot(pb::SnapshotRequest {}).await.expect("begun").into_inner();
    node.member.stop().await;
    let mut file = Vec::new();
    while let Some(piece) = stream.message().await.expect("the stream goes on") {
        file.extend_from_slice(&piece.blob);
    }
    bbolt::check_trailer(&file.as_slice()).expect("the file is complete");
}
