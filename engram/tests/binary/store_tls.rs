//! Tests the API server against a store that requires client certificates.

use std::path::{Path, PathBuf};

use tempfile::TempDir;

use crate::support::*;
use crate::tls::server_flags;

/// The certificates of a store and of its client.
struct StoreCertificates {
    folder: TempDir,
    ca: Ca,
    port: u16,
}

impl StoreCertificates {
    fn new() -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let ca = Ca::new(folder.path(), "ca");
        ca.sign("client", &CertificateSpec::local("kube-apiserver-etcd-client", 2));
        Self { folder, ca, port: free_ports() }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn describe_store(&self, hosts: &'static [&'static str]) -> MemberSpec {
        let server = self
            .ca
            .sign("server", &CertificateSpec { hosts, ..CertificateSpec::local("store", 1) });
        let (server, ca) = (server_flags(&server), self.ca.file());
        let more = format!("{server} --client-cert-auth --trusted-ca-file {}", ca.display());
        MemberSpec::single(&self.path("data"), self.port).with_scheme("https").with(&more)
    }

    /// Returns the API server's command line. Flags in `more` override the defaults, because the
    /// last occurrence of a flag wins.
    fn apiserver_line(&self, more: &str) -> String {
        let (folder, port) = (self.folder.path().display(), self.port);
        format!(
            "apiserver --bind-address=127.0.0.1 --secure-port={} --cert-dir={folder}/api \
             --etcd-servers=https://127.0.0.1:{port} --etcd-cafile={folder}/ca/ca.pem \
             --etcd-certfile={folder}/ca/client.pem --etcd-keyfile={folder}/ca/client-key.pem \
             {more}",
            port + 300
        )
    }

    /// Starts an API server and waits until it has logged this text.
    async fn apiserver(&self, more: &str, logs: &str) -> Server {
        let line = self.apiserver_line(more);
        let args: Vec<&str> = line.split_whitespace().collect();
        let child = command(engram(), &args).spawn().expect("it starts");
        Server::once_logged(child, self.port + 300, logs).await
    }

    async fn assert_objects_are_stored(&self) {
        let kubectl = Kubectl::new(&self.path("api/admin.kubeconfig"));
        kubectl.until_matches("get --raw /readyz", "ok", |text| text == "ok").await;
        kubectl.ok("create configmap greeting --from-literal=word=hello").await;
        kubectl.until("get configmaps -o yaml", "word: hello").await;
    }
}

fn flag(name: &str, file: &Path) -> String {
    format!("--etcd-{name}={}", file.display())
}

#[tokio::test]
#[ignore = "needs etcd, kubectl"]
async fn objects_are_stored_in_etcd_over_tls() {
    let it = StoreCertificates::new();
    let _store = it.describe_store(&["127.0.0.1"]).start(&etcd()).await;
    let _server = it.apiserver("", "ready to serve").await;
    it.assert_objects_are_stored().await;
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn an_expired_client_certificate_is_replaced_without_a_restart() {
    let it = StoreCertificates::new();
    it.ca.sign("client", &CertificateSpec { expired: true, ..CertificateSpec::local("client", 3) });
    let _store = it.describe_store(&["127.0.0.1"]).start(engram()).await;
    let _server = it.apiserver("", "cannot reach the store").await;
    it.ca.sign("client", &CertificateSpec::local("client", 4));
    it.assert_objects_are_stored().await;
}

#[tokio::test]
async fn a_store_with_the_wrong_name_or_ca_is_rejected_and_the_reason_is_logged() {
    let it = StoreCertificates::new();
    let _store = it.describe_store(&["other.example"]).start(engram()).await;
    it.apiserver("", "not valid for name").await.kill().await;
    let other = Ca::new(it.folder.path(), "other");
    it.apiserver(&flag("cafile", &other.file()), "UnknownIssuer").await;
}

#[tokio::test]
async fn invalid_tls_files_fail_startup_with_an_error_that_names_them() {
    let it = StoreCertificates::new();
    std::fs::write(it.path("empty"), "").expect("written");
    let other = it.ca.sign("other", &CertificateSpec::local("other", 3));
    let cases = [
        (flag("cafile", &it.path("missing")), "missing: No such file"),
        (flag("cafile", &it.path("empty")), "empty holds no PEM certificate"),
        (flag("keyfile", &it.path("empty")), "empty holds no PEM private key"),
        (flag("keyfile", &other.key), "other-key.pem as the key of"),
        (
            "--etcd-keyfile=".to_owned(),
            "--etcd-certfile and --etcd-keyfile must be specified together",
        ),
    ];
    for (more, wanted) in cases {
        let line = it.apiserver_line(&more);
        let (code, _, error) = run_line(&line).await;
        assert!(code == 1 && error.contains(wanted), "{more}: {code} {error}");
    }
}
