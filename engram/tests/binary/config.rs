//! Tests the binary's flags, environment variables and configuration files, as tools that launch
//! etcd use them.

use std::path::Path;

use rustix::process::Signal;

use crate::support::*;

/// Creates a symlink to `engram` named `etcd`, and returns its path.
fn link_as_etcd(folder: &Path) -> std::path::PathBuf {
    let etcd = folder.join("etcd");
    std::os::unix::fs::symlink(engram(), &etcd).expect("a link");
    etcd
}

async fn ready(program: &Path, args: &[String], port: u16) -> Server {
    Server::once_logged(command(program, &[]).args(args).spawn().expect("it starts"), port, READY)
        .await
}

/// Uses kubeadm's flags for a first control plane node (cmd/kubeadm/app/phases/etcd/local.go), in
/// kubeadm's order, with the test's own addresses, ports and folders.
#[tokio::test]
async fn server_starts_with_the_flags_of_kubeadms_static_pod() {
    let folder = tempfile::tempdir().expect("a folder");
    let ca = Ca::new(folder.path(), "ca");
    let (server, peer) = (
        ca.sign("server", &CertificateSpec::local("node", 1)),
        ca.sign("peer", &CertificateSpec::local("node", 2)),
    );
    let port = free_ports();
    let (peer_url, metrics) = (format!("https://127.0.0.1:{}", port + 1), port + 100);
    let client_urls = format!("https://127.0.0.1:{port},https://127.0.0.2:{port}");
    let text = |path: &Path| path.display().to_string();
    let rows = [
        ("advertise-client-urls", format!("https://127.0.0.2:{port}")),
        ("cert-file", text(&server.cert)),
        ("client-cert-auth", "true".to_owned()),
        ("data-dir", text(&folder.path().join("data"))),
        ("feature-gates", "InitialCorruptCheck=true".to_owned()),
        ("initial-advertise-peer-urls", peer_url.clone()),
        ("initial-cluster", format!("node={peer_url}")),
        ("key-file", text(&server.key)),
        ("listen-client-urls", client_urls),
        ("listen-metrics-urls", format!("http://127.0.0.1:{metrics}")),
        ("listen-peer-urls", peer_url),
        ("name", "node".to_owned()),
        ("peer-cert-file", text(&peer.cert)),
        ("peer-client-cert-auth", "true".to_owned()),
        ("peer-key-file", text(&peer.key)),
        ("peer-trusted-ca-file", text(&ca.file())),
        ("snapshot-count", "10000".to_owned()),
        ("trusted-ca-file", text(&ca.file())),
        ("watch-progress-notify-interval", "5s".to_owned()),
    ];
    let args: Vec<String> =
        rows.into_iter().map(|(name, value)| format!("--{name}={value}")).collect();
    let _process = ready(&link_as_etcd(folder.path()), &args, port).await;
    for probe in ["/livez", "/readyz"] {
        let response = plain_http(metrics, probe).await;
        assert!(response.starts_with("HTTP/1.0 200"), "{probe}: {response}");
    }
}

/// Uses kwokctl's etcd flags (pkg/kwokctl/components/etcd.go).
#[tokio::test]
async fn server_starts_with_the_etcd_flags_of_kwokctl() {
    let folder = tempfile::tempdir().expect("a folder");
    let port = free_ports();
    let (client, peer) =
        (format!("http://127.0.0.1:{port}"), format!("http://127.0.0.1:{}", port + 1));
    let args = [
        "--name=node0".to_owned(),
        format!("--initial-advertise-peer-urls={peer}"),
        format!("--listen-peer-urls={peer}"),
        format!("--advertise-client-urls={client}"),
        format!("--listen-client-urls={client}"),
        format!("--initial-cluster=node0={peer}"),
        "--auto-compaction-retention=1".to_owned(),
        "--quota-backend-bytes=8589934592".to_owned(),
        format!("--data-dir={}", folder.path().join("data").display()),
    ];
    let process = ready(&link_as_etcd(folder.path()), &args, port).await;
    process.put("a", "1").await;
}

