//! Tests the server's measurable costs per request: memory, system calls and thread priority.

use std::path::Path;

use futures::StreamExt as _;
use proto::etcdserverpb as pb;

use crate::support::*;

/// Overwrites 100 keys with 256-byte values, from many concurrent clients.
async fn overwrite(server: &Server, puts: u64) {
    let kv = server.kv().await;
    let puts = futures::stream::iter(0..puts).for_each_concurrent(64, |number| {
        let mut kv = kv.clone();
        async move {
            let key = format!("/registry/leases/node-{:020}", number % 100).into();
            let request =
                pb::PutRequest { key, value: vec![b'v'; 256].into(), ..Default::default() };
            kv.put(request).await.expect("accepted");
        }
    });
    puts.await;
}

/// Returns the server's anonymous resident memory, in bytes.
fn memory_bytes(server: &Server) -> u64 {
    server.read_proc_number("status", "RssAnon:") * 1024
}

#[tokio::test]
async fn put_retains_only_its_own_bytes_and_not_the_receive_buffer() {
    const PUTS: u64 = 3000;
    let (_folder, server) = new_member("").await;
    overwrite(&server, PUTS / 5).await;
    let before = memory_bytes(&server);
    overwrite(&server, PUTS).await;
    let each = memory_bytes(&server).saturating_sub(before) / PUTS;
    // Each put keeps its entry in the log cache, its unflushed row and the key's history.
    assert!(each < 2048, "{each} bytes for each put of 300");
}

/// Returns the number of write system calls that the server has made (proc(5): `syscw`).
fn writes(server: &Server) -> u64 {
    server.read_proc_number("io", "syscw:")
}

/// Waits until the log has preallocated its spare segment, which takes thousands of writes.
async fn wait_for_spare_segment(data_dir: &Path) {
    let length = |name| data_dir.join("member/raft").join(name).metadata().map(|it| it.len()).ok();
    let segment_bytes = length("0000000000000001.log").expect("the first segment");
    wait_until("a spare segment", async || length("spare-1") == Some(segment_bytes)).await;
}

#[tokio::test]
async fn response_and_its_trailers_are_sent_in_one_system_call() {
    const GETS: u64 = 500;
    let (folder, server) = new_member("").await;
    server.put("k", &"v".repeat(1000)).await;
    wait_for_spare_segment(folder.path()).await;
    let mut kv = server.kv().await;
    let before = writes(&server);
    for _ in 0..GETS {
        let request = pb::RangeRequest { key: "k".into(), ..Default::default() };
        kv.range(request).await.expect("a response");
    }
    let each = (writes(&server) - before) as f64 / GETS as f64;
    // Allow some slack, because logging, the metrics thread and others also write occasionally.
    assert!(each < 1.5, "{each} system calls per response");
}

#[tokio::test]
async fn threads_for_large_responses_have_lower_priority_than_client_threads() {
    let (_folder, server) = new_member("").await;
    let pid = server.child.id().expect("it runs");
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).expect("procfs");
    let stats = threads.map(|thread| {
        let stat = thread.expect("a thread").path().join("stat");
        std::fs::read_to_string(stat).unwrap_or_default()
    });
    // proc(5): field 2 is the thread name in parentheses, and field 19 is the nice value.
    let niceness = |wanted: &str, stats: &[String]| {
        let stat = stats.iter().find(|stat| stat.contains(&format!("({wanted})")));
        let (_, fields) = stat.expect(wanted).rsplit_once(") ").expect("a stat");
        fields.split(' ').nth(16).and_then(|field| field.parse::<i32>().ok()).expect("a number")
    };
    let stats: Vec<_> = stats.collect();
    assert!(niceness("large-responses", &stats) > niceness("clients", &stats));
}

#[tokio::test]
async fn store_sends_no_previous_values_to_the_cache_of_an_api_server() {
    const BYTES: usize = 500_000;
    let rig = Rig::start().await;
    let _api = rig.apiserver("").await;
    let mut admin = rig.admin().await;
    let mut sent = Vec::new();
    for text in [String::new(), "x".repeat(BYTES), String::new()] {
        let object = serde_json::json!({"metadata": {"name": "a"}, "data": {"text": text}});
        rig.store.put("/registry/configmaps/default/a", &object.to_string()).await;
        let (_, list) = admin.get("/api/v1/namespaces/default/configmaps").await;
        assert_eq!(list["items"][0]["data"], object["data"]);
        let page = plain_http(rig.store.port, "/metrics").await;
        sent.push(sum_series(&page, &["etcd_network_client_grpc_sent_bytes_total"]));
    }
    assert!(sent[1] - sent[0] > BYTES as f64, "the new value is counted: {sent:?}");
    assert!(sent[2] - sent[1] < BYTES as f64, "{sent:?}");
}
