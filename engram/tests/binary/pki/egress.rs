//! Tests `--egress-selector-config-file` with a proxy that records its tunnels.

use std::sync::{Arc, Mutex};

use rig::x509::{Issuer, cn};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncWrite, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream, UnixListener};

use super::login::{LoginRig, acceptor, review_response};

const FLAG: &str = "--egress-selector-config-file=egress.yaml";

/// A proxy that connects every tunnel to the mock.
#[derive(Clone)]
struct Proxy {
    mock: String,
    requests: Arc<Mutex<Vec<String>>>,
}

impl Proxy {
    fn new(login: &LoginRig) -> Self {
        Self { mock: login.url.replace("https://", ""), requests: Arc::default() }
    }

    async fn tunnel(self, client: impl AsyncRead + AsyncWrite + Unpin) -> std::io::Result<()> {
        let (mut client, mut head) = (BufReader::new(client), String::new());
        while client.read_line(&mut head).await? > 2 {}
        self.requests.lock().expect("intact").extend(head.lines().next().map(str::to_owned));
        let mut server = TcpStream::connect(&self.mock).await?;
        client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
        tokio::io::copy_bidirectional(&mut client, &mut server).await.map(drop)
    }

    fn assert_one_tunnel(&self) {
        let expected = format!("CONNECT {} HTTP/1.1", self.mock);
        assert_eq!(*self.requests.lock().expect("intact"), [expected]);
    }
}

fn write_file(login: &LoginRig, name: &str, protocol: &str, transport: &Value) {
    let connection = json!({"proxyProtocol": protocol, "transport": transport});
    let file = json!({
        "apiVersion": "apiserver.k8s.io/v1beta1", "kind": "EgressSelectorConfiguration",
        "egressSelections": [{"name": name, "connection": connection}],
    });
    login.rig.write("egress.yaml", &file.to_string());
}

/// Returns a fixture whose mock is a token webhook that accepts every token.
async fn prepare() -> LoginRig {
    let status = json!({"authenticated": true, "user": {"username": "joe"}});
    LoginRig::new(move |call| review_response(call, status.clone())).await
}

#[tokio::test]
async fn webhook_is_called_only_through_the_proxy_of_the_control_plane() {
    let mut login = prepare().await;
    write_file(&login, "controlplane", "HTTPConnect", &json!({"uds": {"udsName": "socket"}}));
    login.start(&format!("{FLAG} --authentication-token-webhook-config-file=hook.yaml")).await;
    assert_eq!(login.user_info("first").await, Err(401));
    assert!(login.take_calls().is_empty());

    let listener = UnixListener::bind(login.rig.path("socket")).expect("a socket");
    let proxy = Proxy::new(&login);
    let serving = proxy.clone();
    tokio::spawn(async move { serving.tunnel(listener.accept().await?.0).await });
    assert_eq!(login.user_info("second").await.expect("accepted")["username"], "joe");
    proxy.assert_one_tunnel();
}

#[tokio::test]
async fn kubelet_is_called_through_the_tls_proxy_of_the_cluster() {
    let (mut login, ca) = (prepare().await, Issuer::new("proxy-ca"));
    login.rig.write_pair("proxy-ca", &ca.pair);
    login.rig.write_pair("own", &ca.issue(&[cn("apiserver")]));
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!("https://localhost:{}", listener.local_addr().expect("bound").port());
    let tls = json!({
        "caBundle": "proxy-ca.crt", "clientCert": "own.crt", "clientKey": "own.key",
        "tlsServerName": "127.0.0.1",
    });
    write_file(&login, "cluster", "HTTPConnect", &json!({"tcp": {"url": url, "tlsConfig": tls}}));
    let proxy = Proxy::new(&login);
    let (serving, acceptor) = (proxy.clone(), acceptor(&ca));
    tokio::spawn(async move {
        let client = acceptor.accept(listener.accept().await?.0).await?;
        assert!(client.get_ref().1.peer_certificates().is_some());
        serving.tunnel(client).await
    });
    login.start(&format!("{FLAG} --authentication-token-webhook-config-file=hook.yaml")).await;
    assert!(login.user_info("any").await.is_ok());
    assert!(proxy.requests.lock().expect("intact").is_empty());

    let port = proxy.mock.parse::<std::net::SocketAddr>().expect("an address").port();
    let node = json!({"metadata": {"name": "n"}, "status": {
        "addresses": [{"type": "InternalIP", "address": "127.0.0.1"}],
        "daemonEndpoints": {"kubeletEndpoint": {"Port": port}},
    }});
    let spec = json!({"nodeName": "n", "containers": [{"name": "c", "image": "i"}]});
    for (path, object) in [
        ("nodes", node),
        ("namespaces/default/serviceaccounts", json!({"metadata": {"name": "default"}})),
        ("namespaces/default/pods", json!({"metadata": {"name": "p"}, "spec": spec})),
    ] {
        assert_eq!(login.send("admin", &format!("POST /api/v1/{path}"), &object).await.0, 201);
    }
    let (code, body) = login.get("admin", "/api/v1/namespaces/default/pods/p/log").await;
    assert_eq!(code, 200, "{body}");
    proxy.assert_one_tunnel();
}

#[tokio::test]
async fn proxy_that_cannot_be_used_stops_the_start() {
    let login = prepare().await;
    let socket = json!({"uds": {"udsName": "socket"}});
    for (name, protocol, transport, message) in [
        ("cluster", "GRPC", &socket, "GRPC is not supported"),
        ("cluster", "Direct", &socket, "must be absent"),
        ("clutser", "HTTPConnect", &socket, "clutser: is not cluster"),
        ("cluster", "HTTPConnect", &json!({"tcp": {"url": login.url}}), "https with tlsConfig"),
    ] {
        write_file(&login, name, protocol, transport);
        let error = login.startup_error(FLAG).await;
        assert!(error.contains(message), "{error}");
    }
}