#[tokio::test]
async fn config_file_overrides_flags_and_can_serve_http_on_a_separate_port() {
    let folder = tempfile::tempdir().expect("a folder");
    let port = free_ports();
    let file = folder.path().join("etcd.yaml");
    let data_dir = folder.path().join("data");
    let text = format!(
        "# etcd's names\nname: from-file\ndata-dir: {}\nlisten-client-urls: \
         http://127.0.0.1:{port}\nadvertise-client-urls: http://127.0.0.1:{port}\n\
         listen-client-http-urls: http://127.0.0.1:{http}\nlisten-peer-urls: \
         http://127.0.0.1:{peer}\ninitial-advertise-peer-urls: http://127.0.0.1:{peer}\n\
         initial-cluster: from-file=http://127.0.0.1:{peer}\nheartbeat-interval: 50\n\
         election-timeout: 500\nauto-compaction-retention: 1\n\
         watch-progress-notify-interval: 600000000000\nlog-outputs: [stderr]\n\
         quota-backend-bytes: 0\nnot-a-key: 1\n",
        data_dir.display(),
        http = port + 100,
        peer = port + 1,
    );
    std::fs::write(&file, text).expect("written");
    let config = format!("--config-file={}", file.display());
    let args = ["server", "--name=from-flag", config.as_str()].map(str::to_owned);
    let process = ready(engram(), &args, port).await;
    process.put("a", "1").await;
    assert!(plain_http(port + 100, "/health").await.contains(r#""health":"true""#));
    let request = "GET /health HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n";
    let response = exchange(connect(port).await, request).await;
    assert!(!response.starts_with("HTTP/1.1 200"), "gRPC's port serves no pages");
}

#[tokio::test]
async fn missing_or_invalid_config_file_fails_startup_with_a_reason() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("etcd.yaml");
    let config = format!("--config-file={}", path.display());
    let missing = format!("open {}: no such file or directory", path.display());
    let (code, _, error) = run(&["server", &config]).await;
    assert_eq!((code, error.contains(&missing)), (1, true), "{error}");
    let rows: [(&[u8], &str); 5] = [
        (b"name: [", "error converting YAML"),
        (b"- a\n", "must be a map of keys"),
        (b"heartbeat-interval: fast\n", "heartbeat-interval must be a number"),
        (b"client-transport-security: yes\n", "invalid client-transport-security"),
        (b"name: \xff\n", "it is not UTF-8"),
    ];
    for (text, wanted) in rows {
        std::fs::write(&path, text).expect("written");
        let (code, _, error) = run(&["server", &config]).await;
        assert_eq!(code, 1, "{text:?}: {error}");
        assert!(error.contains(wanted), "{text:?}: {error}");
    }
    std::fs::write(&path, vec![b'#'; 2 << 20]).expect("written");
    let (code, _, error) = run(&["server", &config]).await;
    assert_eq!((code, error.contains("at most 1 MiB")), (1, true), "{error}");
}

#[tokio::test]
async fn invalid_arguments_exit_with_etcds_codes_and_messages() {
    let folder = tempfile::tempdir().expect("a folder");
    let etcd = link_as_etcd(folder.path());
    let rows: [(&[&str], i32, &str); 5] = [
        (&["--bogus"], 2, "flag provided but not defined: -bogus"),
        (&["--feature-gates=Foo=true"], 2, "unrecognized feature gate: Foo"),
        (&["--tls-min-version=TLS1.1"], 1, r#""msg":"failed to verify flags""#),
        (&["extra"], 1, r#""error":"\"extra\" is not a valid flag""#),
        (&["grpc-proxy", "start"], 2, "`grpc-proxy` is not supported"),
    ];
    for (args, code, wanted) in rows {
        let output = command(&etcd, args).output().await.expect("it runs");
        let error = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{args:?}: {error}");
        assert!(error.contains(wanted), "{args:?}: {error}");
    }
}

#[tokio::test]
async fn flags_that_parse_but_fail_validation_exit_with_code_1() {
    let rows: [(&[&str], &str); 3] = [
        (&["server", "--cert-file=x"], "KeyFile and CertFile must both be present[key: , cert: x]"),
        (&["server", "extra"], "\"extra\" is not a valid flag"),
        (
            &["server", "--enable-distributed-tracing", "--distributed-tracing-sampling-rate=-1"],
            "distributed tracing configurition is not valid: (tracing sampling rate must be \
             positive)",
        ),
    ];
    for (args, reason) in rows {
        let (code, out, error) = run(args).await;
        assert_eq!((code, out.as_str()), (1, ""), "{args:?}");
        assert!(error.contains(reason), "{args:?}: {error}");
    }
}

/// Every log line of a healthy run has etcd's keys, and none is an error.
#[tokio::test]
async fn a_healthy_run_logs_etcds_lines_and_no_error() {
    let folder = tempfile::tempdir().expect("a folder");
    let port = free_ports();
    let log = folder.path().join("log");
    let flags = format!("--log-level=debug --log-outputs=stderr,{}", log.display());
    let mut process = start_member(&folder.path().join("data"), port, &flags).await;
    process.put("a", "1").await;
    let (status, _) = process.stop(Signal::TERM).await;
    assert!(status.success(), "{status}");
    let text = std::fs::read_to_string(&log).expect("a log");
    for line in text.lines() {
        let read: serde_json::Value = serde_json::from_str(line).expect("JSON");
        for key in ["level", "ts", "caller", "msg"] {
            assert!(read[key].is_string(), "{key}: {line}");
        }
        assert_ne!(read["level"], "error", "{line}");
        let ts = read["ts"].as_str().expect("a text");
        assert_eq!((ts.len(), &ts[10..11], &ts[26..]), (27, "T", "Z"), "{line}");
        let caller = read["caller"].as_str().expect("a text");
        assert!(caller.contains(".rs:"), "{line}");
    }
    for message in [
        "starting an etcd server",
        "serving peer traffic",
        "serving client traffic insecurely; this is strongly discouraged!",
        "ready to serve client requests",
        "now serving peer/client/metrics",
        "received signal; shutting down",
        "closing etcd server",
        "closed etcd server",
    ] {
        assert!(text.contains(&format!(r#""msg":"{message}""#)), "{message}:\n{text}");
    }
    let urls = format!(r#""listen-client-urls":["http://127.0.0.1:{port}"]"#);
    assert!(text.contains(&urls), "lists are logged as arrays:\n{text}");
}

#[tokio::test]
async fn console_log_format_separates_fields_with_tabs() {
    let folder = tempfile::tempdir().expect("a folder");
    let port = free_ports();
    let log = folder.path().join("log");
    let flags = format!("--log-format console --log-outputs stderr,{}", log.display());
    let mut process = start_member(&folder.path().join("data"), port, &flags).await;
    // The log outputs are written one after another, so the file is complete only after the process
    // has exited.
    process.stop(Signal::TERM).await;
    let text = std::fs::read_to_string(&log).expect("a log");
    let line = text.lines().find(|line| line.contains("ready to serve")).expect("a line");
    let parts: Vec<_> = line.split('\t').collect();
    assert_eq!((parts[1], parts[3]), ("info", "ready to serve client requests"), "{line}");
}
