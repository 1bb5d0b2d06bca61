//! Tests IPv6 and dual-stack clusters, and changes of the flags of a cluster that has objects.
//! The recorded cases cover the responses to single requests.

use std::net::TcpStream;

use serde_json::{Value, json};

use crate::support::*;

/// A store, on which a test starts API servers and controllers.
struct RestartableControlPlane {
    kubectl: Kubectl,
    rig: Rig,
}

impl RestartableControlPlane {
    async fn start() -> Self {
        let rig = Rig::start().await;
        Self { kubectl: Kubectl::new(&rig.kubeconfig()), rig }
    }

    async fn start_controllers(&self, flags: &str) -> Server {
        self.rig
            .controllers(&format!("--leader-elect=false {flags}"), "serving health checks")
            .await
    }

    async fn apply(&self, kind: &str, name: &str, rest: &str) {
        let metadata = format!("{{name: {name}, labels: {{app: web}}}}");
        let object = format!("{{apiVersion: v1, kind: {kind}, metadata: {metadata}, {rest}}}");
        apply(&self.kubectl, &object).await;
    }

    async fn store_service(&self, name: &str, spec: Value) {
        let metadata = json!({"name": name, "namespace": "default", "uid": name});
        let object =
            json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec});
        let key = format!("/registry/services/specs/default/{name}");
        self.rig.store.put(&key, &object.to_string()).await;
    }

    async fn until_slices(&self, service: &str, path: &str, value: &str) {
        let slices = format!(
            "endpointslices -l kubernetes.io/service-name={service} --sort-by=.addressType"
        );
        self.kubectl.until_field(&slices, path, value).await;
    }
}

#[tokio::test]
#[ignore = "needs kubectl, ipv6"]
async fn nodes_pods_and_endpoints_of_a_dual_stack_cluster_have_both_families() {
    let it = RestartableControlPlane::start().await;
    let flags = "--bind-address=::1 --service-cluster-ip-range=fd00:96::/48,10.96.0.0/16 \
                 --disable-admission-plugins=ServiceAccount";
    let _api = it.rig.apiserver(flags).await;
    let flags = "--sim-nodes=1 --allocate-node-cidrs --cluster-cidr=fd00:10::/56,10.10.0.0/16 \
                 --node-cidr-mask-size-ipv4=26 --node-cidr-mask-size-ipv6=72";
    let _controllers = it.start_controllers(flags).await;
    it.kubectl.until_field("node node-1", ".spec.podCIDRs[*]", "fd00:10::/72 10.10.0.0/26").await;
    let spec = "spec: {ipFamilyPolicy: RequireDualStack, selector: {app: web},
        publishNotReadyAddresses: true, ports: [{port: 80}]}";
    it.apply("Service", "web", spec).await;
    it.apply("Pod", "web", "spec: {containers: [{name: c, image: i}]}").await;
    it.kubectl.until_field("pod web", ".status.podIPs[*].ip", "fd00:10::1 10.10.0.1").await;
    it.until_slices("web", "..addresses[*]", "10.10.0.1 fd00:10::1").await;
    it.kubectl.until_field("endpoints web", "..ip", "fd00:10::1").await;
    it.kubectl.ok(r#"patch service web -p {"spec":{"ipFamilyPolicy":"SingleStack"}}"#).await;
    it.until_slices("web", "..addressType", "IPv6").await;

    // A pod's status may spell an address in a form that an EndpointSlice may not.
    it.apply("Pod", "spelt", "spec: {schedulerName: none, containers: [{name: c, image: i}]}")
        .await;
    let status = r#"{"status":{"podIP":"fd00:11:0::A"}}"#;
    it.kubectl.ok(&format!("patch pod spelt --subresource=status -p {status}")).await;
    it.kubectl.until("get endpointslices", "fd00:11::a").await;

    it.apply("Service", "manual", "spec: {clusterIP: None}").await;
    let subsets =
        "subsets: [{addresses: [{ip: '2001:db8::1'}, {ip: 192.0.2.1}], ports: [{port: 1}]}]";
    it.apply("Endpoints", "manual", subsets).await;
    it.until_slices("manual", "..addresses[*]", "192.0.2.1 2001:db8::1").await;
}

