//! A test fixture with a store, API servers that use it, and an HTTPS client that can send any
//! certificate and header.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use credentials::{ServerTrust, TrustedCertificates, pem};
use http_body_util::BodyExt as _;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::x509::{Pair, from_base64};
use crate::support::{Process, TIMEOUT, command, engram, free_ports};

pub(super) type Headers<'a> = &'a [(&'a str, &'a [u8])];

/// A store, and the folder in which API servers run.
pub(super) struct Rig {
    pub(super) store: Process,
    pub(super) port: u16,
    pub(super) folder: tempfile::TempDir,
}

impl Rig {
    pub(super) async fn start() -> Self {
        let (folder, port) = (tempfile::tempdir().expect("a folder"), free_ports());
        let store =
            Process::server(engram(), &["server"], &folder.path().join("store"), port).await;
        Rig { store, port: port + 100, folder }
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    pub(super) fn write(&self, name: &str, text: &str) {
        let path = self.path(name);
        std::fs::create_dir_all(path.parent().expect("a folder")).expect("created");
        std::fs::write(path, text).expect("written");
    }

    /// Writes `stem.crt` and `stem.key`.
    pub(super) fn write_pair(&self, stem: &str, pair: &Pair) {
        self.write(&format!("{stem}.crt"), &pair.certificate);
        self.write(&format!("{stem}.key"), &pair.key);
    }

    /// Returns the files of the certificate folder, `pki`.
    pub(super) fn cert_dir(&self) -> BTreeMap<String, String> {
        let entries = std::fs::read_dir(self.path("pki")).into_iter().flatten().flatten();
        let read = |it: std::fs::DirEntry| {
            let text = std::fs::read_to_string(it.path()).expect("a file");
            (it.file_name().to_string_lossy().into_owned(), text)
        };
        entries.map(read).collect()
    }

    pub(super) fn command(&self, line: &str) -> tokio::process::Command {
        let mut command = command(engram(), &line.split_whitespace().collect::<Vec<_>>());
        command.current_dir(self.folder.path());
        command
    }

    /// Runs a command to completion, and returns whether it succeeded and its standard error.
    pub(super) async fn run(&self, line: &str) -> (bool, String) {
        let output = tokio::time::timeout(TIMEOUT, self.command(line).output()).await;
        let output = output.unwrap_or_else(|_| panic!("{line} keeps running")).expect("it runs");
        (output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned())
    }

    pub(super) fn apiserver_line(&self, flags: &str) -> String {
        format!(
            "apiserver --etcd-servers=http://127.0.0.1:{} --bind-address=127.0.0.1 \
             --secure-port={} --cert-dir=pki {flags}",
            self.store.port, self.port
        )
    }

    pub(super) async fn apiserver(&self, flags: &str) -> Process {
        let child = self.command(&self.apiserver_line(flags)).spawn().expect("it starts");
        Process::once_logged(child, self.port, "ready to serve").await
    }

    /// Connects with the generated administrator's kubeconfig.
    pub(super) async fn admin(&self) -> Client {
        Client::from_kubeconfig(self.port, &self.path("pki/admin.kubeconfig")).await
    }
}

/// Opens a TLS connection. Without `ca`, any server is accepted.
pub(super) async fn dial(port: u16, ca: Option<&str>, user: Option<&Pair>) -> TlsStream<TcpStream> {
    dial_name("127.0.0.1", port, ca, user).await
}

/// Like [`dial`], but asks the local server for the certificate of another name.
pub(super) async fn dial_name(
    name: &'static str,
    port: u16,
    ca: Option<&str>,
    user: Option<&Pair>,
) -> TlsStream<TcpStream> {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let trust = match ca.map(|ca| pem::certificates(ca.as_bytes()).expect("PEM")) {
        None => ServerTrust::anyone(Arc::clone(&provider)),
        Some(cas) => ServerTrust::from_cas(Arc::clone(&provider), TrustedCertificates::new(&cas)),
    };
    let builder =
        ClientConfig::builder().dangerous().with_custom_certificate_verifier(Arc::new(trust));
    let config = match user {
        None => builder.with_no_client_auth(),
        Some(Pair { certificate, key }) => {
            let key = pem::private_key(key.as_bytes()).expect("PEM");
            let key = provider.key_provider.load_private_key(key).expect("a key");
            let chain = pem::certificates(certificate.as_bytes()).expect("PEM");
            let identity = SingleCertAndKey::from(CertifiedKey::new(chain, key));
            builder.with_client_cert_resolver(Arc::new(identity))
        }
    };
    let socket = TcpStream::connect(("127.0.0.1", port)).await.expect("the port is open");
    socket.set_nodelay(true).expect("set");
    let name = name.try_into().expect("a name");
    TlsConnector::from(Arc::new(config)).connect(name, socket).await.expect("the server is trusted")
}

/// Returns the CAs and the user's certificate and key from a kubeconfig that Engram wrote.
pub(super) fn read_kubeconfig(path: &Path) -> (String, Pair) {
    let file: Value = serde_json::from_slice(&std::fs::read(path).expect("a file")).expect("JSON");
    let user = &file["users"][0]["user"];
    let [certificate, key] =
        ["client-certificate-data", "client-key-data"].map(|name| from_base64(&user[name]));
    let ca = from_base64(&file["clusters"][0]["cluster"]["certificate-authority-data"]);
    (ca, Pair { certificate, key })
}

/// A client with a single HTTP/1.1 connection.
pub(super) struct Client(SendRequest<String>);

impl Client {
    pub(super) async fn connect(port: u16, ca: Option<&str>, user: Option<&Pair>) -> Self {
        let stream = TokioIo::new(dial(port, ca, user).await);
        let (sender, connection) = handshake(stream).await.expect("HTTP/1.1");
        tokio::spawn(connection);
        Client(sender)
    }

