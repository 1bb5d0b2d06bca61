//! The Kubernetes objects in the data directory of a released `engram dev`.

use std::path::Path;
use std::process::Stdio;

use anyhow::{Result, ensure};
use kubernetes_harness::client::Client;
use rustix::process::Signal;
use serde_json::{Value, json};

use super::{FOLDER, Release, temporary_folder};
use crate::support::*;

/// The objects that are created when a release is recorded.
const OBJECTS: &str = include_str!("../../released/objects.txt");
const ENCRYPTED_OBJECTS: &str = include_str!("../../released/encrypted.txt");
const APPS: &str = "/apis/apps/v1/namespaces/shop";
const CORE: &str = "/api/v1/namespaces/shop";

/// A process that serves the Kubernetes API, and its administrator's client.
pub(super) struct ControlPlane {
    process: Server,
    pub(super) admin: Client,
}

impl ControlPlane {
    /// Starts `engram dev` in the folder's directory `dev`.
    pub(super) async fn dev(binary: &Path, folder: &Path) -> Self {
        let store = free_ports();
        let port = store + 300;
        let line = format!("dev --data-dir dev --client-port {store} --kube-port {port}");
        Self::start(binary, folder, &line, "dev/kubernetes", (store, port)).await
    }

    /// Starts `engram apiserver` on a store.
    pub(super) async fn apiserver(binary: &Path, folder: &Path, store: u16, more: &str) -> Self {
        let port = store + 100;
        let line = format!(
            "apiserver --etcd-servers=http://127.0.0.1:{store} --bind-address=127.0.0.1 \
             --advertise-address=192.0.2.1 --secure-port={port} --cert-dir=pki {more}"
        );
        Self::start(binary, folder, &line, "pki", (store, port)).await
    }

    /// Starts an API server with encryption at rest on the store of `self`, because `engram dev`
    /// cannot encrypt.
    async fn encrypting(&self, binary: &Path, folder: &Path) -> Self {
        std::fs::copy(format!("{FOLDER}/encryption.yaml"), folder.join("keys")).expect("copied");
        let more = "--etcd-prefix=/encrypted --encryption-provider-config=keys";
        Self::apiserver(binary, folder, self.process.port, more).await
    }

    async fn start(
        binary: &Path,
        folder: &Path,
        line: &str,
        cert_dir: &str,
        (store, port): (u16, u16),
    ) -> Self {
        let mut command = command(binary, &line.split_whitespace().collect::<Vec<_>>());
        let errors = folder.join(format!("errors-{port}"));
        command.stdout(Stdio::null()).stderr(std::fs::File::create(&errors).expect("created"));
        let mut child = command.current_dir(folder).spawn().expect("it starts");
        let admin = retry("the API server is ready", async || {
            let has_exited = child.try_wait()?.is_some();
            assert!(!has_exited, "{line}: {}", std::fs::read_to_string(&errors)?);
            let read = |file| std::fs::read(folder.join(cert_dir).join(file));
            let admin = Client::with_certificate(port, &read("admin.crt")?, &read("admin.key")?)?;
            send(&admin, "GET", "/readyz", "").await?;
            Ok(admin)
        });
        let admin = admin.await;
        ControlPlane { process: Server { child, port: store }, admin }
    }

    /// Creates the objects in lines of the form `COLLECTION OBJECT`, and returns their paths.
    pub(super) async fn create(&self, objects: &str) -> Vec<String> {
        let mut paths = Vec::new();
        for line in objects.lines().filter(|line| !line.starts_with('#')) {
            let (path, object) = line.split_once(' ').expect("a path and an object");
            let created = retry(line, async || send(&self.admin, "POST", path, object).await);
            paths.push(format!("{path}/{}", name(&created.await)));
        }
        paths
    }

    pub(super) async fn get(&self, path: &str) -> Value {
        retry(path, async || send(&self.admin, "GET", path, "").await).await
    }

    /// Returns each path and its object, on lines of their own, without the fields that
    /// controllers keep changing.
    async fn get_all(&self, paths: &[String]) -> Vec<String> {
        let mut lines = Vec::new();
        for path in paths {
            let mut object = self.get(path).await;
            object.as_object_mut().expect("an object").remove("status");
            let metadata = object["metadata"].as_object_mut().expect("metadata");
            metadata.retain(|key, _| !["resourceVersion", "managedFields"].contains(&key.as_str()));
            lines.extend([path.clone(), object.to_string()]);
        }
        lines
    }

