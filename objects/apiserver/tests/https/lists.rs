//! Tests list responses whose items are converted one at a time.

use serde_json::json;

use super::*;

const AUTOSCALERS: &str = "/apis/autoscaling/v1/namespaces/default/horizontalpodautoscalers";

#[tokio::test]
async fn every_encoding_of_a_list_holds_the_same_document() {
    let server = TestServer::new(|_| {}).await;
    for name in ["a", "b"] {
        let target = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": name});
        let object = json!({
            "metadata": {"name": name, "annotations": {"text": "two\nlines\n"}},
            "spec": {"maxReplicas": 3, "scaleTargetRef": target},
        });
        assert_eq!(
            server.request("POST", AUTOSCALERS, &[JSON], object.to_string()).await.code,
            201
        );
    }
    // The store's revision and the ages in a table change between requests.
    let items = |list: &Value| match list["rows"].as_array() {
        Some(rows) => rows.iter().map(|row| row["object"].clone()).collect(),
        None => list["items"].as_array().expect("items").clone(),
    };
    for path in [AUTOSCALERS.to_owned(), AUTOSCALERS.replace("/v1/", "/v2/")] {
        for shape in ["Table", "PartialObjectMetadataList", ""] {
            let get = async |encoding: &str, pretty: bool| {
                let accept = match shape {
                    "" => format!("application/{encoding}"),
                    _ => format!("application/{encoding};as={shape};v=v1;g=meta.k8s.io"),
                };
                let path = format!("{path}?includeObject=Object&pretty={pretty}");
                server.request("GET", &path, &[("accept", &accept)], "").await
            };
            let (wanted, pretty) =
                (items(&get("json", false).await.json()), get("json", true).await);
            assert_eq!(wanted.len(), 2, "{path} {shape}");
            assert_eq!(items(&pretty.json()), wanted, "{path} {shape}");
            assert_eq!(pretty.body, format!("{:#}", pretty.json()), "{path} {shape}");
            let limits = schema::decode::Limits::default();
            let yaml = schema::decode::yaml(&get("yaml", false).await.body, limits);
            assert_eq!(items(&yaml.expect("YAML").value), wanted, "{path} {shape}");
        }
    }
}

#[tokio::test]
async fn a_list_in_another_version_is_sent_in_protobuf() {
    let server = TestServer::new(|_| {}).await;
    let object = r#"{"metadata":{"name":"a"},"spec":{"maxReplicas":3,
        "scaleTargetRef":{"apiVersion":"apps/v1","kind":"Deployment","name":"its-target"}}}"#;
    assert_eq!(server.request("POST", AUTOSCALERS, &[JSON], object).await.code, 201);
    let accept = [("accept", "application/vnd.kubernetes.protobuf")];
    for method in ["GET", "DELETE"] {
        let list = server.request(method, AUTOSCALERS, &accept, "").await;
        let text = String::from_utf8_lossy(&list.body);
        assert!(text.starts_with("k8s\0"), "{method}: {text}");
        for part in ["autoscaling/v1", "HorizontalPodAutoscalerList", "its-target"] {
            assert!(text.contains(part), "{method}: {text}");
        }
    }
}

#[tokio::test]
async fn load_of_a_list_is_counted_by_user_resource_and_namespace() {
    let server = TestServer::new(|_| {}).await;
    server.get(AUTOSCALERS).await;
    let load = server.get("/debug/load").await.json();
    for (at, name) in
        ["joe", "horizontalpodautoscalers.autoscaling", "default"].into_iter().enumerate()
    {
        let field = |name| load.pointer(&format!("/tables/{at}/rows/0/{name}")).expect("a field");
        assert!(field("name") == name && field("sent_bytes_per_minute") != 0, "{load}");
    }
}
