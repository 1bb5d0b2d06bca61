//! Tests compatibility with the flags, files and probes of controller-runtime's envtest 0.25. `make
//! long` runs envtest itself.

use std::process::Stdio;

use rig::x509::{Issuer, cn, org};
use rustix::process::Signal;
use serde_json::{Value, json};
use tokio::net::TcpStream;

use crate::support::*;

#[tokio::test]
async fn envtest_starts_engram_under_the_names_etcd_and_kube_apiserver() {
    let (folder, port) = (tempfile::tempdir().expect("a folder"), free_ports());
    let (path, secure_port) = (folder.path().display(), port + 100);
    let [etcd, apiserver] = ["etcd", "kube-apiserver"].map(|name| folder.path().join(name));
    // envtest passes these two flags if the help lists them.
    let mut optional = Vec::new();
    for (program, flag) in [(&etcd, "--unsafe-no-fsync"), (&apiserver, "--insecure-port")] {
        std::os::unix::fs::symlink(engram(), program).expect("linked");
        let help = command(program, &["--help"]).output().await.expect("it runs");
        assert!(help.status.success());
        let help = String::from_utf8_lossy(&[help.stdout, help.stderr].concat()).into_owned();
        optional.extend(help.lines().any(|it| it.trim().starts_with(flag)).then_some(flag));
    }
    assert_eq!(optional, ["--unsafe-no-fsync"]);
    let store = format!("http://127.0.0.1:{port}");
    let line = format!(
        "--advertise-client-urls={store} --data-dir={path}/data --listen-client-urls={store} \
         --listen-peer-urls=http://127.0.0.1:{} {}",
        port + 1,
        optional.concat()
    );
    std::fs::create_dir(folder.path().join("data")).expect("created");
    let child = command(&etcd, &[]).args(line.split_whitespace()).spawn().expect("it starts");
    let mut etcd = Server::once_logged(child, port, READY).await;

    let [servers, users, accounts] = ["servers", "users", "accounts"].map(Issuer::new);
    let serving = servers.issue(&[cn("localhost")]);
    let files = [
        ("apiserver.crt", &serving.certificate),
        ("apiserver.key", &serving.key),
        ("client-cert-auth-ca.crt", &users.pair.certificate),
        ("sa-signer.crt", &accounts.pair.certificate),
        ("sa-signer.key", &accounts.pair.key),
    ];
    let certs = folder.path().join("certs");
    std::fs::create_dir(&certs).expect("created");
    files.iter().for_each(|(name, text)| std::fs::write(certs.join(name), text).expect("written"));
    let line = format!(
        "--allow-privileged=true --authorization-mode=RBAC --bind-address=127.0.0.1 \
         --cert-dir={path}/certs --client-ca-file={path}/certs/client-cert-auth-ca.crt \
         --disable-admission-plugins=ServiceAccount --etcd-servers={store} \
         --secure-port={secure_port} --service-account-issuer=https://127.0.0.1:{secure_port}/ \
         --service-account-key-file={path}/certs/sa-signer.crt \
         --service-account-signing-key-file={path}/certs/sa-signer.key \
         --service-cluster-ip-range=10.0.0.0/24"
    );
    let mut command = command(&apiserver, &line.split_whitespace().collect::<Vec<_>>());
    command.env("ENGRAM_TEST_CONTROLLERS", "Namespace, garbage-collector");
    let child = command.stderr(Stdio::null()).spawn().expect("it starts");
    let mut apiserver = Server { child, port: secure_port };
    eventually("it listens", async || TcpStream::connect(("127.0.0.1", secure_port)).await.ok())
        .await;
    let mut probe = Client::connect(secure_port, None, None).await;
    wait_until("it is healthy", async || probe.get("/healthz").await.0 == 200).await;

    let admin = users.issue(&[org("system:masters"), cn("admin")]);
    let mut admin =
        Client::connect(secure_port, Some(&servers.pair.certificate), Some(&admin)).await;
    assert_eq!(admin.get("/api/v1/namespaces/default").await.0, 200);
    check_chosen_controllers(&mut admin).await;
    assert_eq!(std::fs::read_dir(&certs).expect("a folder").count(), files.len());
    assert!(apiserver.stop(Signal::TERM).await.0.success());
    etcd.stop(Signal::TERM).await;
}

async fn check_chosen_controllers(admin: &mut Client) {
    let owner = json!({"metadata": {"name": "a"}});
    let (_, owner) = admin.send("POST /api/v1/namespaces", &[], &owner).await;
    let uid = &owner["metadata"]["uid"];
    let reference = json!({"apiVersion": "v1", "kind": "Namespace", "name": "a", "uid": uid});
    let dependent = json!({"metadata": {"name": "b", "ownerReferences": [reference]}});
    assert_eq!(admin.send("POST /api/v1/namespaces", &[], &dependent).await.0, 201);
    admin.send("DELETE /api/v1/namespaces/a", &[], &Value::Null).await;
    wait_until("both are gone", async || admin.get("/api/v1/namespaces/b").await.0 == 404).await;
    for others in ["/api/v1/serviceaccounts", "/api/v1/nodes"] {
        assert_eq!(admin.get(others).await.1["items"], json!([]));
    }
}
