//! Tests the configuration file, and how settings last across starts.

use std::fs;

use super::rig::TestServer;

#[tokio::test]
async fn configuration_file_is_read_at_each_start_and_flags_take_precedence() {
    let mut server = TestServer::new("flag");
    let path = server.home.path().join("c.yaml");
    let write = |quota: u32| {
        let text = format!(
            "\u{feff}name: file\r\nstore-only: true\r\nstore-arg:\r\n- quota-backend-bytes={quota}"
        );
        fs::write(&path, text).expect("written");
    };
    write(111_000_000);
    let banner = server.start(&format!("init --config c.yaml {}", server.flags())).await;
    assert!(banner.contains(r#"server "flag""#) && !banner.contains("Kubernetes"), "{banner}");
    assert!(server.ctl("endpoint status -w json").await.contains("111000000"));
    server.stop().await;
    let saved = server.read("cluster/server.json");
    server.fails("init --name other", "--name is flag, and cannot be changed to other").await;
    assert_eq!(server.read("cluster/server.json"), saved);
    write(222_000_000);
    server.start("run").await;
    assert!(server.ctl("endpoint status -w json").await.contains("222000000"));
}

#[tokio::test]
async fn mistakes_in_the_configuration_file_are_named() {
    let server = TestServer::new("s1");
    for (text, message) in [
        ("Store_Only: true", "did you mean store-only?"),
        ("node: maybe", "node must be true or false"),
        ("tls-san:", r#"the key "tls-san" has an empty value"#),
        ("name: 010", "quote its value"),
        ("api-port: 70000", "70000"),
        ("name: a\nname: b", "duplicate"),
        ("name: a\n---\nnode: true", "one YAML map"),
    ] {
        fs::write(server.home.path().join("c.yaml"), text).expect("written");
        server.fails(&format!("init --config c.yaml {}", server.flags()), message).await;
    }
}
