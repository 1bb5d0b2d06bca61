//! Tests to which clients the console is served, and with which headers.
//! `jepsen-like-tests/store/console` tests the page itself, in a browser.

use std::path::Path;

use tokio::io::{AsyncBufReadExt as _, BufReader};

use crate::support::*;

/// Sends a request, asserts its status code, and returns the whole response.
async fn response(member: &Server, request: &str, host: &str, status: u16) -> String {
    let head = format!("{request} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n");
    let text = exchange(connect(member.port).await, &head).await;
    assert!(text.starts_with(&format!("HTTP/1.1 {status} ")), "{request} as {host}: {text}");
    text
}

#[tokio::test]
async fn console_files_are_served_unchanged_with_a_strict_content_security_policy() {
    let (_folder, member) = new_member("").await;
    let files = Path::new(env!("CARGO_MANIFEST_DIR")).join("../server/console");
    for file in std::fs::read_dir(files).expect("the console's folder") {
        let file = file.expect("a file");
        let request = format!("GET /console/{}", file.file_name().display());
        let text = response(&member, &request, "localhost", 200).await;
        let (head, body) = text.split_once("\r\n\r\n").expect("a head");
        assert_eq!(body, std::fs::read_to_string(file.path()).expect("text"), "{request}");
        for part in ["default-src 'none'", "frame-ancestors 'none'", "trusted-types", "nosniff"] {
            assert!(head.contains(part) && !head.contains("unsafe"), "{head}");
        }
        let is_script = file.path().extension().is_some_and(|extension| extension == "js");
        assert_eq!(head.contains("text/javascript"), is_script, "{head}");
    }
    assert!(response(&member, "GET /console/", "[::1]:1", 200).await.contains("text/html"));
    assert!(response(&member, "GET /console", "127.0.0.1", 307).await.contains(": console/"));
    response(&member, "GET /console/..%2fCargo.toml", "localhost", 404).await;
    response(&member, "POST /console/", "localhost", 405).await;
}

#[tokio::test]
async fn console_is_served_to_non_loopback_host_names_only_when_enabled() {
    let rows: [(&[&str], &str, u16, &str); 5] = [
        (&[], "store.example", 403, "--console=everywhere"),
        (&["--console=everywhere"], "store.example", 200, "<title>Engram"),
        (&["--console=everywhere", "--host-whitelist=a"], "store.example", 421, "rebinding"),
        (&["--console=off"], "localhost", 404, "page not found"),
        (&["--enable-grpc-gateway=false"], "localhost", 404, "--enable-grpc-gateway"),
    ];
    for (flags, host, status, expected) in rows {
        let (_folder, member) = new_member(&flags.join(" ")).await;
        let text = response(&member, "GET /console/", host, status).await;
        assert!(text.contains(expected), "{flags:?}: {text}");
    }
}

#[tokio::test]
async fn invalid_console_flag_value_lists_the_valid_values() {
    let (code, _, error) = run(&["server", "--console=yes"]).await;
    assert_eq!(code, 2, "{error}");
    assert!(error.contains("loopback, everywhere or off"), "{error}");
}

#[tokio::test]
async fn ctl_console_passes_on_exactly_the_calls_that_only_read() {
    let (shell, port) = (Shell::new(), free_ports());
    let _member = shell.member(&[port], 0, "--backup-url=archive").await;
    shell.until("backup list archive", "TIMELINE").await;
    let line = format!("ctl --endpoints=127.0.0.1:{port} console --port={}", port + 100);
    let mut child = shell.command(&line).spawn().expect("it starts");
    let mut lines = BufReader::new(child.stdout.take().expect("piped")).lines();
    let url = lines.next_line().await.expect("text").expect("a URL");
    let secret = url.split('/').nth(3).expect("a secret");
    let console = Server { child, port: port + 100 };
    let others = "kv/txn lease/keepalive maintenance/snapshot auth/authenticate engram/replay none";
    for (paths, status) in [("engram/versions maintenance/status", 200), (others, 403)] {
        for path in paths.split(' ') {
            response(&console, &format!("POST /{secret}/v3/{path}"), "localhost", status).await;
        }
    }
}
