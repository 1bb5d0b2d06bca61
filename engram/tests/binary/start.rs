//! Tests that startup is compatible with etcd: configuration files, flags, addresses and the
//! readiness notification.

use std::os::unix::net::UnixDatagram;
use std::path::Path;

use proto::etcdserverpb as pb;
use rustix::process::Signal;
use services::etcdserverpb::cluster_client::ClusterClient;
use tokio::net::TcpStream;

use crate::support::*;
use crate::tls::etcdctl;

async fn from_file(folder: &Path, text: impl AsRef<[u8]>, port: u16) -> Server {
    let file = folder.join("etcd.yml");
    std::fs::write(&file, text).expect("written");
    let child =
        command(engram(), &["server", &format!("--config-file={}", file.display())]).spawn();
    Server::once_logged(child.expect("it starts"), port, READY).await
}

/// Returns etcd's sample configuration (`etcd.conf.yml.sample`), with the test's folder and ports
/// filled in.
fn sample(folder: &Path, port: u16) -> String {
    let (client, peer) =
        (format!("http://localhost:{port}"), format!("http://localhost:{}", port + 1));
    format!(
        "name: 'default'\ndata-dir: {}\nwal-dir:\nsnapshot-count: 10000\nheartbeat-interval: 100\n\
         election-timeout: 1000\nquota-backend-bytes: 0\nlisten-peer-urls: {peer}\n\
         listen-client-urls: {client}\nmax-snapshots: 5\nmax-wals: 5\ncors:\n\
         initial-advertise-peer-urls: {peer}\nadvertise-client-urls: {client}\ndiscovery:\n\
         discovery-fallback: 'proxy'\ndiscovery-proxy:\ndiscovery-srv:\ninitial-cluster:\n\
         initial-cluster-token: 'etcd-cluster'\ninitial-cluster-state: 'new'\n\
         strict-reconfig-check: false\nenable-pprof: true\nproxy: 'off'\n\
         proxy-failure-wait: 5000\nproxy-refresh-interval: 30000\nproxy-dial-timeout: 1000\n\
         proxy-write-timeout: 5000\nproxy-read-timeout: 0\nclient-transport-security:\n  \
         cert-file:\n  key-file:\n  client-cert-auth: false\n  trusted-ca-file:\n  \
         auto-tls: false\npeer-transport-security:\n  cert-file:\n  key-file:\n  \
         client-cert-auth: false\n  trusted-ca-file:\n  auto-tls: false\n\
         self-signed-cert-validity: 1\nlog-level: debug\nlogger: zap\nlog-outputs: [stderr]\n\
         force-new-cluster: false\nauto-compaction-mode: periodic\n\
         auto-compaction-retention: \"1\"\ncipher-suites: [\n  \
         TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,\n  TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384\n]\n\
         tls-min-version: 'TLS1.2'\ntls-max-version: 'TLS1.3'\n",
        folder.join("data").display()
    )
}

#[tokio::test]
async fn the_etcd_sample_config_works_in_utf8_and_utf16() {
    let folder = tempfile::tempdir().expect("a folder");
    let port = free_ports();
    let text = sample(folder.path(), port);
    let mut process = from_file(folder.path(), &text, port).await;
    process.put("a", "1").await;
    process.stop(Signal::TERM).await;
    let units = std::iter::once(0xfeff).chain(text.encode_utf16());
    let wide: Vec<u8> = units.flat_map(u16::to_le_bytes).collect();
    let process = from_file(folder.path(), wide, port).await;
    assert_eq!(process.get("a").await.as_deref(), Some("1"));
}

#[tokio::test]
async fn numbers_are_accepted_in_scientific_hex_and_underscore_notation() {
    let folder = tempfile::tempdir().expect("a folder");
    let port = free_ports();
    let file = |name: &str, number: &str| {
        let text = sample(&folder.path().join(name), port);
        text.replace("quota-backend-bytes: 0", &format!("quota-backend-bytes: {number}"))
    };
    for (name, number, bytes) in [
        ("helm", "8.589934592e+09", 8_589_934_592),
        ("hexadecimal", "0x80000000", 0x8000_0000),
        ("parted", "3_000_000_000", 3_000_000_000),
    ] {
        let mut process = from_file(folder.path(), file(name, number), port).await;
        assert_eq!(process.status().await.db_size_quota, bytes, "{number} in a file");
        process.stop(Signal::TERM).await;
    }
    for (number, bytes) in [("0x80000000", 0x8000_0000), ("3_000_000_000", 3_000_000_000)] {
        let more = format!("--quota-backend-bytes={number} --log-level=INFO");
        let mut process = start_member(&folder.path().join(number), port, &more).await;
        assert_eq!(process.status().await.db_size_quota, bytes, "{number} as a flag");
        process.stop(Signal::TERM).await;
    }
}

