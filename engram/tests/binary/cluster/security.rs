//! Tests that a cluster is secure without any flag.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::sync::Arc;

use rig::x509::Pair;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsConnector;

use super::rig::{TestServer, start_cluster};
use crate::support::*;

#[tokio::test]
#[ignore = "needs kubectl"]
async fn kubernetes_is_secure_and_complete_by_default() {
    let [server] = start_cluster("").await;
    let kubectl = server.kubectl();
    kubectl.ok("create secret generic one --from-literal=key=value").await;
    let stored = server.ctl("get /registry/secrets/default/one --print-value-only").await;
    assert!(stored.starts_with("k8s:enc:"), "{stored}");
    let as_node = "--as=system:node:a --as-group=system:nodes";
    for user in ["--as=ann", as_node] {
        assert!(kubectl.run(&format!("get secret one {user}")).await.1.contains("Forbidden"));
    }
    assert!(kubectl.ok("get nodes").await.contains("No resources"));
    kubectl.apply("{apiVersion: v1, kind: Node, metadata: {name: a}}").await;
    let (_, text) = kubectl.run(&format!("taint node a key=value:NoSchedule {as_node}")).await;
    assert!(text.contains("is not allowed to modify taints"), "{text}");
    kubectl.until("get node a -o jsonpath={.spec.podCIDR}", "10.244.0.0/24").await;
    kubectl.ok("create service loadbalancer web --tcp=80").await;
    kubectl.until("get service web", "10.245.0.").await;
    assert!(kubectl.ok("get storageclass").await.contains("folders (default)"));
    let proxy = "-n kube-system get configmap extension-apiserver-authentication -o yaml";
    assert!(kubectl.ok(proxy).await.contains("front-proxy-client"));
    assert!(
        kubectl.ok("get --raw /metrics").await.contains(r#"workqueue_depth{name="deployment"}"#)
    );

    assert_eq!(fs::metadata(server.folder()).expect("it exists").permissions().mode() & 0o77, 0);
    assert_ne!(server.ctl_as("admin.pem", "get key").await.0, 0);
    let (banner, log) = (server.read("stdout"), server.read("stderr"));
    let tokens: Vec<_> = banner.lines().filter_map(|line| line.split("--token ").nth(1)).collect();
    assert_eq!(tokens.len(), 2, "{banner}");
    assert!(tokens.iter().all(|token| !log.contains(token.split('.').nth(1).expect("a secret"))));
}

pub(super) fn read_pair(server: &TestServer, name: &str) -> Pair {
    Pair::read(&server.folder().join("pki").join(name))
}

/// Sends a call that only servers may make, padded to `length` bytes, and returns the response.
async fn call(server: &TestServer, first_byte: u8, pem: Option<&str>, length: usize) -> String {
    let config = client_config(None, pem.map(|name| read_pair(server, name)).as_ref());
    let mut socket = TcpStream::connect((server.address, server.port)).await.expect("open");
    socket.write_u8(first_byte).await.expect("sent");
    let (name, mut response) = (server.address.try_into().expect("a name"), Vec::new());
    let exchange = async {
        let mut stream = TlsConnector::from(Arc::new(config)).connect(name, socket).await?;
        stream.write_u32(length as u32).await?;
        let request = format!("{:length$}", r#"{"call": "v1/probe", "body": {}}"#);
        stream.write_all(request.as_bytes()).await?;
        stream.read_to_end(&mut response).await
    };
    drop(exchange.await);
    String::from_utf8_lossy(&response).into_owned()
}

#[tokio::test]
async fn management_calls_need_a_certificate_of_the_peer_ca() {
    let [server] = start_cluster("--store-only").await;
    let (mutual, joining) = (0xe1, 0xe2);
    assert!(call(&server, mutual, Some("peer.pem"), 20_000).await.contains("missing field"));
    assert_eq!(call(&server, mutual, Some("store-admin.pem"), 100).await, "");
    assert_eq!(call(&server, mutual, None, 100).await, "");
    assert!(call(&server, joining, None, 100).await.contains("has no call v1/probe"));
    assert_eq!(call(&server, joining, None, 20_000).await, "");
}

#[tokio::test]
async fn token_is_not_sent_to_a_server_that_the_pinned_ca_has_not_signed() {
    let ([first], second) = (start_cluster("--store-only").await, TestServer::new("s2"));
    let mut pair = read_pair(&first, "store.pem");
    pair.certificate += &first.read("cluster/pki/peer-ca.crt");
    let mock = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!("https://{}", mock.local_addr().expect("an address"));
    let line = format!("{} {}", first.invite().await.replace(&first.url(), &url), second.flags());
    let receive = async {
        let (mut socket, _) = mock.accept().await.expect("a connection");
        socket.read_u8().await.expect("the first byte");
        if let Ok(mut stream) = tls_acceptor(&pair).accept(socket).await {
            stream.read_u8().await.expect_err("no request is sent");
        }
    };
    tokio::join!(second.fails(&line, "the token's CA does not verify the server"), receive);
}
