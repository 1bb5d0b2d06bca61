//! Compares with etcd which user a client certificate authenticates, and how revocation works.

use tokio::io::{AsyncBufReadExt as _, BufReader};

use crate::support::*;
use crate::tls::{client_flags, dial_member, etcdctl, server_flags};

/// A put for a client that the handshake rejects, which etcdctl retries until its timeout.
const REJECTED_PUT: &str = "--dial-timeout 2s --command-timeout 3s put a b";

impl EngramAndEtcd {
    /// Runs one etcdctl command against both servers, and returns each exit code and last line of
    /// output.
    async fn run_on_both(&self, who: &str, line: &str) -> [(i32, String); 2] {
        let run_on = |port: u16| {
            let line = format!("--endpoints https://127.0.0.1:{port} {who} {line}");
            async move {
                let (code, text) = etcdctl(&rig::peers_with(&["etcdctl"]), &line).await;
                (code, text.lines().last().unwrap_or_default().to_owned())
            }
        };
        let [own, upstream] = self.ports;
        tokio::join!(run_on(own), run_on(upstream)).into()
    }

    /// Runs one etcdctl command against both servers, asserts that the results are equal, and
    /// returns the result.
    async fn run_expecting_same(&self, who: &str, line: &str) -> (i32, String) {
        let [own, upstream] = self.run_on_both(who, line).await;
        assert_eq!(own, upstream, "{line}");
        own
    }
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn the_common_name_of_a_certificate_is_a_user_as_with_etcd() {
    let folder = tempfile::tempdir().expect("a folder");
    let ca = Ca::new(folder.path(), "ca");
    let server = ca.sign("server", &CertificateSpec::local("", 1));
    let more = format!(
        "{} --trusted-ca-file {} --client-cert-auth",
        server_flags(&server),
        ca.file().display()
    );
    let both = EngramAndEtcd::start("https", &more).await;
    let sign = |name: &'static str, serial| {
        ca.sign(&format!("cn-{name}"), &CertificateSpec::local(name, serial))
    };
    let nameless = ca.sign("nameless", &CertificateSpec::local("", 5));
    let files = [sign("root", 2), sign("alice", 3), sign("nobody", 4), nameless];
    let [root, alice, unknown_user, nameless] =
        files.clone().map(|files| client_flags(&ca.file(), Some(&files)));
    for line in [
        "role add reader",
        "role grant-permission reader readwrite allowed/ --prefix",
        "user add alice --no-password",
        "user grant-role alice reader",
        "user add root:secret",
        "user grant-role root root",
        "put other 1",
        "auth enable",
    ] {
        assert_eq!(both.run_expecting_same(&alice, line).await.0, 0, "{line}");
    }
    let cases: [(&str, &str, i32, &str); 19] = [
        (&alice, "put allowed/a 1", 0, "OK"),
        (&alice, "get allowed/a --print-value-only", 0, "1"),
        (&alice, "put other 2", 1, "permission denied"),
        (&alice, "get other", 1, "permission denied"),
        (&alice, "get allowed/ other", 1, "permission denied"),
        (&alice, "del allowed/ --prefix --prev-kv", 0, "1"),
        (&alice, "user list", 1, "permission denied"),
        (&alice, "user get alice", 0, "Roles: reader"),
        (&alice, "user passwd alice --interactive=false", 1, ""),
        (&alice, "watch other", 5, "watch is canceled by the server"),
        (&alice, "--user root:secret get other --print-value-only", 0, "1"),
        (&root, "get other --print-value-only", 0, "1"),
        (&unknown_user, "get allowed/a", 1, "permission denied"),
        (&nameless, "get allowed/a", 1, "permission denied"),
        (&nameless, "put allowed/a 1", 1, "permission denied"),
        (&nameless, "user list", 1, "user name is empty"),
        (&nameless, "user get alice", 1, "user name is empty"),
        (&nameless, "lease timetolive 123", 0, "already expired"),
        (&nameless, "--user root:secret get other --print-value-only", 0, "1"),
    ];
    for (who, line, code, holds) in cases {
        let output = both.run_expecting_same(who, line).await;
        assert!(output.0 == code && output.1.contains(holds), "{line}: {output:?}");
    }
    for port in both.ports {
        assert_eq!(watched(&both, port, &alice).await, ["PUT", "allowed/w", "1"]);
        let (status, body) = range_by_json(port, &ca, &files[1]).await;
        assert_eq!(status, "HTTP/1.1 400 Bad Request", "{port}: {body}");
        let expected = "CommonName of client sending a request against gateway will be ignored";
        assert!(body.contains(expected), "{port}: {body}");
    }
}

