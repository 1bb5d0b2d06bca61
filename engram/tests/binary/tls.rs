//! Tests the binary's TLS with etcd's etcdctl, and compares it with etcd where possible.

use std::path::Path;
use std::sync::Arc;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

use crate::support::*;

/// Runs one etcdctl command line, and returns its exit code and all its output.
pub(crate) async fn etcdctl(peers: &Path, line: &str) -> (i32, String) {
    let mut etcdctl = command(&peers.join("etcdctl"), &[]);
    if !line.contains("-timeout") {
        etcdctl.args(long_timeouts().split(' '));
    }
    run_combined(etcdctl.args(line.split_whitespace())).await
}

/// Runs etcdctl, retrying until a failure includes its TLS reason. At its deadline, etcdctl may not
/// know the reason yet.
pub(crate) async fn etcdctl_with_reason(peers: &Path, line: String) -> (i32, String) {
    let mut response = etcdctl(peers, &line).await;
    for _ in 0..15 {
        if response.0 == 0 || reason(&response.1).contains("tls: ") {
            break;
        }
        response = etcdctl(peers, &line).await;
    }
    response
}

pub(crate) fn server_flags(server: &Files) -> String {
    format!("--cert-file {} --key-file {}", server.cert.display(), server.key.display())
}

pub(crate) fn client_flags(ca: &Path, client: Option<&Files>) -> String {
    let mut line = format!("--cacert {}", ca.display());
    if let Some(client) = client {
        line = format!("{line} --cert {} --key {}", client.cert.display(), client.key.display());
    }
    line
}

