//! Tests that objects are encrypted at rest as configured by `--encryption-provider-config`.

use std::time::Duration;

use crate::kubernetes::{ApiServer, Kubectl};
use crate::support::{Process, free_ports, run};

/// Builds an encryption configuration for Secrets with these keys. The first key is used to
/// encrypt.
fn configuration(keys: &[&str]) -> String {
    // Each key is 16 bytes long.
    let key = |name: &&str| format!("{{name: {name}, secret: MDEyMzQ1Njc4OWFiY2RlZg==}}");
    let keys: Vec<String> = keys.iter().map(key).collect();
    format!(
        "apiVersion: apiserver.config.k8s.io/v1\nkind: EncryptionConfiguration\nresources:\n\
         - resources: [secrets]\n  providers: [{{aesgcm: {{keys: [{}]}}}}, {{identity: {{}}}}]\n",
        keys.join(", ")
    )
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn secrets_are_encrypted_and_reencrypted_after_a_key_rotation() {
    let folder = tempfile::tempdir().expect("a folder");
    let port = free_ports();
    let (_store, _) = Process::dev(&folder.path().join("store"), port, &["--no-kubernetes"]).await;
    let file = folder.path().join("encryption.yaml");
    let flag = format!("--encryption-provider-config={}", file.display());
    let more = [flag, "--encryption-provider-config-automatic-reload".to_owned()];
    let endpoint = format!("http://127.0.0.1:{port}");
    let stored = async || {
        let path = "/registry/secrets/default/key";
        run(&["ctl", "--endpoints", &endpoint, "get", path, "--print-value-only"]).await.1
    };
    std::fs::write(&file, configuration(&["old"])).expect("written");
    let api = ApiServer::start_with(folder.path(), "api", port, port + 100, &more).await;
    let kubectl = Kubectl::find(&api.kubeconfig);
    kubectl.ok("create secret generic key --from-literal=password=open").await;
    assert!(stored().await.starts_with("k8s:enc:aesgcm:v1:old:"));

    std::fs::write(&file, configuration(&["new", "old"])).expect("written");
    let get = "get secret key -o jsonpath={.data.password}";
    assert_eq!(kubectl.ok(get).await.trim(), "b3Blbg==");
    // Once the server has reloaded the file, a no-op write re-encrypts the Secret with the new key.
    let object = folder.path().join("secret.json");
    std::fs::write(&object, kubectl.ok("get secret key -o json").await).expect("written");
    let mut pulse = tokio::time::interval(Duration::from_millis(500));
    for _ in 0..120 {
        pulse.tick().await;
        kubectl.ok(&format!("replace -f {}", object.display())).await;
        if stored().await.starts_with("k8s:enc:aesgcm:v1:new:") {
            break;
        }
    }
    let stored = stored().await;
    assert!(stored.starts_with("k8s:enc:aesgcm:v1:new:"), "the old key is still in use: {stored}");
}
