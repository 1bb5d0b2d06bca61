//! Tests that query strings are parsed as Go parses them.

use super::*;

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";

async fn server_with_one_config_map() -> TestServer {
    let server = TestServer::new(|_| {}).await;
    let body = r#"{"metadata":{"name":"a"}}"#;
    assert_eq!(server.request("POST", CONFIG_MAPS, &[JSON], body).await.code, 201);
    server
}

async fn count(server: &TestServer, query: &str) -> usize {
    let list = server.get(&format!("{CONFIG_MAPS}?{query}")).await.json();
    list["items"].as_array().unwrap_or_else(|| panic!("{query:.50}: {list}")).len()
}

#[tokio::test]
async fn a_read_ignores_malformed_query_parameters_as_go_does() {
    let server = server_with_one_config_map().await;
    let among = |others: usize| format!("labelSelector=x{}", "&".repeat(others));
    for (query, items) in [
        ("fieldSelector=metadata.name%3Db", 0),
        ("fieldSelector=metadata.name%3Db%3Bc", 0),
        ("fieldSelector=metadata.name%3Db;c", 1),
        ("fieldSelector=metadata.name%3Db%zz", 1),
        ("fieldSelector=metadata.name%3Db%", 1),
        ("fieldSelector=;&fieldSelector=metadata.name%3Db", 0),
        ("labelSelector=x+notin+(y)&watch=1;", 1),
        (&among(9_999), 0),
        (&among(10_000), 1),
    ] {
        assert_eq!(count(&server, query).await, items, "{query:.50}");
    }
}

#[tokio::test]
async fn a_write_with_a_malformed_query_parameter_is_rejected() {
    let server = server_with_one_config_map().await;
    for query in ["labelSelector=a;b", "labelSelector=100%", "pretty=1;dryRun=All"] {
        let response = server.request("DELETE", &format!("{CONFIG_MAPS}?{query}"), &[], "").await;
        assert_eq!(response.code, 400, "{query}");
        assert!(response.message().starts_with("invalid query: "), "{}", response.message());
    }
    assert_eq!(count(&server, "").await, 1);
}
