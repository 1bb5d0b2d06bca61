//! Tests that objects are encrypted at rest as configured by `--encryption-provider-config`.

use crate::support::*;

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
    let rig = Rig::start().await;
    let file = rig.path("keys");
    let flags = "--encryption-provider-config=keys --encryption-provider-config-automatic-reload";
    let endpoint = loopback_url(rig.store.port);
    let stored = async || {
        let path = "/registry/secrets/default/key";
        run(&["ctl", "--endpoints", &endpoint, "get", path, "--print-value-only"]).await.1
    };
    std::fs::write(&file, configuration(&["old"])).expect("written");
    let (_api, kubectl) = rig.serve(flags).await;
    kubectl.ok("create secret generic key --from-literal=password=open").await;
    assert!(stored().await.starts_with("k8s:enc:aesgcm:v1:old:"));

    std::fs::write(&file, configuration(&["new", "old"])).expect("written");
    let get = "get secret key -o jsonpath={.data.password}";
    assert_eq!(kubectl.ok(get).await.trim(), "b3Blbg==");
    // Once the server has reloaded the file, a no-op write re-encrypts the Secret with the new key.
    let object = rig.path("secret.json");
    std::fs::write(&object, kubectl.ok("get secret key -o json").await).expect("written");
    wait_until("the new key is in use", async || {
        kubectl.ok(&format!("replace -f {}", object.display())).await;
        stored().await.starts_with("k8s:enc:aesgcm:v1:new:")
    })
    .await;
}