/// Puts a key as the given user, and returns the lines that the same user's watch prints.
async fn watched(both: &EngramAndEtcd, port: u16, who: &str) -> Vec<String> {
    both.run_expecting_same(who, "put allowed/w 1").await;
    let line =
        format!("--endpoints https://127.0.0.1:{port} {who} watch allowed/w --prefix --rev 2");
    let mut watch = command(&rig::peers_with(&["etcdctl"]).join("etcdctl"), &[]);
    let mut watch = watch.args(line.split_whitespace()).spawn().expect("it starts");
    let mut lines = BufReader::new(watch.stdout.take().expect("piped")).lines();
    let mut seen = Vec::new();
    while seen.len() < 3 {
        let line = in_time("a response", lines.next_line()).await;
        seen.push(line.expect("text").expect("it goes on"));
    }
    watch.kill().await.expect("it can be killed");
    seen
}

/// Sends a range request to the JSON gateway with a user's certificate. Returns the status line and
/// the body.
async fn range_by_json(port: u16, ca: &Ca, files: &Files) -> (String, String) {
    let stream = dial_member(port, ca, Some(files), b"http/1.1").await.expect("let in");
    let body = r#"{"key":"YWxsb3dlZC9h"}"#;
    let request = format!(
        "POST /v3/kv/range HTTP/1.1\r\nHost: a\r\nConnection: close\r\nContent-Length: {}\r\n\r\n\
         {body}",
        body.len()
    );
    let response = exchange(stream, &request).await;
    let (head, body) = response.split_once("\r\n\r\n").expect("a head");
    (head.lines().next().unwrap_or_default().to_owned(), body.to_owned())
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn a_missing_revocation_list_rejects_all_clients_like_etcd() {
    let folder = tempfile::tempdir().expect("a folder");
    let ca = Ca::new(folder.path(), "ca");
    let server = ca.sign("server", &CertificateSpec::local("server", 1));
    let list = ca.revoke(&[66]);
    let more = format!(
        "{} --trusted-ca-file {} --client-cert-auth --client-crl-file {}",
        server_flags(&server),
        ca.file().display(),
        list.display()
    );
    let both = EngramAndEtcd::start("https", &more).await;
    let good = client_flags(&ca.file(), Some(&ca.sign("good", &CertificateSpec::local("good", 2))));
    let put = |code: i32, what: &'static str| {
        let (both, good) = (&both, &good);
        async move {
            let line = if code == 0 { "put a b" } else { REJECTED_PUT };
            let [own, upstream] = both.run_on_both(good, line).await;
            assert_eq!((own.0, upstream.0), (code, code), "{what}: {own:?} {upstream:?}");
        }
    };
    put(0, "the list names another").await;
    let aside = list.with_extension("aside");
    std::fs::rename(&list, &aside).expect("renamed");
    put(1, "the list is gone").await;
    let reason = format!("open {}: no such file or directory", list.display());
    for log in &both.logs {
        let line = wait_for_log_line(log, &[&reason]).await;
        assert!(line.contains(r#""msg":"rejected connection on client endpoint""#), "{line}");
        assert!(line.contains(r#""level":"warn""#), "{line}");
        assert!(line.contains(&format!(r#""error":"{reason}""#)), "{line}");
    }
    std::fs::rename(&aside, &list).expect("renamed");
    put(0, "the list is back").await;
    std::fs::write(&list, b"half a list").expect("written");
    put(1, "the list cannot be read").await;
    // Revocation must also work while another file is broken, here a key that does not match its
    // certificate.
    let key = std::fs::read(&server.key).expect("read");
    ca.revoke(&[2]);
    put(1, "the list names this one").await;
    ca.sign("server", &CertificateSpec::local("server", 7));
    std::fs::write(&server.key, key).expect("written");
    let [own, _] = both.run_on_both(&good, REJECTED_PUT).await;
    assert_eq!(own.0, 1, "revoked while a certificate is being exchanged: {own:?}");
    ca.sign("server", &CertificateSpec::local("server", 8));
    ca.revoke(&[]);
    put(0, "the list revokes no certificate").await;
}