#[tokio::test]
async fn a_member_whose_peer_url_was_moved_starts_with_its_old_flags() {
    let folder = tempfile::tempdir().expect("a folder");
    let (port, new) = (free_ports(), free_ports());
    let mut process = start_member(folder.path(), port, "").await;
    process.put("a", "1").await;
    let id = process.ids().await.1;
    let moved = format!("http://127.0.0.1:{}", new + 1);
    let mut members = ClusterClient::new(process.channel().await);
    let request = pb::MemberUpdateRequest { id, peer_urls: vec![moved.clone()] };
    members.member_update(request).await.expect("updated");
    process.stop(Signal::TERM).await;
    // Follow the documented procedure: change the peer URL flags, and leave all other flags as they
    // were.
    let process =
        MemberSpec::single(folder.path(), port).with_peer_url(&moved).start(engram()).await;
    assert_eq!(process.get("a").await.as_deref(), Some("1"));
    let mut members = ClusterClient::new(process.channel().await);
    let list = members.member_list(pb::MemberListRequest { linearizable: true }).await;
    let list = list.expect("listed").into_inner().members;
    assert_eq!(list[0].peer_urls, [moved]);
}

async fn start_on_all_addresses(folder: &Path) -> Server {
    let port = free_ports();
    let mut spec = MemberSpec::new(folder, "n", port, port + 1);
    spec.listen_peer_url = format!("http://0.0.0.0:{}", port + 1);
    spec.peer_url.clear();
    spec.with(&format!("--listen-client-urls=http://0.0.0.0:{port}")).start(engram()).await
}

#[tokio::test]
#[ignore = "needs ipv6"]
async fn a_member_on_all_addresses_is_reached_over_ipv6() {
    let folder = tempfile::tempdir().expect("a folder");
    let process = start_on_all_addresses(folder.path()).await;
    for port in [process.port, process.port + 1] {
        TcpStream::connect(("::1", port)).await.expect("the port is open");
    }
}

#[tokio::test]
async fn a_member_on_all_addresses_advertises_one_that_can_be_dialled() {
    let folder = tempfile::tempdir().expect("a folder");
    let process = start_on_all_addresses(folder.path()).await;
    process.put("a", "1").await;
    let mut members = ClusterClient::new(process.channel().await);
    let list = members.member_list(pb::MemberListRequest { linearizable: true }).await;
    let urls = &list.expect("listed").into_inner().members[0].peer_urls;
    assert!(!urls[0].contains("0.0.0.0"), "no client can dial {urls:?}");
}

/// Returns whether TCP keepalive is active on a connection of this local port.
fn has_keepalive(port: u16) -> bool {
    let sockets = std::fs::read_to_string("/proc/net/tcp").expect("the list of sockets");
    let local = format!(":{port:04X}");
    let mut sockets = sockets.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    // Look for an established socket (01) with a keepalive timer (02).
    sockets.any(|socket| {
        socket[1].ends_with(&local) && socket[3] == "01" && socket[5].starts_with("02:")
    })
}

#[tokio::test]
async fn idle_client_connections_use_tcp_keepalive_like_etcd() {
    let folder = tempfile::tempdir().expect("a folder");
    let port = free_ports();
    let process = start_member(folder.path(), port, "").await;
    process.put("a", "1").await;
    let _idle = process.channel().await;
    // Retry, because a different timer runs while sent bytes are unacknowledged.
    wait_until("keepalive probes", async || has_keepalive(port)).await;
}

#[tokio::test]
async fn systemd_is_notified_when_the_member_is_ready() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("notify");
    let socket = UnixDatagram::bind(&path).expect("bound");
    socket.set_read_timeout(Some(TIMEOUT)).expect("set");
    let port = free_ports();
    let mut command = MemberSpec::single(&folder.path().join("data"), port).command(engram());
    let child = command.env("NOTIFY_SOCKET", &path).spawn().expect("it starts");
    let process = Server::once_logged(child, port, "successfully notified init daemon").await;
    let mut word = [0; 64];
    let length = socket.recv(&mut word).expect("a notification");
    assert_eq!(&word[..length], b"READY=1");
    process.put("a", "1").await;
}

/// Container probes call etcdctl and scripts parse its output, so the output must match.
#[tokio::test]
#[ignore = "needs etcd"]
async fn invoked_as_etcdctl_or_etcdutl_the_binary_prints_the_same_output() {
    let folder = tempfile::tempdir().expect("a folder");
    let port = free_ports();
    let process = start_member(&folder.path().join("data"), port, "").await;
    process.put("a", "1").await;
    let own = folder.path().join("bin");
    std::fs::create_dir(&own).expect("made");
    for name in ["etcdctl", "etcdutl"] {
        std::os::unix::fs::symlink(engram(), own.join(name)).expect("a link");
    }
    let endpoint = format!("--endpoints http://127.0.0.1:{port}");
    let (code, health) = etcdctl(&own, &format!("{endpoint} endpoint health")).await;
    assert_eq!(code, 0, "{health}");
    assert!(health.contains("is healthy: successfully committed proposal"), "{health}");
    let upstream = rig::peers_with(&["etcdctl"]);
    for line in [
        "get a",
        "put a 2",
        "get a --print-value-only",
        "member list",
        "lease timetolive 7f",
        "lease keep-alive 7f",
        "version",
    ] {
        let line = format!("{endpoint} {line}");
        let actual = etcdctl(&own, &line).await;
        assert_eq!(actual.0, 0, "{line}: {}", actual.1);
        assert_eq!(actual, etcdctl(&upstream, &line).await, "{line}");
    }
    let output = command(&own.join("etcdutl"), &["version"]).output().await.expect("it runs");
    assert_eq!(output.stdout, b"etcdutl version: 3.7.3\nAPI version: 3.7\n");
}