    pub(super) async fn from_kubeconfig(port: u16, path: &Path) -> Self {
        let (ca, user) = read_kubeconfig(path);
        Self::connect(port, Some(&ca), Some(&user)).await
    }

    /// Sends a request such as `GET /api`, and returns the status code and the body.
    pub(super) async fn send(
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

    pub(super) async fn get(&mut self, path: &str) -> (u16, Value) {
        self.send(&format!("GET {path}"), &[], &Value::Null).await
    }

    /// Returns the user that a request authenticates as, or the status code if it fails.
    pub(super) async fn user_info(&mut self, headers: Headers<'_>) -> Result<Value, u16> {
        let line = "POST /apis/authentication.k8s.io/v1/selfsubjectreviews";
        let review = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"});
        match self.send(line, headers, &review).await {
            (201, review) => Ok(review["status"]["userInfo"].clone()),
            (code, _) => Err(code),
        }
    }

    /// Returns the user's name and explicit groups, joined by spaces, or the status code.
    pub(super) async fn whoami(&mut self, headers: Headers<'_>) -> String {
        let user = match self.user_info(headers).await {
            Ok(user) => user,
            Err(code) => return code.to_string(),
        };
        let groups = user["groups"].as_array().into_iter().flatten();
        let names = [&user["username"]].into_iter().chain(groups).filter_map(Value::as_str);
        names.filter(|it| *it != "system:authenticated").collect::<Vec<_>>().join(" ")
    }
}

/// Repeats an attempt until it returns a value, and panics after a timeout.
pub(super) async fn eventually<T>(claim: &str, mut attempt: impl AsyncFnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + TIMEOUT;
    let mut pulse = tokio::time::interval(Duration::from_millis(100));
    loop {
        pulse.tick().await;
        if let Some(found) = attempt().await {
            return found;
        }
        assert!(Instant::now() < deadline, "not in time: {claim}");
        pulse.reset();
    }
}
