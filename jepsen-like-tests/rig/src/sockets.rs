//! Plain and TLS connections to local ports, for tests that write their own requests.

use std::io;
use std::sync::Arc;

use credentials::{ServerTrust, TrustedCertificates, pem};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::server::{ClientCertVerifierBuilder, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ConfigBuilder, RootCertStore, ServerConfig, WantsVerifier};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use crate::pause::in_time;
use crate::x509::Pair;

/// Connects to a local port, which must be open.
pub async fn connect(port: u16) -> TcpStream {
    let socket = TcpStream::connect(("127.0.0.1", port)).await.expect("the port is open");
    socket.set_nodelay(true).expect("an option of TCP");
    socket
}

/// Connects to a local port, and performs the TLS handshake for a server with this name.
pub async fn connect_tls(
    config: ClientConfig,
    name: &'static str,
    port: u16,
) -> io::Result<TlsStream<TcpStream>> {
    let name = name.try_into().expect("a name");
    TlsConnector::from(Arc::new(config)).connect(name, connect(port).await).await
}

/// Sends a request, and returns all that arrives until the connection ends or breaks.
pub async fn exchange(mut stream: impl AsyncRead + AsyncWrite + Unpin, request: &str) -> String {
    stream.write_all(request.as_bytes()).await.expect("sent");
    let mut response = Vec::new();
    drop(in_time(request, stream.read_to_end(&mut response)).await);
    String::from_utf8_lossy(&response).into_owned()
}

/// Sends a GET request without TLS, and returns the whole response.
pub async fn plain_http(port: u16, path: &str) -> String {
    exchange(connect(port).await, &format!("GET {path} HTTP/1.0\r\nHost: a\r\n\r\n")).await
}

/// Returns the settings of a client that trusts the PEM certificates in `cas`, or else any server.
#[must_use]
pub fn client_config(cas: Option<&str>, user: Option<&Pair>) -> ClientConfig {
    let provider = Arc::new(default_provider());
    let trust = match cas.map(|cas| pem::certificates(cas.as_bytes()).expect("PEM")) {
        None => ServerTrust::anyone(provider),
        Some(cas) => ServerTrust::from_cas(provider, TrustedCertificates::new(&cas)),
    };
    let builder = client_builder().dangerous().with_custom_certificate_verifier(Arc::new(trust));
    match user {
        None => builder.with_no_client_auth(),
        Some(pair) => builder.with_client_cert_resolver(load_identity(pair)),
    }
}

/// Starts the TLS settings of a client, with the default versions and ciphers.
pub fn client_builder() -> ConfigBuilder<ClientConfig, WantsVerifier> {
    let builder = ClientConfig::builder_with_provider(default_provider().into());
    builder.with_safe_default_protocol_versions().expect("the provider supports them")
}

/// Starts the TLS settings of a mock server, with the default versions and ciphers.
pub fn server_builder() -> ConfigBuilder<ServerConfig, WantsVerifier> {
    let builder = ServerConfig::builder_with_provider(default_provider().into());
    builder.with_safe_default_protocol_versions().expect("the provider supports them")
}

/// Starts a verifier of the client certificates that the CAs in a PEM text have issued.
#[must_use]
pub fn client_verifier(cas: &str) -> ClientCertVerifierBuilder {
    WebPkiClientVerifier::builder_with_provider(load_roots(cas).into(), default_provider().into())
}

/// Returns the TLS side of a mock server that requests no client certificate.
#[must_use]
pub fn tls_acceptor(pair: &Pair) -> TlsAcceptor {
    let builder = server_builder().with_no_client_auth();
    Arc::new(builder.with_cert_resolver(load_identity(pair))).into()
}

/// Loads a pair for rustls without checking the certificate, which may be invalid on purpose.
#[must_use]
pub fn load_identity(pair: &Pair) -> Arc<SingleCertAndKey> {
    let key = pem::private_key(pair.key.as_bytes()).expect("PEM");
    let key = default_provider().key_provider.load_private_key(key).expect("a key");
    let chain = pem::certificates(pair.certificate.as_bytes()).expect("PEM");
    Arc::new(CertifiedKey::new(chain, key).into())
}

/// Loads PEM certificates for the verifiers of rustls.
#[must_use]
pub fn load_roots(cas: &str) -> RootCertStore {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(pem::certificates(cas.as_bytes()).expect("PEM"));
    roots
}
