//! Tests an extension API server behind `engram dev`, which identifies users by the front proxy's
//! request headers.

use controllers::joining::ClusterAdmin;

use crate::support::*;

const TREES: &str = "{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, \
    metadata: {name: trees.garden.test}, spec: {group: garden.test, scope: Cluster, \
    names: {plural: trees, kind: Tree}, versions: [{name: v1, served: true, storage: true, \
    schema: {openAPIV3Schema: {type: object, description: It grows.}}}]}}";

#[tokio::test]
#[ignore = "needs kubectl"]
async fn extension_server_is_proxied_with_the_users_identity_and_may_go_down() {
    let folder = tempfile::tempdir().expect("a folder");
    let port = free_ports();
    let (store, _) = start_dev(folder.path(), port, &[]).await;
    let rig = Rig { store, port: port + 100, folder };
    let front = Kubectl::new(&rig.path("kubeconfig"));
    let published = "get configmap -n kube-system extension-apiserver-authentication \
                     -o jsonpath={.data.requestheader-client-ca-file}";
    let ca = rig.path("published-ca.crt");
    std::fs::write(&ca, front.ok(published).await).expect("written");
    let flags = [
        &format!("--requestheader-client-ca-file={}", ca.display()),
        "--requestheader-username-headers=X-Remote-User",
        "--requestheader-group-headers=X-Remote-Group",
        "--authorization-mode=RBAC",
        "--etcd-prefix=/garden",
    ];
    let own_port = rig.port;
    let (garden, behind) = rig.serve(&flags.join(" ")).await;
    assert_eq!(behind.apply(TREES).await.0, 0);

    front.ok("create service externalname garden --external-name=localhost").await;
    let registration = format!(
        "{{apiVersion: apiregistration.k8s.io/v1, kind: APIService, \
         metadata: {{name: v1.garden.test}}, spec: {{group: garden.test, version: v1, \
         groupPriorityMinimum: 100, versionPriority: 100, insecureSkipTLSVerify: true, \
         service: {{namespace: default, name: garden, port: {own_port}}}}}}}"
    );
    assert_eq!(front.apply(&registration).await.0, 0);
    before_recheck(front.until("get apiservice v1.garden.test", "True")).await;
    front.until("get trees", "No resources found").await;
    let oak = front.apply("{apiVersion: garden.test/v1, kind: Tree, metadata: {name: oak}}").await;
    assert_eq!(oak.0, 0, "{oak:?}");
    // If its malformed selector were ignored, this request would delete all trees.
    let admin = ClusterAdmin::open(&rig.path("kubeconfig")).await.expect("a kubeconfig");
    let deletion = hyper::Request::delete("/apis/garden.test/v1/trees?labelSelector=a;b");
    let response = admin.api.0.request_text(deletion.body(Vec::new()).expect("a request")).await;
    assert!(response.expect_err("rejected").to_string().contains("invalid query"));
    behind.ok("get tree oak").await;
    front.ok("create clusterrolebinding ann --clusterrole=cluster-admin --user=ann").await;
    front.until("auth can-i list trees --as=ann", "yes").await;
    front.until("get trees --as=ann", "User \"ann\" cannot list").await;

    drop(garden);
    front.until("get trees", "ServiceUnavailable").await;

    // While the extension server is down, its objects in a namespace cannot be listed.
    front.ok("delete service garden").await;
    before_recheck(front.until("get apiservice v1.garden.test", "ServiceNotFound")).await;
    front.ok("create namespace bed").await;
    front.ok("create configmap seed -n bed").await;
    front.ok("delete namespace bed --wait=false").await;
    front.until("get namespace bed -o json", "Discovery failed for some groups, 1 failing").await;
    front.until("get configmap seed -n bed", "NotFound").await;
    assert!(front.ok("get namespace bed").await.contains("Terminating"));
    front.ok("delete apiservice v1.garden.test").await;
    front.until("get namespace bed", "NotFound").await;
}