    /// Scales the workloads, and waits until they are rolled out.
    async fn scale(&self, replicas: u64) {
        for workload in ["deployments/web", "statefulsets/db"] {
            let path = format!("{APPS}/{workload}");
            let patch = json!({"spec": {"replicas": replicas}}).to_string();
            retry(&path, async || {
                let object = send(&self.admin, "PATCH", &path, &patch).await?;
                let status = &object["status"];
                let counts = ["replicas", "updatedReplicas", "readyReplicas"];
                ensure!(counts.iter().all(|count| status[count] == replicas), "{status}");
                Ok(())
            })
            .await;
        }
    }

    /// Checks that the recorded objects still have all their fields. They may have gained defaults.
    async fn check(&self, release: &Release, file: &str) {
        for pair in release.read(file).chunks(2) {
            let recorded: Value = serde_json::from_str(&pair[1]).expect("JSON");
            let object = self.get(&pair[0]).await;
            let file = release.path(file);
            assert!(contains(&object, &recorded), "{file}:\nwas {recorded}\nis  {object}");
        }
    }
}

pub(super) async fn send(client: &Client, method: &str, path: &str, body: &str) -> Result<Value> {
    let media = if method == "PATCH" { "application/merge-patch+json" } else { "application/json" };
    let headers = [("content-type", media)];
    let response = client.send(method, path, &headers, body.to_owned().into()).await?;
    let text = String::from_utf8_lossy(&response.body);
    ensure!(response.status.is_success(), "{method} {path}: {} {text}", response.status);
    Ok(serde_json::from_str(&text).unwrap_or_else(|_| text.as_ref().into()))
}

fn name(object: &Value) -> &str {
    object["metadata"]["name"].as_str().expect("a name")
}

/// Returns whether two values are equal, except that objects in the first may have more fields.
fn contains(whole: &Value, part: &Value) -> bool {
    match (whole, part) {
        (Value::Object(whole), Value::Object(part)) => {
            part.iter().all(|(key, part)| whole.get(key).is_some_and(|it| contains(it, part)))
        }
        (Value::Array(whole), Value::Array(part)) => {
            whole.len() == part.len() && whole.iter().zip(part).all(|(it, part)| contains(it, part))
        }
        _ => whole == part,
    }
}

async fn record(release: &Release, binary: &Path) {
    let folder = temporary_folder();
    let mut dev = ControlPlane::dev(binary, folder.path()).await;
    let mut paths = dev.create(OBJECTS).await;
    dev.scale(2).await;
    for pod in dev.get(&format!("{CORE}/pods")).await["items"].as_array().expect("a list") {
        paths.push(format!("{CORE}/pods/{}", name(pod)));
    }
    release.write("dev.txt", &dev.get_all(&paths).await);

    let mut encrypting = dev.encrypting(binary, folder.path()).await;
    let paths = encrypting.create(ENCRYPTED_OBJECTS).await;
    release.write("dev-encrypted.txt", &encrypting.get_all(&paths).await);
    encrypting.process.kill().await;
    dev.process.stop(Signal::TERM).await;
    release.pack("dev.tgz", folder.path(), &["dev"]).await;
}

#[tokio::test]
async fn objects_of_released_dev_clusters_are_kept_and_their_pods_are_not_replaced() {
    if let Some((release, binary)) = Release::to_record() {
        record(&release, &binary).await;
    }
    for release in Release::all_but_first() {
        let folder = release.unpack("dev.tgz").await;
        let dev = ControlPlane::dev(engram(), folder.path()).await;
        dev.check(&release, "dev.txt").await;

        let stored = dev.process.get("/encrypted/secrets/default/sealed").await;
        assert!(stored.expect("stored").starts_with("k8s:enc:aesgcm:v1:"));
        dev.encrypting(engram(), folder.path()).await.check(&release, "dev-encrypted.txt").await;

        // A controller that hashed a template differently would replace the pods in this rollout.
        dev.scale(3).await;
        let recorded = release.read("dev.txt");
        for pair in recorded.chunks(2).filter(|pair| pair[0].contains("/pods/")) {
            let was: Value = serde_json::from_str(&pair[1]).expect("JSON");
            let pod = dev.get(&pair[0]).await;
            assert_eq!(pod["metadata"]["uid"], was["metadata"]["uid"], "{}", pair[0]);
            assert_eq!(pod["metadata"]["deletionTimestamp"], Value::Null, "{}", pair[0]);
        }
    }
}