#[tokio::test]
#[ignore = "needs kubectl, ipv6"]
async fn a_wildcard_address_listens_on_both_families() {
    let it = RestartableControlPlane::start().await;
    for flag in ["--bind-address=0.0.0.0", "--bind-address=::"] {
        let mut api = it.rig.apiserver(flag).await;
        let mut controllers = it.start_controllers(flag).await;
        for host in ["127.0.0.1", "[::1]"] {
            it.kubectl
                .ok(&format!("get --raw /version --server=https://{host}:{}", api.port))
                .await;
            TcpStream::connect(format!("{host}:{}", controllers.port)).expect(host);
        }
        controllers.kill().await;
        api.kill().await;
    }
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn services_gain_the_family_of_a_second_range_only_on_request() {
    let it = RestartableControlPlane::start().await;
    // Release 0.2 accepted this policy in a cluster with one range.
    let spec = json!({"clusterIP": "10.0.0.9", "ipFamilies": ["IPv4"], "ports": [{"port": 80}],
        "ipFamilyPolicy": "RequireDualStack"});
    it.store_service("old", spec).await;
    let mut api = it.rig.apiserver("").await;
    it.kubectl.ok(r#"patch service old -p {"spec":{"type":"NodePort","ipFamilies":null}}"#).await;
    it.apply("Service", "web", "spec: {ipFamilyPolicy: PreferDualStack, ports: [{port: 80}]}")
        .await;
    api.kill().await;

    let _api = it.rig.apiserver("--service-cluster-ip-range=10.0.0.0/24,fd00::/127").await;
    it.kubectl
        .until_field("servicecidr kubernetes", ".spec.cidrs[*]", "10.0.0.0/24 fd00::/127")
        .await;
    it.kubectl.ok("label service web a=b").await;
    it.kubectl.until_field("service web", ".spec.ipFamilies[*]", "IPv4").await;
    it.kubectl.ok(r#"patch service web -p {"spec":{"ipFamilyPolicy":"RequireDualStack"}}"#).await;
    it.kubectl.until_field("service web", ".spec.clusterIPs[1]", "fd00::1").await;

    let late = "{apiVersion: v1, kind: Service, metadata: {name: late},
        spec: {clusterIP: 10.0.0.8, ipFamilyPolicy: RequireDualStack, ports: [{port: 80}]}}";
    assert!(it.kubectl.apply(late).await.1.contains("range is full"));
    it.kubectl.ok(r#"patch service web -p {"spec":{"ipFamilyPolicy":"SingleStack"}}"#).await;
    assert_eq!(it.kubectl.apply(late).await.0, 0, "both addresses have been released");
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn stored_services_get_their_families_and_missing_allocations() {
    let it = RestartableControlPlane::start().await;
    it.store_service("manual", json!({"clusterIP": "None"})).await;
    it.store_service("headless", json!({"clusterIP": "None", "selector": {"a": "b"}})).await;
    let ports = json!([{"port": 80, "nodePort": 30_001}]);
    let spec = json!({"clusterIP": "fd00:0::A", "type": "NodePort", "ports": ports});
    it.store_service("web", spec).await;
    let _api = it.rig.apiserver("--service-cluster-ip-range=fd00::/108").await;
    it.kubectl
        .until_field("service manual headless web", "..ipFamilies[*]", "IPv6 IPv4 IPv6 IPv6")
        .await;
    it.kubectl.until_field("ipaddress fd00::a", ".spec.parentRef.name", "web").await;
    let create = "create service nodeport other --tcp=80 --node-port=30001 --dry-run=server";
    it.kubectl.until(create, "already allocated").await;
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn node_ports_stay_allocated_when_their_range_changes() {
    let it = RestartableControlPlane::start().await;
    let create = |name, port| format!("create service nodeport {name} --tcp=80 --node-port={port}");
    let mut api = it.rig.apiserver("").await;
    it.kubectl.ok(&create("high", 30_001)).await;
    api.kill().await;
    let _api = it.rig.apiserver("--service-node-port-range=1-65535").await;
    it.kubectl.ok(&create("low", 2)).await;
    for port in [2, 30_001] {
        assert!(it.kubectl.run(&create("other", port)).await.1.contains("already allocated"));
    }
    // A server of release 0.2 reads the bitmap from port 30000 on.
    let stored = it.rig.store.get("/registry/ranges/servicenodeports").await.expect("it is stored");
    assert!(stored.contains(r#""data":"Ag==""#), "{stored}");
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn only_the_metadata_of_a_privileged_pod_may_change_once_privileges_are_forbidden() {
    let it = RestartableControlPlane::start().await;
    let mut api = it.rig.apiserver("--disable-admission-plugins=ServiceAccount").await;
    it.kubectl.ok("run root --image=i --privileged").await;
    api.kill().await;
    let _api = it.rig.apiserver("--allow-privileged=false").await;
    it.kubectl.ok("label pod root a=b").await;
    let (_, text) = it.kubectl.run("set image pod/root root=other").await;
    assert!(text.contains("disallowed by cluster policy"), "{text}");
}
