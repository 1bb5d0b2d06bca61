//! Tests the renewal and the rotation of a cluster's keys, and the credentials that it issues.

mod access;
mod renewal;
pub(super) mod revocation;
mod rotation;

use std::cell::Cell;
use std::fs;
use std::time::Duration;

use controllers::joining::ClusterAdmin;
use credentials::Certificate;
use rig::x509::Pair;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

use super::rig::TestServer;
use crate::support::*;

const SECRETS: &str = "/api/v1/namespaces/default/secrets";

/// Runs `work` while Secrets are created on each server and read on another. No request may fail.
async fn under_load<T>(servers: &[TestServer], work: impl Future<Output = T>) -> T {
    let mut clients = Vec::new();
    for server in servers {
        let admin = ClusterAdmin::open(&server.folder().join("pki/admin.kubeconfig")).await;
        clients.push(admin.expect("a kubeconfig").api);
    }
    let is_done = Cell::new(false);
    let load = async {
        while !is_done.get() {
            let name = format!("load-{}", rand::random::<u64>());
            let secret = json!({"metadata": {"name": name}, "data": {"key": "dmFsdWU="}});
            clients[0].create(SECRETS, &secret).await.expect("no write fails");
            clients.rotate_left(1);
            let read = clients[0].get(&format!("{SECRETS}/{name}")).await;
            assert_eq!(read.expect("no read fails")["data"], secret["data"]);
            pause(Duration::from_millis(50)).await;
        }
    };
    let work = async {
        let result = work.await;
        is_done.set(true);
        result
    };
    tokio::join!(load, work).1
}

/// Asserts that the controllers can use the API.
async fn check_controllers(server: &TestServer) {
    let name = format!("web-{}", rand::random::<u16>());
    server.kubectl().ok(&format!("create deployment {name} --image=demo")).await;
    wait_until("a pod", async || server.kubectl().ok("get pods").await.contains(&name)).await;
}

/// Writes a file in the server's `home`.
fn write(server: &TestServer, name: &str, text: &str) {
    fs::write(server.home.path().join(name), text).expect("written");
}

fn kubectl_with(server: &TestServer, file: &str, kubeconfig: &str) -> Kubectl {
    write(server, file, kubeconfig);
    Kubectl::new(&server.home.path().join(file))
}

fn read_keyring(server: &TestServer) -> Value {
    server.read("cluster/keyring.json").parse().expect("JSON")
}

fn is_valid(pem: &str) -> bool {
    let now = jiff::Timestamp::now().as_second();
    Certificate::from_pem(pem).expect("a certificate").validity.contains(&now)
}

/// Starts unmodified etcdctl with the variables of a file in `home`.
fn etcdctl_command(server: &TestServer, env: &str, line: &str) -> tokio::process::Command {
    let program = rig::peers_with(&["etcdctl"]).join("etcdctl");
    let script = format!(". ./{env} && exec {} {} {line} 2>&1", program.display(), long_timeouts());
    let mut command = command("/bin/sh".as_ref(), &["-c", &script]);
    command.current_dir(server.home.path());
    command
}

async fn etcdctl(server: &TestServer, env: &str, line: &str) -> String {
    run_to_end(&mut etcdctl_command(server, env, line)).await.1
}

/// A TLS connection that presents a certificate, and stays open between requests.
struct OpenConnection(tokio_rustls::client::TlsStream<TcpStream>);

impl OpenConnection {
    /// Connects to the API port plus `offset`, with a `.pem` file in `home`.
    async fn open(server: &TestServer, offset: u16, pem: &str) -> Self {
        let pair = Pair::read(&server.home.path().join(pem));
        Self(dial(server.port + offset, None, Some(&pair)).await)
    }

    /// Sends a request, and returns the status line of the response or the connection's error.
    async fn get(&mut self, path: &str) -> String {
        self.send(&format!("GET {path}"), "\r\n").await
    }

    /// Does the same as [`Self::get`], given the method with the path, and the rest of the request.
    async fn send(&mut self, line: &str, rest: &str) -> String {
        // After a failed write, the read reports the server's alert.
        drop(
            self.0
                .write_all(format!("{line} HTTP/1.1\r\nHost: localhost\r\n{rest}").as_bytes())
                .await,
        );
        let mut lines = BufReader::new(&mut self.0).lines();
        loop {
            match lines.next_line().await {
                Ok(Some(line)) if line.contains("HTTP/1.1 ") => return line,
                Ok(Some(_)) => {}
                closed => return format!("closed: {closed:?}"),
            }
        }
    }
}
