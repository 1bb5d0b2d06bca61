//! A test fixture with a store, API servers that use it, and an HTTPS client that can send any
//! certificate and header.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http_body_util::BodyExt as _;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use rig::x509::Pair;
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

use super::*;

pub(crate) type Headers<'a> = &'a [(&'a str, &'a [u8])];

/// A store, and the folder in which API servers run.
pub(crate) struct Rig {
    pub(crate) store: Server,
    pub(crate) port: u16,
    pub(crate) folder: tempfile::TempDir,
}

impl Rig {
    pub(crate) async fn start() -> Self {
        let (folder, port) = (tempfile::tempdir().expect("a folder"), free_ports());
        let store = start_member(&folder.path().join("store"), port, "").await;
        Rig { store, port: port + 100, folder }
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    pub(crate) fn write(&self, name: &str, text: &str) {
        let path = self.path(name);
        std::fs::create_dir_all(path.parent().expect("a folder")).expect("created");
        std::fs::write(path, text).expect("written");
    }

    /// Writes `stem.crt` and `stem.key`.
    pub(crate) fn write_pair(&self, stem: &str, pair: &Pair) {
        self.write(&format!("{stem}.crt"), &pair.certificate);
        self.write(&format!("{stem}.key"), &pair.key);
    }

    /// Returns the files of the certificate folder, `pki`.
    pub(crate) fn cert_dir(&self) -> BTreeMap<String, String> {
        let entries = std::fs::read_dir(self.path("pki")).into_iter().flatten().flatten();
        let read = |it: std::fs::DirEntry| {
            let text = std::fs::read_to_string(it.path()).expect("a file");
            (it.file_name().to_string_lossy().into_owned(), text)
        };
        entries.map(read).collect()
    }

    pub(crate) fn command(&self, line: &str) -> tokio::process::Command {
        let mut command = command(engram(), &line.split_whitespace().collect::<Vec<_>>());
        command.current_dir(self.folder.path());
        command
    }

    /// Runs a command to completion, and returns whether it succeeded and its standard error.
    pub(crate) async fn run(&self, line: &str) -> (bool, String) {
        let (code, _, error) = run_to_end(&mut self.command(line)).await;
        (code == 0, error)
    }

    pub(crate) fn apiserver_line(&self, flags: &str) -> String {
        format!(
            "apiserver --etcd-servers=http://127.0.0.1:{} --bind-address=127.0.0.1 \
             --secure-port={} --cert-dir=pki {flags}",
            self.store.port, self.port
        )
    }

    pub(crate) async fn apiserver(&self, flags: &str) -> Server {
        self.start_until(&self.apiserver_line(flags), self.port, "ready to serve").await
    }

    /// Starts `engram LINE`, which serves on `port`, and waits until it logs a text.
    pub(crate) async fn start_until(&self, line: &str, port: u16, logged: &str) -> Server {
        Server::once_logged(self.command(line).spawn().expect("it starts"), port, logged).await
    }

    /// Starts the controllers as the administrator, and waits until they log a text.
    pub(crate) async fn controllers(&self, flags: &str, logged: &str) -> Server {
        let port = self.port + 100;
        let line = format!("controllers --kubeconfig=pki/admin.kubeconfig --secure-port={port}");
        self.start_until(&format!("{line} {flags}"), port, logged).await
    }

    /// Starts an API server, and returns it with the administrator's kubectl.
    pub(crate) async fn serve(&self, flags: &str) -> (Server, Kubectl) {
        (self.apiserver(flags).await, Kubectl::new(&self.kubeconfig()))
    }

    /// Returns the path of the generated administrator's kubeconfig.
    pub(crate) fn kubeconfig(&self) -> PathBuf {
        self.path("pki/admin.kubeconfig")
    }

    /// Connects with the generated administrator's kubeconfig.
    pub(crate) async fn admin(&self) -> Client {
        Client::from_kubeconfig(self.port, &self.kubeconfig()).await
    }
}

/// Opens a TLS connection. Without `ca`, any server is accepted.
pub(crate) async fn dial(port: u16, ca: Option<&str>, user: Option<&Pair>) -> TlsStream<TcpStream> {
    connect_tls(client_config(ca, user), "127.0.0.1", port).await.expect("the server is trusted")
}

/// Returns the CAs and the user's certificate and key from a kubeconfig that Engram wrote.
pub(crate) fn read_kubeconfig(path: &Path) -> (String, Pair) {
    let file: Value = serde_json::from_slice(&std::fs::read(path).expect("a file")).expect("JSON");
    let user = &file["users"][0]["user"];
    let [certificate, key] =
        ["client-certificate-data", "client-key-data"].map(|name| from_base64(&user[name]));
    let ca = from_base64(&file["clusters"][0]["cluster"]["certificate-authority-data"]);
    (ca, Pair { certificate, key })
}

/// A client with a single HTTP/1.1 connection.
pub(crate) struct Client(SendRequest<String>);

impl Client {
    pub(crate) async fn connect(port: u16, ca: Option<&str>, user: Option<&Pair>) -> Self {
        let stream = TokioIo::new(dial(port, ca, user).await);
        let (sender, connection) = handshake(stream).await.expect("HTTP/1.1");
        tokio::spawn(connection);
        Client(sender)
    }

