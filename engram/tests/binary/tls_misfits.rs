//! Compares with etcd the handling of unsuitable certificates (not yet valid, expired, without a
//! name, for another host), of CAs replaced while a member runs, and of world-readable keys.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use crate::certificates::{Ca, CertificateSpec, Files};
use crate::support::{Process, engram, free_ports};
use crate::tls::{client_flags, etcdctl_why, flags, in_the_log, reason, server_flags, started};

/// An Engram server and an etcd server with the same flags and files.
struct MisfitServers {
    peers: PathBuf,
    ports: [u16; 2],
    log: PathBuf,
    _processes: [Process; 2],
}

impl MisfitServers {
    async fn start(folder: &Path, name: &str, peers: &Path, more: &str) -> Self {
        let ports = [free_ports(), free_ports()];
        let log = folder.join(format!("{name}.log"));
        let words = |at: usize, whose: &str, more: &str| {
            flags(&folder.join(format!("{name}-{whose}")), "https", ports[at], more)
        };
        let own = format!("{more} --log-outputs stderr,{}", log.display());
        let mut own = words(0, "own", &own);
        own.insert(0, "server".to_owned());
        let etcd = peers.join("etcd");
        let (a, b) = tokio::join!(
            started(engram(), own, ports[0]),
            started(&etcd, words(1, "theirs", more), ports[1])
        );
        MisfitServers { peers: peers.to_owned(), ports, log, _processes: [a, b] }
    }

    /// Runs a put with etcdctl against one server, and returns the exit code and output.
    async fn ask(&self, port: u16, ca: &Path, client: Option<&Files>) -> (i32, String) {
        let line = client_flags(ca, client);
        let line =
            format!("--endpoints https://127.0.0.1:{port} {line} --command-timeout 3s put a b");
        etcdctl_why(&self.peers, line).await
    }

    /// Runs a put against both servers, asserts the same exit code and reason, and returns the
    /// output for Engram.
    async fn put(&self, what: &str, ca: &Path, client: Option<&Files>, code: i32) -> String {
        let [ours, theirs] = self.ports.map(|port| self.ask(port, ca, client));
        let (ours, theirs) = tokio::join!(ours, theirs);
        assert_eq!((ours.0, theirs.0), (code, code), "{what}: {ours:?} {theirs:?}");
        assert_eq!(reason(&ours.1), reason(&theirs.1), "{what}: {ours:?} {theirs:?}");
        ours.1
    }
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn members_with_certificates_that_do_not_fit_start_and_are_refused_as_etcd_is() {
    let peers = programs::peers_with(&["etcd", "etcdctl"]);
    let folder = tempfile::tempdir().expect("a folder");
    let ca = Ca::new(folder.path(), "ca");
    let usual = CertificateSpec::local("server", 1);
    let rows = [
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
    let asks = rows.map(|(name, says, expected)| {
        let (server, folder, ca, peers) = (ca.sign(name, &says), folder.path(), &ca, &peers);
        async move {
            let both = MisfitServers::start(folder, name, peers, &server_flags(&server)).await;
            let text = both.put(name, &ca.file(), None, 1).await;
            assert!(text.contains(expected), "{name}: {text}");
            let warned = match name {
                "expired" => "own certificate has expired",
                "early" => "own certificate is not valid yet",
                // This test's key file is world-readable.
                _ => "everybody on this machine may read this key",
            };
            in_the_log(&both.log, warned).await;
        }
    });
    futures::future::join_all(asks).await;
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn clients_with_certificates_that_do_not_fit_are_met_as_by_etcd() {
    let peers = programs::peers_with(&["etcd", "etcdctl"]);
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
    let both = MisfitServers::start(folder.path(), "clients", &peers, &more).await;
    let rows = [
        ("not yet valid", &early, 1),
        ("trusted itself, and not yet valid", &itself, 1),
        ("trusted itself, and expired", &gone, 1),
        // The name in a client's certificate is not checked here.
        ("without a name", &nameless, 0),
        ("for another host", &elsewhere, 0),
    ];
    let (cacert, strange) = (ca.file(), other.sign("strange", &usual));
    let rows = rows.into_iter().chain([("of a CA to come", &strange, 1)]);
    let puts = rows.map(|(what, client, code)| both.put(what, &cacert, Some(client), code));
    futures::future::join_all(puts).await;
    // A half-written CA file changes nothing on either server.
    let good = ca.sign("good", &usual);
    std::fs::write(&trusted, b"-----BEGIN CERT").expect("written");
    both.put("half an exchange", &ca.file(), Some(&good), 0).await;
    // Compat: etcd reads its CAs only once. Engram reloads them, so it rejects the clients of the
    // old CA.
    std::fs::copy(other.file(), &trusted).expect("copied");
    let asks = [(&strange, [0, 1]), (&good, [1, 0])].map(|(client, codes)| {
        let asked = both.ports.map(|port| both.ask(port, &cacert, Some(client)));
        async move {
            let answers = futures::future::join_all(asked).await;
            let found = [answers[0].0, answers[1].0];
            assert_eq!(found, codes, "{:?}: {answers:?}", client.cert);
        }
    });
    futures::future::join_all(asks).await;
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn keys_that_everybody_may_read_are_warned_about_and_taken_as_by_etcd() {
    let peers = programs::peers_with(&["etcd", "etcdctl"]);
    let folder = tempfile::tempdir().expect("a folder");
    let ca = Ca::new(folder.path(), "ca");
    let server = ca.sign("server", &CertificateSpec::local("server", 1));
    let mode = |mode| std::fs::set_permissions(&server.key, PermissionsExt::from_mode(mode));
    mode(0o644).expect("set");
    let both = MisfitServers::start(folder.path(), "open", &peers, &server_flags(&server)).await;
    both.put("an open key", &ca.file(), None, 0).await;
    let line = in_the_log(&both.log, "everybody on this machine may read this key").await;
    assert!(line.contains(r#""mode":"644""#), "{line}");
    mode(0o600).expect("set");
    let both = MisfitServers::start(folder.path(), "closed", &peers, &server_flags(&server)).await;
    both.put("a key of its own", &ca.file(), None, 0).await;
    let log = std::fs::read_to_string(&both.log).expect("read");
    assert!(!log.contains("may read this key"), "{log}");
}
