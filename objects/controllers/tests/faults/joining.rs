//! Tests the requests of a starting node that race with the controllers.

use engram_controllers::joining::{ClusterAdmin, ClusterApi, ClusterEndpoint, KubeletCertificate};
use serde_json::{Value, json};

use crate::server::{ScriptedServer, failure};

const REQUESTS: &str = "/apis/certificates.k8s.io/v1/certificatesigningrequests";
const CONFIG_MAPS: &str = "/api/v1/namespaces/kube-public/configmaps";
const JOINING_ROLE: &str = "/apis/rbac.authorization.k8s.io/v1/clusterroles/engram:node-joining";

fn open_admin(server: &ScriptedServer) -> ClusterAdmin {
    let api = ClusterApi(server.context.client.clone());
    ClusterAdmin { api, endpoint: ClusterEndpoint::new(String::new(), Vec::new()) }
}

fn conflict() -> Value {
    json!({"status": "Failure", "code": 409, "reason": "Conflict"})
}

/// Requests a certificate, which is issued once the request was read `reads` times.
async fn request_and_approve(approvals: &[Value], reads: usize) -> (Option<String>, usize) {
    let server = ScriptedServer::new();
    let pending = json!({"metadata": {"name": "r", "uid": "r", "resourceVersion": "1"},
        "spec": {"request": "", "signerName": ""}});
    let mut states = vec![pending.clone(); reads + 1];
    states[reads]["status"] = json!({"certificate": "cGVt"});
    server.on(&format!("POST {REQUESTS}"), &[pending]);
    server.on(&format!("GET {REQUESTS}/r"), &states);
    server.on(&format!("PUT {REQUESTS}/r/approval"), approvals);
    let api = ClusterApi(server.context.client.clone());
    let issued = api.request_certificate(KubeletCertificate::Client, String::new(), true).await;
    (issued.ok(), server.sent("PUT").len())
}

#[tokio::test(start_paused = true)]
async fn an_administrator_gets_the_certificate_that_a_controller_has_approved_first() {
    assert_eq!(request_and_approve(&[conflict()], 1).await, (Some("pem".to_owned()), 1));
}

#[tokio::test(start_paused = true)]
async fn an_approval_is_repeated_unless_it_is_forbidden() {
    for error in [conflict(), failure(500), failure(429)] {
        assert_eq!(request_and_approve(&[error], 3).await, (Some("pem".to_owned()), 2));
    }
    assert_eq!(request_and_approve(&[failure(403)], 3).await, (None, 1));
}

#[tokio::test(start_paused = true)]
async fn the_first_node_prepares_the_cluster_despite_a_few_temporary_errors() {
    let (busy, failed) = (failure(429), failure(500));
    for (responses, is_prepared) in
        [(vec![busy, failed.clone(), json!({})], true), (vec![failed], false)]
    {
        let server = ScriptedServer::new();
        server.on(&format!("GET {JOINING_ROLE}"), &[json!({})]);
        server.on(&format!("POST {CONFIG_MAPS}"), &responses);
        assert_eq!(open_admin(&server).prepare().await.is_ok(), is_prepared);
    }
}

#[tokio::test(start_paused = true)]
async fn the_pod_ranges_are_published_despite_a_few_temporary_errors() {
    let server = ScriptedServer::new();
    server.on(&format!("POST {CONFIG_MAPS}"), &[failure(429), conflict()]);
    server.on(&format!("PUT {CONFIG_MAPS}/engram-pod-range"), &[failure(500), json!({})]);
    open_admin(&server).publish_pod_ranges(&["10.0.0.0/16".parse().unwrap()]).await.unwrap();
    assert_eq!([server.sent("POST").len(), server.sent("PUT").len()], [2, 2]);
}

#[tokio::test(start_paused = true)]
async fn a_rule_of_an_earlier_release_is_revoked_despite_a_conflict() {
    let server = ScriptedServer::new();
    let rule = json!({"resources": ["certificatesigningrequests/nodeclient"]});
    server.on(&format!("GET {JOINING_ROLE}"), &[json!({"rules": [rule]})]);
    server.on(&format!("PUT {JOINING_ROLE}"), &[conflict(), json!({})]);
    open_admin(&server).prepare().await.unwrap();
    assert_eq!(server.sent("PUT"), vec![json!({"rules": []}); 2]);
}
