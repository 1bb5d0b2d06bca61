//! Tests the folder `manifests` of a server.

use std::fs;

use serde_json::json;

use super::rig::{TestServer, start_cluster};
use crate::support::*;

const EVENTS: &str = "get events -n kube-system --field-selector source=engram-manifests";
/// Each object comes before the object that it needs.
const APPLICATION: &str = "\
# A comment before the first marker
---
{apiVersion: example.com/v1, kind: Widget, metadata: {name: first, namespace: shop}}
--- # An empty document follows.
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {plural: widgets, kind: Widget}
  versions: [{name: v1, served: yes, storage: yes, schema: {openAPIV3Schema: {type: object}}}]
...
{apiVersion: v1, kind: Namespace, metadata: {name: shop, namespace: ignored}}
";

fn config_map(name: &str, data: &str) -> String {
    format!("apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: {name}\ndata: {{{data}}}\n")
}

fn write(server: &TestServer, name: &str, content: impl AsRef<[u8]>) {
    let path = server.folder().join("manifests").join(name);
    fs::create_dir_all(path.parent().expect("in a folder")).expect("created");
    fs::write(path, content).expect("written");
}

fn remove(server: &TestServer, name: &str) {
    fs::remove_file(server.folder().join("manifests").join(name)).expect("removed");
}

/// Waits until the server has applied its files as they are now. The marker's file sorts last.
async fn wait_for_pass(server: &TestServer) {
    let name = format!("marker-{}", rand::random::<u32>());
    write(server, "~marker.yaml", config_map(&name, ""));
    server.kubectl().until("get configmaps", &name).await;
}

async fn read_data(server: &TestServer, name: &str) -> String {
    server.kubectl().ok(&format!("get configmap {name} -o jsonpath={{.data}}")).await
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn manifests_in_all_usual_forms_are_applied_and_bad_files_are_named() {
    let [server] = start_cluster("").await;
    let kubectl = server.kubectl();
    let text = |name: &str| config_map(name, "a: é");
    let windows = format!("\u{feff}{}---\n{}", text("crlf"), text("utf-16")).replace('\n', "\r\n");
    let item = |name: &str| {
        let metadata = json!({"name": name, "uid": "1", "resourceVersion": "1"});
        json!({"metadata": metadata, "data": {"a": "é"}})
    };
    let list = |name| json!({"apiVersion": "v1", "kind": "ConfigMapList", "items": [item(name)]});
    write(&server, "application.yaml", APPLICATION);
    write(&server, "sub/A.YML", Vec::from_iter(windows.encode_utf16().flat_map(u16::to_le_bytes)));
    write(&server, "saved.json", format!("\u{feff}{:#}\n{}", list("saved"), list("stream")));
    write(&server, "old.yaml.bak", text("never"));
    write(&server, "0-cut.yaml", text("never") + "---\nkind: [");
    write(&server, "0-joined.yaml", text("never") + &text("never"));
    write(
        &server,
        "0-typo.yaml",
        text("never").replace("\ndata", "\ndate") + "---\n" + &text("next"),
    );
    write(&server, "0-unknown.yaml", text("never").replace("ConfigMap", "Gadget"));
    kubectl.until("get widgets -n shop", "first").await;
    for problem in [
        "0-cut.yaml: the document at line 6",
        "separate objects by a line with ---",
        r#"0-typo.yaml: ConfigMap "never""#,
        r#"no matches for kind "Gadget""#,
    ] {
        kubectl.until(EVENTS, problem).await;
    }
    for name in ["crlf", "utf-16", "saved", "stream", "next"] {
        assert_eq!(read_data(&server, name).await, r#"{"a":"é"}"#, "{name}");
    }
    assert!(!kubectl.ok("get configmaps").await.contains("never"));
    assert!(!kubectl.ok(EVENTS).await.contains("application.yaml"));
    wait_until("the status", async || server.run("status").await.1.contains("0-cut.yaml")).await;

    remove(&server, "saved.json");
    wait_for_pass(&server).await;
    kubectl.ok(r#"patch configmap crlf -p {"data":{"a":"drift","b":"kept"}}"#).await;
    kubectl.ok("delete configmap utf-16 stream --wait=false").await;
    kubectl.until("get configmaps", "utf-16").await;
    kubectl.until("get configmap crlf -o jsonpath={.data}", r#"{"a":"é","b":"kept"}"#).await;
    let names = kubectl.ok("get configmaps").await;
    assert!(names.contains("saved") && !names.contains("stream"), "{names}");
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn the_latest_change_of_a_manifest_on_any_server_wins() {
    let [first] = start_cluster("").await;
    write(&first, "a.yaml", config_map("shared", "from: first"));
    wait_for_pass(&first).await;
    let read_version = "get configmap shared -o jsonpath={.metadata.resourceVersion}";
    let version = first.kubectl().ok(read_version).await;

    let mut second = TestServer::new("s2");
    write(&second, "b.yaml", config_map("shared", "from: old-copy"));
    second.start(&format!("{} {}", first.invite().await, second.flags())).await;
    first.kubectl().until(EVENTS, "a.yaml on the server s1 takes precedence").await;
    assert_eq!(first.kubectl().ok(read_version).await, version);

    write(&second, "b.yaml", config_map("shared", "by: second"));
    for server in [&second, &first] {
        wait_for_pass(server).await;
        assert_eq!(read_data(server, "shared").await, r#"{"by":"second"}"#);
    }
    // A truncated file does not bring the older version back, but a removed file does.
    write(&second, "b.yaml", "");
    for server in [&second, &first] {
        wait_for_pass(server).await;
        assert_eq!(read_data(server, "shared").await, r#"{"by":"second"}"#);
    }
    remove(&second, "b.yaml");
    wait_for_pass(&second).await;
    wait_for_pass(&first).await;
    assert_eq!(read_data(&first, "shared").await, r#"{"from":"first"}"#);
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn secrets_lose_removed_keys_and_aggregated_roles_keep_their_rules() {
    let [server] = start_cluster("").await;
    let kubectl = server.kubectl();
    let secret = |texts: &str| {
        format!("apiVersion: v1\nkind: Secret\nmetadata: {{name: s}}\nstringData: {{{texts}}}")
    };
    let labels = json!({"rbac.authorization.k8s.io/aggregate-to-view": "true"});
    let role = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "rules": [],
        "metadata": {"name": "sum"},
        "aggregationRule": {"clusterRoleSelectors": [{"matchLabels": labels}]},
    });
    write(&server, "role.json", role.to_string());
    write(&server, "secret.yaml", secret("a: one, old: two"));
    wait_for_pass(&server).await;
    kubectl.until("get clusterrole sum -o yaml", "configmaps").await;
    let read_version = "get clusterrole sum -o jsonpath={.metadata.resourceVersion}";
    let version = kubectl.ok(read_version).await;
    write(&server, "secret.yaml", secret("a: one"));
    wait_for_pass(&server).await;
    let data = kubectl.ok("get secret s -o jsonpath={.data}").await;
    assert_eq!((&*data, kubectl.ok(read_version).await), (r#"{"a":"b25l"}"#, version));
}
