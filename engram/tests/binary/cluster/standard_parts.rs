//! Tests the API objects of the built-in parts, and the setting `disable`.

use super::rig::start_cluster;

#[tokio::test]
#[ignore = "needs kubectl"]
async fn network_policy_gets_a_warning_until_an_add_on_enforces_it() {
    let [server] = start_cluster("").await;
    let kubectl = server.kubectl();
    let policy = "{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, \
                  metadata: {generateName: p}, spec: {podSelector: {}}}";
    let create = format!("create -f {}", server.write("policy.yaml", &format!("---\n{policy}")));
    kubectl.until(&create, "Nothing enforces NetworkPolicies").await;
    assert!(server.advice().await.contains("install the add-on kube-router"));
    let folder = env!("CARGO_MANIFEST_DIR");
    kubectl.ok(&format!("apply -f {folder}/../docs/cluster/files/kube-router.yaml")).await;
    assert!(server.advice().await.contains("kube-router"), "it has no pod yet");
    kubectl.ok("-n kube-system label ds kube-router engram.dev/enforces-network-policy=true").await;
    assert!(!server.advice().await.contains("kube-router"));
    kubectl.until_matches(&create, "no warning", |it| !it.contains("Warning")).await;
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn disabled_parts_are_published_and_lose_their_objects_and_controllers() {
    let [server] = start_cluster("--disable=Local-Volumes,load-balancer").await;
    let kubectl = server.kubectl();
    assert_eq!(kubectl.ok("get storageclasses -o name").await, "");
    kubectl.ok("create service loadbalancer web --tcp=80").await;
    let service = "-n kube-system get service kube-dns";
    assert!(kubectl.ok(service).await.contains("10.96.0.10"));
    kubectl.ok("-n kube-system get cm coredns --as=system:node:a --as-group=system:nodes").await;
    server.ok("settings apply --yes --set disable=dns").await;
    kubectl.until(service, "NotFound").await;
    let info = kubectl.ok("-n kube-public get cm cluster-info -o yaml").await;
    assert!(info.contains(r#"["dns","load-balancer","local-volumes"]"#), "{info}");
    assert!(kubectl.ok("get service web").await.contains("<pending>"));
    server.ok("settings apply --yes --unset disable").await;
    kubectl.until("get service web", "10.245.0.").await;
    kubectl.until("get storageclasses", "folders").await;
}
