//! Calls the management service of a server.
//!
//! Invariant: a request is sent only after the server's certificate has been verified.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context as _, Result, anyhow};
use credentials::digest::sha256_hex;
use credentials::reload::{FileReader, PairFiles};
use credentials::{Purpose, ServerTrust, TrustedCertificates, certificate};
use jiff::Timestamp;
use rustls::client::WantsClientCert;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::sign::SingleCertAndKey;
use rustls::{ClientConfig, ConfigBuilder};
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpStream, ToSocketAddrs};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::{
    CALL_TIMEOUT, CONNECT_TIMEOUT, CallRequest, CallResponse, JOIN_BYTE, MESSAGE_BYTES_MAX,
    MUTUAL_BYTE, read_message, reject, write_message,
};
use crate::keys::{CaName, PkiPaths};

/// Makes a call with the local server's peer certificate.
pub(crate) async fn call<T: DeserializeOwned>(
    pki: &PkiPaths,
    address: SocketAddr,
    call: &str,
    body: Value,
) -> Result<T> {
    let tls = load_tls(pki.ca(CaName::Peer), &pki.peer())?;
    let socket = connect(address).await.with_context(|| format!("cannot reach {address}"))?;
    exchange(start_tls(socket, MUTUAL_BYTE, tls).await?, call, body).await
}

/// Makes a call for joining to `host:port`, whose peer CA must have the digest from the token. The
/// server's name is not checked, because that CA signs only the servers of the cluster.
pub(crate) async fn call_pinned<T: DeserializeOwned>(
    address: &str,
    ca_digest: &str,
    call: &str,
    body: Value,
) -> Result<T> {
    exchange(connect_pinned(address, ca_digest).await?, call, body).await
}

/// Connects to a server, and verifies that its peer CA has this digest.
pub(crate) async fn connect_pinned(address: &str, ca_digest: &str) -> Result<TlsStream<TcpStream>> {
    let tls = build_tls(ServerTrust::anyone(Arc::new(default_provider())))?.with_no_client_auth();
    let socket = connect(address).await.with_context(|| format!("cannot reach {address}"))?;
    let stream = start_tls(socket, JOIN_BYTE, tls).await;
    let stream = stream.with_context(|| {
        format!("{address} is not the API port of a running server of `engram cluster`")
    })?;
    verify_pinned(stream.get_ref().1.peer_certificates().unwrap_or_default(), ca_digest)?;
    Ok(stream)
}

/// Opens a TCP connection, with a timeout.
pub(crate) async fn connect(address: impl ToSocketAddrs) -> Result<TcpStream> {
    let socket = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await;
    let socket = socket.map_err(|_| anyhow!("the connection timed out"))??;
    socket.set_nodelay(true)?;
    Ok(socket)
}

/// Reads the files for one connection with mutual TLS.
pub(crate) fn load_tls(ca: PathBuf, own: &PairFiles) -> Result<ClientConfig> {
    let mut reader = FileReader::default();
    let trust = ServerTrust::from_cas(Arc::new(default_provider()), reader.read_cas(&[ca])?);
    let own = SingleCertAndKey::from(reader.read_pair(own)?);
    Ok(build_tls(trust)?.with_client_cert_resolver(Arc::new(own)))
}

fn build_tls(trust: ServerTrust) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>> {
    let builder = ClientConfig::builder_with_provider(Arc::new(default_provider()));
    let builder = builder.with_safe_default_protocol_versions()?;
    Ok(builder.dangerous().with_custom_certificate_verifier(Arc::new(trust)))
}

fn verify_pinned(chain: &[CertificateDer<'_>], ca_digest: &str) -> Result<()> {
    let Some(ca) = chain.iter().find(|der| sha256_hex(der) == ca_digest) else {
        return reject("the token belongs to another cluster, or is older than the cluster's CA");
    };
    let (leaf, now) = (&chain[0], Timestamp::now());
    if let Some(valid) = certificate::validity(leaf).filter(|it| !it.contains(&now.as_second())) {
        let (from, to) = (Timestamp::from_second(valid.start)?, Timestamp::from_second(valid.end)?);
        return reject(format!(
            "this machine's clock shows {now:.0}, but the server's certificate is valid from {from} \
             to {to}: synchronize the clocks"
        ));
    }
    let trusted = TrustedCertificates::new(std::slice::from_ref(ca));
    match trusted.verify(leaf, &chain[1..], Purpose::Server, UnixTime::now()) {
        Ok(_) => Ok(()),
        Err(error) => reject(format!("the token's CA does not verify the server: {error}")),
    }
}

async fn start_tls(
    mut socket: TcpStream,
    first_byte: u8,
    tls: ClientConfig,
) -> Result<TlsStream<TcpStream>> {
    let name = socket.peer_addr()?.ip().into();
    socket.write_u8(first_byte).await?;
    let handshake =
        timeout(CONNECT_TIMEOUT, TlsConnector::from(Arc::new(tls)).connect(name, socket));
    Ok(handshake.await.map_err(|_| anyhow!("the TLS handshake timed out"))??)
}

async fn exchange<T: DeserializeOwned>(
    mut stream: TlsStream<TcpStream>,
    call: &str,
    body: Value,
) -> Result<T> {
    let response = timeout(CALL_TIMEOUT, async {
        write_message(&mut stream, &CallRequest { call: call.to_owned(), body }).await?;
        read_message(&mut stream, MESSAGE_BYTES_MAX).await
    });
    match response.await.map_err(|_| anyhow!("the server did not respond in time"))?? {
        CallResponse::Ok(body) => Ok(serde_json::from_value(body)?),
        CallResponse::Error(error) => Err(error.into()),
    }
}
