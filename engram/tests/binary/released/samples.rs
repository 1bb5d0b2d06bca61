//! The folders that a release's own commands have written, with JSON files that list their
//! contents: a store, `engram dev`, a server of `engram cluster` and an encrypted backup archive.

use std::fs;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use kubernetes_harness::client::Client;
use serde_json::{Value, json};

use super::Release;
use super::kubernetes::{ControlPlane, send};
use crate::cluster::rig::TestServer;
use crate::support::*;
use crate::tls::{client_flags, server_flags};

const ARCHIVE: &str = "samples.tgz";

fn read_json(shell: &Shell, file: &str) -> Value {
    serde_json::from_slice(&fs::read(shell.path(file)).expect("it exists")).expect("JSON")
}

fn text(value: &Value) -> &str {
    value.as_str().expect("a text")
}

/// Starts a member on a folder with authentication. Returns it, and the start of a `ctl` line with
/// a new certificate for the user `root`.
async fn start_with_root(shell: &Shell, folder: &str) -> (Server, String) {
    let (ca, port) = (Ca::new(shell.0.path(), "ca"), free_ports());
    let server = server_flags(&ca.sign("server", &CertificateSpec::local("", 1)));
    let more = format!("{server} --trusted-ca-file {} --client-cert-auth", ca.file().display());
    let member = start_tls_member(&shell.path(folder), port, &more).await;
    let root = ca.sign("root", &CertificateSpec::local("root", 2));
    let root = client_flags(&ca.file(), Some(&root));
    (member, format!("ctl --endpoints=https://127.0.0.1:{port} {root} --command-timeout=30s"))
}

#[tokio::test]
async fn sample_stores_keep_their_keys_history_leases_and_hash() {
    for release in Release::all_with(ARCHIVE) {
        let shell = Shell(release.unpack(ARCHIVE).await);
        let expected = read_json(&shell, "store.json");
        let (_member, ctl) = start_with_root(&shell, "store").await;
        for (name, words) in
            [("k", "get k/ --prefix"), ("old", "get k/009 --rev=60"), ("unicode", "get größe/ü")]
        {
            assert_eq!(shell.ok(&format!("{ctl} -w simple {words}")).await, text(&expected[name]));
        }
        let request = async |words: &str| -> Value {
            serde_json::from_str(&shell.ok(&format!("{ctl} -w json {words}")).await).expect("JSON")
        };
        let all = request("get ! --from-key --limit=1").await;
        assert_eq!(all["count"].to_string(), text(&expected["count"]));
        assert_eq!(all["header"]["revision"], expected["revision"]);
        assert_eq!(request("endpoint hashkv").await[0]["HashKV"]["hash"], expected["hashkv"]);
        let leases = shell.ok(&format!("{ctl} -w simple lease list")).await;
        assert!(leases.contains(text(&expected["lease"])), "{leases}");
    }
}

#[tokio::test]
async fn sample_archives_are_restored_with_each_revision() {
    for release in Release::all_with(ARCHIVE) {
        let shell = Shell(release.unpack(ARCHIVE).await);
        shell
            .ok("backup restore archive --key-file=backup.key --keep-revision --data-dir=new")
            .await;
        let member = shell.member(&[free_ports()], 0, "--data-dir=new").await;
        let get = format!("ctl --endpoints=127.0.0.1:{} -w simple get k", member.port);
        let expected = read_json(&shell, "archive.json");
        for (revision, value) in expected["value of k by revision"].as_object().expect("a map") {
            let found = shell.ok(&format!("{get} --rev={revision} --print-value-only")).await;
            assert_eq!(found.trim_end(), text(value));
        }
    }
}

#[tokio::test]
async fn sample_dev_clusters_keep_their_objects() {
    for release in Release::all_with(ARCHIVE) {
        let shell = Shell(release.unpack(ARCHIVE).await);
        let dev = ControlPlane::dev(engram(), shell.0.path()).await;
        for object in read_json(&shell, "dev.json").as_array().expect("a list") {
            let [kind, namespace, name, uid] = Vec::from_iter(text(object).split('/'))[..] else {
                panic!("{object} is not KIND/NAMESPACE/NAME/UID");
            };
            let group = match kind {
                "CronJob" => "apis/batch",
                "Deployment" => "apis/apps",
                _ => "api",
            };
            let path =
                format!("/{group}/v1/namespaces/{namespace}/{}s/{name}", kind.to_lowercase());
            assert_eq!(dev.get(&path).await["metadata"]["uid"], uid, "{path}");
        }
        let kite = dev.get("/apis/example.com/v1/namespaces/default/kites/one").await;
        assert_eq!(kite["spec"].to_string(), text(&read_json(&shell, "custom.json")["kite/one"]));
        dev.get("/apis/rbac.authorization.k8s.io/v1/namespaces/default/rolebindings/ann").await;
    }
}

#[tokio::test]
async fn sample_servers_start_with_their_keys_and_their_archives_are_restored() {
    for release in Release::all_with(ARCHIVE) {
        let shell = Shell(release.unpack(ARCHIVE).await);
        // Order: the archive is read first, because a running server prunes it by the clock.
        shell.ok("backup restore cluster/archive --keep-revision --data-dir=new").await;
        let (restored, ctl) = start_with_root(&shell, "new").await;
        let stored = shell.ok(&format!("{ctl} -w simple get /registry/secrets/default/key")).await;
        assert!(stored.contains("k8s:enc:secretbox:v1:"), "{stored}");
        drop(restored);

        // The sample has the default ports, which may be in use.
        let mut server = TestServer::new("one");
        let mut state = read_json(&shell, "cluster/server.json");
        for (name, port) in ["api_port", "client_port", "peer_port"].into_iter().zip(server.port..)
        {
            state["server"][name] = json!(port);
        }
        fs::write(shell.path("cluster/server.json"), state.to_string()).expect("written");
        let expected =
            read_json(&shell, "archive.json")["a in the cluster's Secret default/key"].take();
        server.home = shell.0;
        server.start("run").await;

        let pem = server.read("cluster/pki/admin.pem");
        let admin = Client::with_certificate(server.port, pem.as_bytes(), pem.as_bytes());
        let (admin, path) = (admin.expect("a client"), "/api/v1/namespaces/default/secrets/key");
        let secret = retry(path, async || send(&admin, "GET", path, "").await).await;
        assert_eq!(secret["data"]["a"], STANDARD.encode(text(&expected)));
        server.ctl("put new value").await;
    }
}
