//! Tests proxies to pods, services and nodes. The proxies reject loopback addresses, so the tests
//! run in their own network namespace, where all of 192.0.2.0/24 leads to the mocks.

use std::process::Command;
use std::sync::atomic::Ordering::SeqCst;

use serde_json::json;

use super::cluster::{MIB, MockCluster, PODS, SPDY, format_response};
use super::mock::{MockServer, repeated};

const INSIDE: &str = "ENGRAM_TEST_HAS_OWN_NETWORK";
const DEFAULT: &str = "/api/v1/namespaces/default";

/// Re-runs the named test in a new network namespace, and runs `body` in that process.
async fn run_in_own_network(test: &str, body: impl Future<Output = ()>) {
    if std::env::var_os(INSIDE).is_some() {
        return body.await;
    }
    let script = "ip link set lo up && ip address add 192.0.2.1/24 dev lo && exec \"$@\"";
    let mut command = Command::new("unshare");
    command.args((!rustix::process::geteuid().is_root()).then_some("--map-root-user"));
    command.args(["--net", "sh", "-c", script, "sh"]).env(INSIDE, "1");
    command.arg(std::env::current_exe().expect("a path")).args([test, "--ignored"]);
    let output = command.output().expect("unshare is installed");
    let output = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.contains("ok. 1 passed"), "{}", output.replace("test result", "inside"));
}

/// Creates a pod with an IP address, and a service of the same name with one endpoint.
async fn add_pod(cluster: &MockCluster, name: &str, node: &str, ip: &str, endpoint: &str) {
    let container = json!({"name": "c", "image": "i", "ports": [{"containerPort": 8080}]});
    cluster
        .create(PODS, name, json!({"spec": {"nodeName": node, "containers": [container]}}))
        .await;
    let status = json!({"status": {"podIP": ip, "podIPs": [{"ip": ip}]}});
    cluster.write("PATCH", &format!("{PODS}/{name}/status"), status).await;
    let service = json!({"spec": {"ports": [{"name": "www", "port": 443}]}});
    cluster.create(&format!("{DEFAULT}/services"), name, service).await;
    let slice = json!({
        "metadata": {"labels": {"kubernetes.io/service-name": name}},
        "addressType": "IPv4", "ports": [{"name": "www", "port": 8080}],
        "endpoints": [{
            "addresses": [endpoint],
            "targetRef": {"kind": "Pod", "namespace": "default", "name": name},
        }],
    });
    cluster
        .create("/apis/discovery.k8s.io/v1/namespaces/default/endpointslices", name, slice)
        .await;
}

#[tokio::test]
#[ignore = "needs network-namespaces"]
async fn proxies_pass_requests_on_and_rewrite_links() {
    let name = "proxies_pass_requests_on_and_rewrite_links";
    run_in_own_network(name, check_forwarding()).await;
}

async fn check_forwarding() {
    let cluster = MockCluster::start(&["192.0.2.1"]).await;
    MockServer::start("0.0.0.0:8080", None).await;
    add_pod(&cluster, "web", "n", "192.0.2.2", "192.0.2.2").await;
    for (path, wanted) in [
        ("pods/web/proxy/a%20b/c/../?q=%2F", "200 GET /a%20b/?q=%2F\n"),
        ("pods/http:web:8080/proxy/page", "/default/pods/http:web:8080/proxy/next\">next</a>"),
        ("pods/web:81/proxy/", "503 error trying to reach service: dial tcp 192.0.2.2:81"),
        ("pods/ftp:web:80/proxy/", "400 invalid pod request \"ftp:web:80\""),
        ("pods/web:1@x/proxy/", "400 invalid port"),
        ("services/web:www/proxy/", "200 GET /\n"),
        ("services/web:443/proxy/", "200 GET /\n"),
        ("services/web:81/proxy/", "503 no service port 81 found for service \"web\""),
        ("services/web/proxy/", "503 no endpoints available for service \"web\""),
    ] {
        cluster.wait_for_response(&format!("{DEFAULT}/{path}"), &[], wanted).await;
    }
    cluster.wait_for_response("/api/v1/nodes/n/proxy/metrics", &[], "200 GET /metrics").await;
    cluster.wait_for_response("/api/v1/nodes/n:8080/proxy/", &[], "200 GET /").await;
    let proxy = format!("{PODS}/web/proxy");
    for (from, to) in [("?a=b", "/?a=b"), ("/moved", "/new")] {
        let response = cluster.send("HEAD", &format!("{proxy}{from}"), &[], repeated("", 0)).await;
        assert_eq!(response.headers()["location"], format!("{proxy}{to}"));
        assert!(!response.headers().contains_key("access-control-allow-origin"));
    }
    let response =
        format_response(cluster.send("POST", &proxy, &[], repeated(vec![0; MIB], 8)).await).await;
    assert!(response.ends_with("\n8388608 bytes") && !response.contains("Bearer"), "{response}");
    cluster.upgraded(&proxy, SPDY).await;
}

#[tokio::test]
#[ignore = "needs network-namespaces"]
async fn no_invented_foreign_or_loopback_address_is_dialled() {
    let name = "no_invented_foreign_or_loopback_address_is_dialled";
    run_in_own_network(name, check_rejected_addresses()).await;
}

async fn check_rejected_addresses() {
    let cluster = MockCluster::start(&["127.0.0.1"]).await;
    let bystander = MockServer::start("0.0.0.0:8080", None).await;
    let node = json!({
        "metadata": {"annotations": {"engram.dev/simulated": "added"}},
        "status": {"addresses": [{"type": "InternalIP", "address": "192.0.2.3"}]},
    });
    cluster.create("/api/v1/nodes", "sim", node).await;
    add_pod(&cluster, "local", "n", "127.0.0.1", "192.0.2.5").await;
    add_pod(&cluster, "sim", "sim", "192.0.2.4", "192.0.2.4").await;
    for (path, wanted) in [
        ("nodes/sim:8080", "501 proxy needs a real node"),
        ("namespaces/default/pods/sim", "501 proxy needs a real node"),
        ("namespaces/default/services/sim:www", "501 proxy needs a real node"),
        ("nodes/n:8080", "400 address not allowed"),
        ("namespaces/default/pods/local", "400 address not allowed"),
        ("namespaces/default/services/local:www", "503 no endpoints available"),
    ] {
        cluster.wait_for_response(&format!("/api/v1/{path}/proxy/"), &[], wanted).await;
    }
    let webhook = json!({"webhooks": [{
        "name": "in.sim.test", "sideEffects": "None", "admissionReviewVersions": ["v1"],
        "clientConfig": {"service": {"namespace": "default", "name": "sim"}},
        "rules": [{
            "apiGroups": [""], "apiVersions": ["v1"],
            "resources": ["pods/attach"], "operations": ["CONNECT"],
        }],
    }]});
    let webhooks = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations";
    cluster.create(webhooks, "sim", webhook).await;
    cluster.wait_for_response(&format!("{PODS}/p/attach"), &[], "its pods are simulated").await;
    assert_eq!(bystander.connections.load(SeqCst), 0);
}