/// Extracts the failure reason from etcdctl's output, without the parts that differ from run to
/// run.
pub(crate) fn reason(text: &str) -> String {
    let start =
        text.find("authentication handshake failed: ").or_else(|| text.find("error reading"));
    let Some(start) = start else { return text.lines().last().unwrap_or_default().to_owned() };
    let end = text[start..].find(['\\', '"', '\n']).map_or(text.len(), |end| start + end);
    let parts = text[start..end].split(' ').filter(|word| !word.contains("127.0.0.1:"));
    let no_time = |word: &&str| !word.contains("2026") && !word.contains("20");
    parts.filter(no_time).collect::<Vec<_>>().join(" ")
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn client_certificates_are_accepted_and_rejected_like_etcd() {
    let peers = rig::peers_with(&["etcd", "etcdctl"]);
    let folder = tempfile::tempdir().expect("a folder");
    let (ca, other) = (Ca::new(folder.path(), "ca"), Ca::new(folder.path(), "other"));
    let server = ca.sign("server", &CertificateSpec::local("server", 1));
    let revoked = ca.revoke(&[66]);
    let more = format!(
        "{} --trusted-ca-file {} --client-cert-auth --client-crl-file {}",
        server_flags(&server),
        ca.file().display(),
        revoked.display()
    );
    let both = EngramAndEtcd::start("https", &more).await;
    let [own, upstream] = both.ports;

    let good = ca.sign("good", &CertificateSpec::local("alice", 2));
    let expired =
        ca.sign("expired", &CertificateSpec { expired: true, ..CertificateSpec::local("bob", 3) });
    let gone = ca.sign("gone", &CertificateSpec::local("eve", 66));
    let strange = other.sign("strange", &CertificateSpec::local("mallory", 5));
    let cases: [(&str, &Path, Option<&Files>, i32); 6] = [
        ("let in", &ca.file(), Some(&good), 0),
        ("no certificate", &ca.file(), None, 1),
        ("expired", &ca.file(), Some(&expired), 1),
        ("of another CA", &ca.file(), Some(&strange), 1),
        ("revoked", &ca.file(), Some(&gone), 1),
        ("the server's CA is unknown", &other.file(), Some(&good), 1),
    ];
    let checks = cases.map(|(what, cacert, client, code)| {
        let (line, peers) = (client_flags(cacert, client), &peers);
        async move {
            let put_line = |port: u16| {
                format!("--endpoints https://127.0.0.1:{port} {line} --command-timeout 3s put a b")
            };
            let of_etcd = async {
                match what {
                    "revoked" => etcdctl(peers, &put_line(upstream)).await,
                    _ => etcdctl_with_reason(peers, put_line(upstream)).await,
                }
            };
            let (engram_output, etcd_output) =
                tokio::join!(etcdctl_with_reason(peers, put_line(own)), of_etcd);
            assert_eq!(
                (engram_output.0, etcd_output.0),
                (code, code),
                "{what}: {engram_output:?} {etcd_output:?}"
            );
            // For a revoked certificate, etcd closes the connection after the handshake without a
            // reason, while Engram reports the reason.
            if what == "revoked" {
                assert!(engram_output.1.contains("revoked certificate"), "{engram_output:?}");
            } else {
                assert_eq!(
                    reason(&engram_output.1),
                    reason(&etcd_output.1),
                    "{what}: {engram_output:?} {etcd_output:?}"
                );
            }
        }
    });
    futures::future::join_all(checks).await;
}

/// Opens a TLS connection that trusts this CA and negotiates this ALPN protocol.
pub(crate) async fn dial_member(
    port: u16,
    ca: &Ca,
    client: Option<&Files>,
    protocol: &[u8],
) -> std::io::Result<TlsStream<TcpStream>> {
    let mut config = client_config(Some(ca.pem()), client.map(|files| &files.pair));
    config.alpn_protocols = vec![protocol.to_vec()];
    connect_tls(config, "127.0.0.1", port).await
}

/// Sends one HTTPS request, and returns the whole response and the server's certificate.
async fn https(port: u16, ca: &Ca, client: Option<&Files>, path: &str) -> (String, Vec<u8>) {
    let stream = dial_member(port, ca, client, b"http/1.1").await.expect("a handshake");
    let presented = stream.get_ref().1.peer_certificates().expect("a certificate")[0].to_vec();
    let request = format!("GET {path} HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n");
    (exchange(stream, &request).await, presented)
}

#[tokio::test]
async fn a_rejected_client_that_writes_first_can_still_read_the_tls_alert() {
    let folder = tempfile::tempdir().expect("a folder");
    let ca = Ca::new(folder.path(), "ca");
    let server = ca.sign("server", &CertificateSpec::local("server", 1));
    let wanted = format!("--trusted-ca-file {} --client-cert-auth", ca.file().display());
    let more = format!("{} {wanted}", server_flags(&server));
    let port = free_ports();
    let _server = start_tls_member(&folder.path().join("data"), port, &more).await;
    for _ in 0..20 {
        let mut stream = dial_member(port, &ca, None, b"http/1.1")
            .await
            .expect("the client's half of a handshake");
        let peeked = stream.get_ref().0.peek(&mut [0]).await.expect("the alert is on its way");
        assert_eq!(peeked, 1, "an end without a reason");
        for _ in 0..3 {
            let sent = stream.write_all(&[b'a'; 1024]).await;
            let sent = sent.and(stream.flush().await);
            sent.expect("the socket is not reset while the alert is unread");
        }
        let rejection = stream.read(&mut [0]).await.expect_err("rejected");
        assert!(rejection.to_string().contains("CertificateRequired"), "{rejection}");
    }
}

#[tokio::test]
async fn http_is_served_over_tls_and_certificates_reload_without_a_restart() {
    let folder = tempfile::tempdir().expect("a folder");
    let ca = Ca::new(folder.path(), "ca");
    let server = ca.sign("server", &CertificateSpec::local("first", 1));
    let port = free_ports();
    let metrics = port + 100;
    let more =
        format!("{} --listen-metrics-urls https://127.0.0.1:{metrics}", server_flags(&server));
    let _server = start_tls_member(&folder.path().join("data"), port, &more).await;
    let (response, first) = https(port, &ca, None, "/health").await;
    assert!(response.contains(r#"{"health":"true","reason":""}"#), "{response}");
    let (response, _) = https(metrics, &ca, None, "/metrics").await;
    assert!(response.contains("etcd_server_has_leader"), "{response}");

    // Simulate an incomplete rotation: the new certificate does not match the old key.
    let kept = std::fs::read(&server.key).expect("read");
    ca.sign("server", &CertificateSpec::local("second", 2));
    let fitting = std::fs::read(&server.key).expect("read");
    std::fs::write(&server.key, kept).expect("written");
    let (_, meanwhile) = https(port, &ca, None, "/health").await;
    assert_eq!(first, meanwhile, "the old certificate is kept");
    std::fs::write(&server.key, fitting).expect("written");
    let (response, second) = https(port, &ca, None, "/health").await;
    assert!(response.contains("true"), "{response}");
    assert_ne!(first, second, "the new certificate is presented");
}

#[tokio::test]
async fn one_port_serves_both_plaintext_and_tls() {
    let folder = tempfile::tempdir().expect("a folder");
    let ca = Ca::new(folder.path(), "ca");
    let server = ca.sign("server", &CertificateSpec::local("server", 1));
    let port = free_ports();
    let both = format!("http://127.0.0.1:{port},https://127.0.0.1:{port}");
    let more = format!("{} --listen-client-urls {both}", server_flags(&server));
    let process = start_member(&folder.path().join("data"), port, &more).await;
    process.put("a", "1").await;
    let (response, _) = https(port, &ca, None, "/health").await;
    assert!(response.contains("true"), "{response}");
}

/// Starts three members whose advertised peer URLs differ from their listen addresses.
async fn quorum(folder: &Path, more: &[String; 3]) -> Vec<Server> {
    let mut specs = MemberSpec::cluster(folder, &[(); 3].map(|()| free_ports()));
    for spec in &mut specs {
        spec.listen_peer_url = format!("https://127.0.0.1:{}", spec.port + 1);
        spec.peer_url = format!("https://127.0.0.1:{}", Link::open(spec.port + 1).await.port);
    }
    start_members(&form_cluster(specs.into_iter().zip(more).map(|(it, more)| it.with(more)))).await
}

fn peer_flags(ca: &Ca, files: &Files) -> String {
    format!(
        "--peer-cert-file {} --peer-key-file {} --peer-trusted-ca-file {} --peer-client-cert-auth",
        files.cert.display(),
        files.key.display(),
        ca.file().display()
    )
}

#[tokio::test]
async fn peers_speak_tls_through_a_proxy_and_survive_a_kill() {
    let folder = tempfile::tempdir().expect("a folder");
    let ca = Ca::new(folder.path(), "ca");
    let more = [1, 2, 3].map(|serial| {
        let files = ca.sign(&format!("peer{serial}"), &CertificateSpec::local("peer", serial));
        format!("{} --peer-cert-allowed-cn peer", peer_flags(&ca, &files))
    });
    let mut members = quorum(folder.path(), &more).await;
    members[0].put("a", "1").await;
    assert_eq!(members[2].get("a").await.as_deref(), Some("1"));
    let at = crate::quorum::leader(&members).await;
    members.remove(at).kill().await;
    crate::quorum::leader(&members).await;
    members[0].put("a", "2").await;
    assert_eq!(members[1].get("a").await.as_deref(), Some("2"));
}

#[tokio::test]
async fn peers_with_auto_tls_form_a_cluster() {
    let folder = tempfile::tempdir().expect("a folder");
    let members = quorum(folder.path(), &["--peer-auto-tls"; 3].map(str::to_owned)).await;
    members[0].put("a", "1").await;
    assert_eq!(members[2].get("a").await.as_deref(), Some("1"));
    assert!(folder.path().join("n0/fixtures/peer/cert.pem").exists());
}

#[tokio::test]
async fn an_untrusted_peer_is_rejected_with_the_same_log_line_as_in_etcd() {
    let folder = tempfile::tempdir().expect("a folder");
    let (ca, other) = (Ca::new(folder.path(), "ca"), Ca::new(folder.path(), "other"));
    let own = ca.sign("own", &CertificateSpec::local("peer", 1));
    let port = free_ports();
    let spec = MemberSpec::single(&folder.path().join("data"), port).with_log();
    let spec = spec.with_peer_url(&format!("https://127.0.0.1:{}", port + 1)).into_founder();
    let log = spec.log();
    let process = spec.with(&peer_flags(&ca, &own)).start(engram()).await;
    let strange = other.sign("strange", &CertificateSpec::local("peer", 2));
    let elsewhere = ca.sign(
        "elsewhere",
        &CertificateSpec { hosts: &["10.1.2.3"], ..CertificateSpec::local("peer", 3) },
    );
    let clear = TcpStream::connect(("127.0.0.1", port + 1)).await;
    clear.expect("open").write_all(b"GET / HTTP/1.1\r\n\r\n").await.expect("sent");
    for files in [&strange, &elsewhere] {
        drop(handshake(port + 1, &ca, files).await);
    }
    for wanted in [
        "tls: first record does not look like a TLS handshake",
        "x509: certificate signed by unknown authority",
        "x509: certificate is valid for 10.1.2.3, not 127.0.0.1",
    ] {
        let line = wait_for_log_line(&log, &[wanted]).await;
        assert!(line.contains(r#""level":"warn""#), "{line}");
        assert!(line.contains(r#""msg":"rejected connection on peer endpoint""#), "{line}");
        assert!(line.contains(r#""remote-addr":"127.0.0.1:"#), "{line}");
    }
    process.put("a", "1").await;
}

/// Performs a handshake with this client certificate, and returns the result of the first read.
async fn handshake(port: u16, ca: &Ca, files: &Files) -> std::io::Result<usize> {
    // A rejected client learns of the rejection only after its own part of the handshake.
    dial_member(port, ca, Some(files), b"http/1.1").await?.read(&mut [0]).await
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn clients_connect_over_unix_sockets_and_auto_tls() {
    let peers = rig::peers_with(&["etcdctl"]);
    let folder = tempfile::tempdir().expect("a folder");
    let socket = folder.path().join("client.sock");
    let secure = folder.path().join("secure.sock");
    let port = free_ports();
    let more = "--auto-tls --self-signed-cert-validity 2";
    let urls = format!(
        "https://127.0.0.1:{port},unix://{},unixs://{}",
        socket.display(),
        secure.display()
    );
    let more = format!("{more} --listen-client-urls {urls}");
    let mut process = start_tls_member(&folder.path().join("data"), port, &more).await;
    let line = format!("--endpoints unix://{} put a 1", socket.display());
    assert_eq!(etcdctl(&peers, &line).await.0, 0, "{line}");
    let skip = "--insecure-transport=false --insecure-skip-tls-verify";
    let line = format!("--endpoints https://127.0.0.1:{port} {skip} get a --print-value-only");
    assert_eq!(etcdctl(&peers, &line).await, (0, "1\n".to_owned()));
    let made = folder.path().join("data/fixtures/client/cert.pem");
    let line = format!("--endpoints https://127.0.0.1:{port} --cacert {} get a", made.display());
    assert_eq!(etcdctl(&peers, &line).await.0, 0, "{line}");
    let (code, _, error) = run(&format!("ctl {line}").split(' ').collect::<Vec<_>>()).await;
    assert_eq!(code, 0, "engram ctl trusts it too: {error}");
    let (status, _) = process.stop(rustix::process::Signal::TERM).await;
    assert!(status.success(), "{status}");
    assert!(!socket.exists() && !secure.exists(), "the sockets' files are gone");
}

#[tokio::test]
async fn invalid_tls_files_fail_startup_with_a_reason() {
    let folder = tempfile::tempdir().expect("a folder");
    let ca = Ca::new(folder.path(), "ca");
    let one = ca.sign("one", &CertificateSpec::local("one", 1));
    let two = ca.sign("two", &CertificateSpec::local("two", 2));
    let missing = folder.path().join("missing.pem");
    let port = free_ports();
    let pair = |cert: &Path, key: &Path| {
        format!("--cert-file {} --key-file {}", cert.display(), key.display())
    };
    let cases = [
        (pair(&one.cert, &two.key), "tls: private key does not match public key".to_owned()),
        (
            pair(&missing, &one.key),
            format!("open {}: no such file or directory", missing.display()),
        ),
        (
            pair(&one.key, &one.key),
            "tls: failed to find any PEM data in certificate input".to_owned(),
        ),
        (pair(&one.cert, &one.cert), "tls: failed to find any PEM data in key input".to_owned()),
        (
            format!("{} --trusted-ca-file {}", pair(&one.cert, &one.key), one.key.display()),
            "there is no CA certificate in it".to_owned(),
        ),
        (
            format!("{} --client-crl-file {}", pair(&one.cert, &one.key), one.key.display()),
            "it is not a certificate revocation list".to_owned(),
        ),
    ];
    for (more, wanted) in cases {
        let spec = MemberSpec::single(&folder.path().join("data"), port).with_scheme("https");
        let (code, _, error) = run_to_end(&mut spec.with(&more).command(engram())).await;
        assert_eq!(code, 1, "{more}: {error}");
        assert!(error.contains(&wanted), "{more}: {error}");
    }
}

/// Engram and etcd must reject invalid TLS flags with the same message, apart from program-specific
/// text.
#[tokio::test]
#[ignore = "needs etcd"]
async fn invalid_tls_versions_and_cipher_suites_are_rejected_like_etcd() {
    let peers = rig::peers_with(&["etcd"]);
    let etcd = peers.join("etcd");
    let cases = [
        ("--tls-min-version=TLS1.1", "unexpected TLS version \"TLS1.1\""),
        ("--tls-max-version=SSL3", "unexpected TLS version \"SSL3\""),
        ("--tls-min-version=1.2", "unexpected TLS version \"1.2\""),
        (
            "--tls-min-version=TLS1.3 --tls-max-version=TLS1.2",
            "min version (TLS1.3) is greater than max version (TLS1.2)",
        ),
        (
            "--tls-min-version=TLS1.3 --cipher-suites=TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
            "cipher suites cannot be configured when only TLS1.3 is enabled",
        ),
        ("--cipher-suites=TLS_NONE", "unexpected TLS cipher suite \"TLS_NONE\""),
        ("--cipher-suites=tls_aes_128_gcm_sha256", "unexpected TLS cipher suite"),
    ];
    for (line, wanted) in cases {
        let folder = tempfile::tempdir().expect("a folder");
        for program in [engram(), &etcd] {
            let spec = MemberSpec::single(&folder.path().join("data"), free_ports()).with(line);
            let (code, _, stderr) = run_to_end(&mut spec.command(program)).await;
            let stderr = stderr.replace("\\\"", "\"");
            assert_eq!(code, 1, "{line}: {stderr}");
            assert!(stderr.contains(wanted), "{program:?} {line}: {stderr}");
        }
    }
}

/// Connects with one TLS version and one cipher suite. Returns an error if the server rejects them.
async fn dial_with(
    port: u16,
    ca: &Ca,
    version: &'static rustls::SupportedProtocolVersion,
    suite: rustls::SupportedCipherSuite,
) -> std::io::Result<()> {
    let mut provider = rustls::crypto::aws_lc_rs::default_provider();
    provider.cipher_suites = vec![suite];
    let config = rustls::ClientConfig::builder_with_provider(Arc::new(provider))
        .with_protocol_versions(&[version])
        .expect("a version")
        .with_root_certificates(load_roots(ca.pem()))
        .with_no_client_auth();
    connect_tls(config, "127.0.0.1", port).await.map(drop)
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn only_the_configured_tls_versions_and_cipher_suites_are_accepted() {
    use rustls::crypto::aws_lc_rs::cipher_suite as suites;
    use rustls::version::{TLS12, TLS13};
    let folder = tempfile::tempdir().expect("a folder");
    let ca = Ca::new(folder.path(), "ca");
    let server = ca.sign("server", &CertificateSpec::local("server", 1));
    let (aes128, aes256, of_13) = (
        suites::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
        suites::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,
        suites::TLS13_AES_128_GCM_SHA256,
    );
    let chosen = "--cipher-suites TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256";
    let cases = [
        ("", [true, true, true]),
        ("--tls-min-version TLS1.3", [false, false, true]),
        ("--tls-max-version TLS1.2", [true, true, false]),
        (chosen, [true, false, true]),
    ];
    for (more, expected) in cases {
        let more = format!("{} {more}", server_flags(&server));
        let both = EngramAndEtcd::start("https", &more).await;
        for port in both.ports {
            let dials = [(&TLS12, aes128), (&TLS12, aes256), (&TLS13, of_13)];
            let mut spoken = Vec::new();
            for (version, suite) in dials {
                spoken.push(dial_with(port, &ca, version, suite).await.is_ok());
            }
            assert_eq!(spoken, expected, "{more} on {port}");
        }
    }
}