    pub(crate) async fn from_kubeconfig(port: u16, path: &Path) -> Self {
        let (ca, user) = read_kubeconfig(path);
        Self::connect(port, Some(&ca), Some(&user)).await
    }

    /// Sends a request such as `GET /api`, and returns the status code and the body.
    pub(crate) async fn send(
        &mut self,
        line: &str,
        headers: Headers<'_>,
        body: &Value,
    ) -> (u16, Value) {
        let (method, path) = line.split_once(' ').expect("a method and a path");
        let mut request = hyper::Request::builder().method(method).uri(path);
        request = request.header("host", "127.0.0.1").header("content-type", "application/json");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let body = if body.is_null() { String::new() } else { body.to_string() };
        self.0.ready().await.expect("the connection is open");
        let response = self.0.send_request(request.body(body).expect("a request"));
        let response = tokio::time::timeout(TIMEOUT, response).await;
        let response = response.expect("a response in time").expect("a response");
        let code = response.status().as_u16();
        let body = response.collect().await.expect("a whole body").to_bytes();
        (code, serde_json::from_slice(&body).unwrap_or_default())
    }

    pub(crate) async fn get(&mut self, path: &str) -> (u16, Value) {
        self.send(&format!("GET {path}"), &[], &Value::Null).await
    }

    /// Returns the user that a request authenticates as, or the status code if it fails.
    pub(crate) async fn user_info(&mut self, headers: Headers<'_>) -> Result<Value, u16> {
        let line = "POST /apis/authentication.k8s.io/v1/selfsubjectreviews";
        let review = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"});
        match self.send(line, headers, &review).await {
            (201, review) => Ok(review["status"]["userInfo"].clone()),
            (code, _) => Err(code),
        }
    }

    /// Returns the user's name and explicit groups, joined by spaces, or the status code.
    pub(crate) async fn whoami(&mut self, headers: Headers<'_>) -> String {
        let user = match self.user_info(headers).await {
            Ok(user) => user,
            Err(code) => return code.to_string(),
        };
        let groups = user["groups"].as_array().into_iter().flatten();
        let names = [&user["username"]].into_iter().chain(groups).filter_map(Value::as_str);
        names.filter(|it| *it != "system:authenticated").collect::<Vec<_>>().join(" ")
    }
}

pub(crate) fn to_base64(text: &str) -> String {
    STANDARD.encode(text)
}

pub(crate) fn from_base64(value: &Value) -> String {
    let bytes = STANDARD.decode(value.as_str().expect("a string")).expect("base64");
    String::from_utf8(bytes).expect("text")
}

/// Returns the sum of the series in a page of metrics whose lines contain all of `parts`.
pub(crate) fn sum_series(page: &str, parts: &[&str]) -> f64 {
    let lines = page.lines().filter(|line| parts.iter().all(|part| line.contains(part)));
    lines.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum()
}
