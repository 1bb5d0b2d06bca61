//! Compares with etcd the handling of unsuitable certificates (not yet valid, expired, without a
//! name, for another host), of CAs replaced while a member runs, and of world-readable keys.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use crate::support::*;
use crate::tls::{client_flags, etcdctl_with_reason, reason, server_flags};

impl EngramAndEtcd {
    /// Runs a put with etcdctl against one server, and returns the exit code and output.
    async fn put_to(&self, port: u16, ca: &Path, client: Option<&Files>) -> (i32, String) {
        let line = client_flags(ca, client);
        let line =
            format!("--endpoints https://127.0.0.1:{port} {line} --command-timeout 3s put a b");
        etcdctl_with_reason(&rig::peers_with(&["etcdctl"]), line).await
    }

    /// Runs a put against both servers, asserts the same exit code and reason, and returns the
    /// output for Engram.
    async fn put(&self, what: &str, ca: &Path, client: Option<&Files>, code: i32) -> String {
        let [engram_output, upstream] = self.ports.map(|port| self.put_to(port, ca, client));
        let (engram_output, upstream) = tokio::join!(engram_output, upstream);
        assert_eq!(
            (engram_output.0, upstream.0),
            (code, code),
            "{what}: {engram_output:?} {upstream:?}"
        );
        assert_eq!(
            reason(&engram_output.1),
            reason(&upstream.1),
            "{what}: {engram_output:?} {upstream:?}"
        );
        engram_output.1
    }
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn members_with_unsuitable_certificates_start_but_clients_reject_them_like_etcd() {
    let folder = tempfile::tempdir().expect("a folder");
    let ca = Ca::new(folder.path(), "ca");
    let usual = CertificateSpec::local("server", 1);
    let cases = [
        (
            "expired",
            CertificateSpec { expired: true, ..usual.clone() },
            "has expired or is not yet valid",
        ),
        (
            "early",
            CertificateSpec { early: true, ..usual.clone() },
            "has expired or is not yet valid",
        ),
        (
            "nameless",
            CertificateSpec { hosts: &[], ..usual.clone() },
            "because it doesn't contain any IP SANs",
        ),
        (
            "elsewhere",
            CertificateSpec { hosts: &["10.1.2.3"], ..usual.clone() },
            "is valid for 10.1.2.3, not",
        ),
    ];
    let checks = cases.map(|(name, spec, expected)| {
        let server = ca.sign(name, &spec);
        let ca = &ca;
        async move {
            let both = EngramAndEtcd::start("https", &server_flags(&server)).await;
            let text = both.put(name, &ca.file(), None, 1).await;
            assert!(text.contains(expected), "{name}: {text}");
            let warned = match name {
                "expired" => "own certificate has expired",
                "early" => "own certificate is not valid yet",
                // This test's key file is world-readable.
                _ => "every local user can read this key file",
            };
            wait_for_log_line(&both.logs[0], &[warned]).await;
        }
    });
    futures::future::join_all(checks).await;
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn unsuitable_client_certificates_are_handled_like_etcd() {
    let folder = tempfile::tempdir().expect("a folder");
    let (ca, other) = (Ca::new(folder.path(), "ca"), Ca::new(folder.path(), "other"));
    let server = ca.sign("server", &CertificateSpec::local("server", 1));
    let usual = CertificateSpec::local("alice", 2);
    let early = ca.sign("early", &CertificateSpec { early: true, ..usual.clone() });
    // A certificate that is itself in the trusted file is accepted only during its validity period.
    let itself = ca.sign("itself", &CertificateSpec { early: true, ..usual.clone() });
    let gone = ca.sign("gone", &CertificateSpec { expired: true, ..usual.clone() });
    let trusted = folder.path().join("trusted.pem");
    let believed = [&ca.file(), &itself.cert, &gone.cert];
    let believed = believed.map(|path| std::fs::read(path).expect("read")).concat();
    std::fs::write(&trusted, &believed).expect("written");
    let nameless = ca.sign("nameless", &CertificateSpec { hosts: &[], ..usual.clone() });
    let elsewhere =
        ca.sign("elsewhere", &CertificateSpec { hosts: &["10.1.2.3"], ..usual.clone() });
    let more = format!(
        "{} --trusted-ca-file {} --client-cert-auth",
        server_flags(&server),
        trusted.display()
    );
    let both = EngramAndEtcd::start("https", &more).await;
    let cases = [
        ("not yet valid", &early, 1),
        ("trusted itself, and not yet valid", &itself, 1),
        ("trusted itself, and expired", &gone, 1),
        // The name in a client's certificate is not checked here.
        ("without a name", &nameless, 0),
        ("for another host", &elsewhere, 0),
    ];
    let (cacert, strange) = (ca.file(), other.sign("strange", &usual));
    let cases = cases.into_iter().chain([("of a CA to come", &strange, 1)]);
    let puts = cases.map(|(what, client, code)| both.put(what, &cacert, Some(client), code));
    futures::future::join_all(puts).await;
    // A half-written CA file changes nothing on either server.
    let good = ca.sign("good", &usual);
    std::fs::write(&trusted, b"-----BEGIN CERT").expect("written");
    both.put("half an exchange", &ca.file(), Some(&good), 0).await;
    // Compat: etcd reads its CAs only once. Engram reloads them, so it rejects the clients of the
    // old CA.
    std::fs::copy(other.file(), &trusted).expect("copied");
    let checks = [(&strange, [0, 1]), (&good, [1, 0])].map(|(client, codes)| {
        let pending = both.ports.map(|port| both.put_to(port, &cacert, Some(client)));
        async move {
            let outputs = futures::future::join_all(pending).await;
            let found = [outputs[0].0, outputs[1].0];
            assert_eq!(found, codes, "{:?}: {outputs:?}", client.cert);
        }
    });
    futures::future::join_all(checks).await;
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn world_readable_keys_are_accepted_like_etcd_with_a_warning() {
    let folder = tempfile::tempdir().expect("a folder");
    let ca = Ca::new(folder.path(), "ca");
    let server = ca.sign("server", &CertificateSpec::local("server", 1));
    let mode = |mode| std::fs::set_permissions(&server.key, PermissionsExt::from_mode(mode));
    mode(0o644).expect("set");
    let both = EngramAndEtcd::start("https", &server_flags(&server)).await;
    both.put("an open key", &ca.file(), None, 0).await;
    let line = wait_for_log_line(&both.logs[0], &["every local user can read this key file"]).await;
    assert!(line.contains(r#""mode":"644""#), "{line}");
    mode(0o600).expect("set");
    let both = EngramAndEtcd::start("https", &server_flags(&server)).await;
    both.put("a key of its own", &ca.file(), None, 0).await;
    let log = std::fs::read_to_string(&both.logs[0]).expect("read");
    assert!(!log.contains("can read this key file"), "{log}");
}
