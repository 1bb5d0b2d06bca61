//! In every encoding, a request body may have the same versions and the same depth.

use schema::protobuf;
use schema::types::Schema;
use serde_json::json;

use super::*;

const PODS: &str = "/api/v1/namespaces/default/pods";

/// Returns each media type with the object in that encoding. `layout` selects its protobuf message.
fn encode(object: &Value, layout: &str) -> [(&'static str, Bytes); 3] {
    let schema = Schema::builtin();
    let message = protobuf::encode(schema, schema.named(layout).expect("built in"), object);
    let members = object.as_object().expect("an object").iter();
    let yaml = Vec::from_iter(members.map(|(name, value)| format!("{name}: {value}"))).join("\n");
    [
        ("application/json", object.to_string().into()),
        ("application/yaml", yaml.into()),
        ("application/vnd.kubernetes.protobuf", message.expect("encoded")),
    ]
}

/// Creates the pod `a` on a node, sends a request, and checks that it deletes the pod at once.
async fn assert_deletes(
    server: &TestServer,
    method: &str,
    path: &str,
    (media, body): (&str, Bytes),
) {
    let pod = json!({"metadata": {"name": "a"},
        "spec": {"nodeName": "n", "containers": [{"name": "c", "image": "i"}]}});
    assert_eq!(server.post(PODS, &pod).await.code, 201);
    let response = server.request(method, path, &[("content-type", media)], body).await;
    assert_eq!(server.get(&format!("{PODS}/a")).await.code, 404, "{media}: {}", response.message());
}

async fn start() -> TestServer {
    TestServer::new(|it| it.admission.disabled = vec!["ServiceAccount".to_owned()]).await
}

#[tokio::test]
async fn an_eviction_may_be_policy_v1_or_v1beta1() {
    let (server, path) = (start().await, format!("{PODS}/a/eviction"));
    let eviction = |version: &str| {
        json!({"apiVersion": version, "kind": "Eviction", "metadata": {"name": "a"},
            "deleteOptions": {"gracePeriodSeconds": 0}})
    };
    for version in ["policy/v1", "policy/v1beta1", "policy/"] {
        for body in encode(&eviction(version), "policy/v1.Eviction") {
            assert_deletes(&server, "POST", &path, body).await;
        }
    }
    assert_eq!(server.post(&path, &eviction("policy/v2")).await.code, 400);
    assert_eq!(server.post(PODS, &eviction("policy/v1beta1")).await.code, 400);
}

#[tokio::test]
async fn delete_options_may_have_any_version() {
    let server = start().await;
    for version in ["v1", "meta.k8s.io/v1", "extensions/v1beta1", "example.com/v7"] {
        let options =
            json!({"apiVersion": version, "kind": "DeleteOptions", "gracePeriodSeconds": 0});
        for body in encode(&options, "meta/v1.DeleteOptions") {
            assert_deletes(&server, "DELETE", &format!("{PODS}/a"), body).await;
        }
    }
}

#[tokio::test]
async fn a_deep_object_is_rejected_or_stays_readable() {
    const REVISIONS: &str = "/apis/apps/v1/namespaces/default/controllerrevisions";
    let server = start().await;
    // `serde_json` reads 127 levels, so it reads the data of the last object, but not the object.
    for (depth, code) in [(100, 201), (101, 400), (128, 400)] {
        let revision = json!({"apiVersion": "apps/v1", "kind": "ControllerRevision",
            "metadata": {"generateName": "a-"}, "revision": 1,
            "data": (1..depth).fold(json!(0), |inner, _| json!({"a": inner}))});
        for (media, body) in encode(&revision, "apps/v1.ControllerRevision") {
            let response =
                server.request("POST", REVISIONS, &[("content-type", media)], body).await;
            assert_eq!(response.code, code, "{media}, {depth} levels");
            assert_eq!(server.get(REVISIONS).await.code, 200, "{media}, {depth} levels");
        }
    }
}
