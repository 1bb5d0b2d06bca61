//! Tests an API server whose store holds old or unreadable objects, or is restored from a snapshot
//! while the server runs.

use std::path::Path;

use rustix::process::Signal;
use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, BufReader};

use crate::support::*;

const RBAC: &str = "--authorization-mode=RBAC";

#[tokio::test]
#[ignore = "needs kubectl"]
async fn an_object_that_breaks_a_newer_rule_can_be_updated_but_not_made_worse() {
    const OPTIONS: &str = "volume.beta.kubernetes.io/mount-options";
    let rig = Rig::start().await;
    let volume = json!({
        "apiVersion": "v1", "kind": "PersistentVolume",
        "metadata": {"name": "old", "uid": "u", "annotations": {OPTIONS: "a"}},
        "spec": {"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"},
            "hostPath": {"path": "/data"}, "storageClassName": "Not_Valid"},
    });
    rig.store.put("/registry/persistentvolumes/old", &volume.to_string()).await;
    let (_api, kubectl) = rig.serve(RBAC).await;
    kubectl.ok("label pv old a=b").await;
    let (_, error) =
        kubectl.run(r#"patch pv old -p {"spec":{"storageClassName":"Also_Bad"}}"#).await;
    assert!(error.contains("spec.storageClassName: Invalid value"), "{error}");
    let (_, error) = kubectl.run(&format!("annotate pv old --overwrite {OPTIONS}=b")).await;
    assert!(error.contains("may not specify mount options"), "{error}");
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn labeling_a_custom_object_keeps_its_spec_if_kube_apiserver_stored_the_crd() {
    let rig = Rig::start().await;
    let size = json!({"type": "object", "properties": {"size": {"type": "integer"}}});
    let definition = json!({
        "apiVersion": "apiextensions.k8s.io/v1beta1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "tabs.example.com", "uid": "d"},
        "spec": {"group": "example.com", "version": "v1", "scope": "Cluster",
            "names": {"plural": "tabs", "kind": "Tab"}, "preserveUnknownFields": false,
            "versions": [{"name": "v1", "served": true, "storage": true}],
            "validation": {"openAPIV3Schema": {"type": "object", "properties": {"spec": size}}},
            "additionalPrinterColumns": [
                {"name": "Size", "type": "integer", "JSONPath": ".spec.size"}]},
    });
    let key = "/registry/apiextensions.k8s.io/customresourcedefinitions/tabs.example.com";
    rig.store.put(key, &definition.to_string()).await;
    let tab = json!({"apiVersion": "example.com/v1", "kind": "Tab",
        "metadata": {"name": "a", "uid": "a"}, "spec": {"size": 37}});
    rig.store.put("/registry/example.com/tabs/a", &tab.to_string()).await;
    let (_api, kubectl) = rig.serve(RBAC).await;
    kubectl.ok("label tab a b=c").await;
    let stored = rig.store.get("/registry/example.com/tabs/a").await.expect("stored");
    assert!(stored.contains(r#""spec":{"size":37}"#), "{stored}");
    assert!(kubectl.ok("get tabs").await.contains("37"));
}

#[tokio::test]
async fn the_log_names_an_unreadable_object() {
    let rig = Rig::start().await;
    rig.store.put("/registry/namespaces/bad", "garbage").await;
    rig.start_until(&rig.apiserver_line(""), rig.port, "/namespaces/bad").await;
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn an_unreadable_object_blocks_namespace_deletion_until_it_is_deleted() {
    let rig = Rig::start().await;
    let (_api, kubectl) = rig.serve(RBAC).await;
    let _controllers = rig.controllers("--leader-elect=false", "starting").await;
    kubectl.ok("create namespace team").await;
    kubectl.ok("-n team create configmap good").await;
    rig.store.put("/registry/configmaps/team/bad", "garbage").await;
    kubectl.until("-n team get configmaps", "/configmaps/team/bad").await;
    kubectl.ok("delete namespace team --wait=false").await;
    kubectl.until("get namespace team -o json", "cannot read").await;
    kubectl.ok("-n team delete configmap bad").await;
    assert_eq!(rig.store.get("/registry/configmaps/team/bad").await, None);
    kubectl.until("get namespace team", "NotFound").await;
    assert_eq!(rig.store.get("/registry/configmaps/team/good").await, None);
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn an_unreadable_role_does_not_block_the_binding_of_another() {
    let rig = Rig::start().await;
    let (_api, kubectl) = rig.serve(RBAC).await;
    kubectl.ok("create role binder --verb=create --resource=rolebindings").await;
    kubectl.ok("create rolebinding ann --role=binder --user=ann").await;
    rig.store.put("/registry/clusterroles/bad", "garbage").await;
    kubectl.until("--as=ann create rolebinding bob --role=binder --user=bob", "bob created").await;
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn admission_rejects_writes_while_one_of_its_rules_is_unreadable() {
    let rig = Rig::start().await;
    let (_api, kubectl) = rig.serve(RBAC).await;
    kubectl.ok("create serviceaccount default").await;
    let create = "run web --image=demo --dry-run=server";
    for (resource, namespace) in [
        ("validatingwebhookconfigurations", ""),
        ("mutatingwebhookconfigurations", ""),
        ("resourcequotas", "default/"),
        ("limitranges", "default/"),
    ] {
        let key = format!("/{resource}/{namespace}bad");
        rig.store.put(&format!("/registry{key}"), "garbage").await;
        kubectl.until(create, &key).await;
        kubectl.ok(&format!("delete {resource} bad")).await;
        kubectl.until(create, "pod/web created").await;
    }
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn an_unreadable_pod_keeps_protecting_the_claims_of_its_namespace() {
    let rig = Rig::start().await;
    rig.store.put("/registry/pods/default/bad", "garbage").await;
    let (_api, kubectl) = rig.serve(RBAC).await;
    let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": {"name": "data"}, "spec": {"accessModes": ["ReadWriteOnce"],
        "resources": {"requests": {"storage": "1Gi"}}}});
    assert_eq!(kubectl.apply(&claim.to_string()).await.0, 0);
    kubectl.ok("delete pvc data --wait=false").await;
    let _controllers = rig.controllers("--leader-elect=false", "starting").await;
    kubectl.until("get serviceaccounts -o name", "serviceaccount/default").await;
    kubectl.until("get pods", "/pods/default/bad").await;
    kubectl.ok("get pvc data").await;
    kubectl.ok("delete pod bad").await;
    kubectl.until("get pvc data", "NotFound").await;
}

/// Restores a store while an API server and its controllers run. `etcd` is the folder of etcd's
/// binaries, if etcd is to be used. With `writes`, the restored store passes the API server's last
/// revision before they reconnect.
async fn restore_under_api_server(etcd: Option<&Path>, writes: usize) {
    let (folder, port) = (tempfile::tempdir().expect("a folder"), free_ports());
    let program = etcd.map_or(engram().to_owned(), |etcd| etcd.join("etcd"));
    let [first, restored] =
        ["store", "restored"].map(|name| MemberSpec::single(&folder.path().join(name), port));
    let mut rig = Rig { store: first.start(&program).await, port: port + 100, folder };
    let (api, kubectl) = rig.serve(RBAC).await;
    let _controllers = rig.controllers("--leader-elect=false", "starting").await;
    let replicas = "get replicasets -o jsonpath={.items[*].spec.replicas}";
    kubectl.ok("create deployment web --image=demo --replicas=1").await;
    kubectl.until(replicas, "1").await;
    let snapshot = rig.path("night.db").display().to_string();
    let endpoint = format!("--endpoints=127.0.0.1:{port}");
    assert_eq!(run(&["ctl", &endpoint, "snapshot", "save", &snapshot]).await.0, 0);
    kubectl.ok("scale deployment web --replicas=2").await;
    kubectl.until(replicas, "2").await;
    kubectl.ok("create clusterrolebinding eve --clusterrole=cluster-admin --user=eve").await;
    kubectl.until("auth can-i get secrets --as=eve", "yes").await;

    let kubeconfig = format!("--kubeconfig={}", rig.kubeconfig().display());
    let args = [&kubeconfig, "get", "--raw", "/api/v1/namespaces?watch=true"];
    let mut watch = command(&rig::kubectl(), &args).spawn().expect("it starts");
    let mut events = BufReader::new(watch.stdout.take().expect("piped")).lines();
    events.next_line().await.expect("read").expect("the watch is open");

    rig.store.stop(Signal::KILL).await;
    let args = ["util", "snapshot", "restore", &snapshot];
    let mut restore = match etcd {
        Some(etcd) => command(&etcd.join("etcdutl"), &args[1..]),
        None => command(engram(), &args),
    };
    assert!(
        restore.args(restored.restore_flags()).output().await.expect("it runs").status.success()
    );
    api.signal(Signal::STOP);
    rig.store = restored.start(&program).await;
    for _ in 0..writes {
        rig.store.put("/other", "").await;
    }
    api.signal(Signal::CONT);

    let expired = async {
        while !events.next_line().await.expect("read").expect("an event").contains("\"code\":410") {
        }
    };
    in_time("the watch gets 410", expired).await;
    kubectl
        .until_matches("auth can-i get secrets --as=eve", "no", |text| text.trim() == "no")
        .await;
    kubectl.until("scale deployment web --replicas=3", "scaled").await;
    before_recheck(kubectl.until("get deployment web -o jsonpath={.status.replicas}", "3")).await;
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn restoring_the_store_reverts_permissions_and_controllers_keep_working() {
    restore_under_api_server(None, 0).await;
}

#[tokio::test]
#[ignore = "needs etcd, kubectl"]
async fn a_restored_etcd_is_noticed_although_it_has_passed_the_old_revision() {
    let peers = rig::peers_with(&["etcd", "etcdutl"]);
    restore_under_api_server(Some(&peers), 200).await;
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn own_writes_of_a_pod_are_parsed_again_only_when_its_references_change() {
    let rig = Rig::start().await;
    let (_api, kubectl) = rig.serve("--authorization-mode=Node,RBAC").await;
    kubectl.ok("create serviceaccount default").await;
    let mut admin = rig.admin().await;
    let pods = "/api/v1/namespaces/default/pods";
    let mut write = async |method: &str, path: &str, body: &serde_json::Value| {
        let (code, response) = admin.send(&format!("{method} {pods}{path}"), &[], body).await;
        assert!(code < 300, "{response}");
        // A list waits for the cache.
        admin.get(pods).await.1["items"][0].take()
    };
    let pod = json!({"metadata": {"name": "web"}, "spec": {
        "containers": [{"name": "web", "image": "web"}],
        "resourceClaims": [{"name": "gpu", "resourceClaimTemplateName": "gpu"}]}});
    write("POST", "", &pod).await;
    let binding = json!({"metadata": {"name": "web"}, "target": {"name": "n1"}});
    let mut pod = write("POST", "/web/binding", &binding).await;
    let claims = json!([{"name": "gpu", "resourceClaimName": "web-gpu"}]);
    for (field, value) in [("phase", json!("Running")), ("resourceClaimStatuses", claims)] {
        pod["status"][field] = value;
        pod = write("PUT", "/web/status", &pod).await;
    }
    let as_node = "--as=system:node:n1 --as-group=system:nodes";
    kubectl.until(&format!("auth can-i get resourceclaims/web-gpu {as_node}"), "yes").await;

    let page = kubectl.ok("get --raw /metrics").await;
    let count = |reader| sum_series(&page, &["object_parses_total", "\"pods\"", reader]) as u64;
    assert_eq!(["cache", "node_authorizer"].map(count), [0, 2]);
    // A server that has to parse the stored bytes serves the same pod.
    let key = "/registry/pods/default/web";
    rig.store.put(key, &rig.store.get(key).await.expect("stored")).await;
    let parsed = admin.get(pods).await.1["items"][0].take();
    pod["metadata"]["resourceVersion"] = parsed["metadata"]["resourceVersion"].clone();
    assert_eq!(parsed, pod);
}
