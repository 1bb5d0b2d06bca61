//! The client for a KMS plugin, which uses gRPC over a Unix socket.
//!
//! *Source*: the service `v2.KeyManagementService` of k8s.io/kms.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::time::Duration;

use http::uri::PathAndQuery;
use hyper_util::rt::TokioIo;
use prost::Message;
use services::codec::FittedCodec;
use tokio::net::UnixStream;
use tonic::transport::{Channel, Endpoint};

use super::error::RpcError;

/// A plugin's response to a `Status` request.
#[derive(Message)]
pub(super) struct PluginStatus {
    #[prost(string, tag = "1")]
    pub(super) version: String,
    #[prost(string, tag = "2")]
    pub(super) healthz: String,
    /// The ID of the key that the plugin currently encrypts with.
    #[prost(string, tag = "3")]
    pub(super) key_id: String,
}

/// A secret encrypted by the plugin, with the metadata that the plugin needs to decrypt it.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub(super) struct WrappedSecret {
    #[prost(bytes = "vec", tag = "1")]
    pub(super) ciphertext: Vec<u8>,
    #[prost(string, tag = "2")]
    pub(super) key_id: String,
    #[prost(btree_map = "string, bytes", tag = "3")]
    pub(super) annotations: BTreeMap<String, Vec<u8>>,
}

/// A `Decrypt` or `Encrypt` request. An `Encrypt` request uses only the first two fields.
#[derive(Message)]
struct CipherRequest {
    #[prost(bytes = "vec", tag = "1")]
    input: Vec<u8>,
    #[prost(string, tag = "2")]
    uid: String,
    #[prost(string, tag = "3")]
    key_id: String,
    #[prost(btree_map = "string, bytes", tag = "4")]
    annotations: BTreeMap<String, Vec<u8>>,
}

#[derive(Message)]
struct DecryptResponse {
    #[prost(bytes = "vec", tag = "1")]
    plaintext: Vec<u8>,
}

/// A KMS plugin client, which connects on first use and reconnects after the plugin restarts.
#[derive(Debug)]
pub(super) struct KmsClient {
    socket: String,
    timeout: Duration,
    channel: OnceLock<Channel>,
}

impl KmsClient {
    /// Creates a client for a socket path. A path that starts with `/@` names an abstract socket.
    pub(super) fn new(path: &str, timeout: Duration) -> Self {
        let socket = path.strip_prefix("/@").map_or(path.to_owned(), |name| format!("\0{name}"));
        Self { socket, timeout, channel: OnceLock::new() }
    }

    pub(super) async fn status(&self) -> Result<PluginStatus, RpcError> {
        self.call("/v2.KeyManagementService/Status", ()).await
    }

    pub(super) async fn encrypt(&self, secret: &[u8]) -> Result<WrappedSecret, RpcError> {
        let (input, uid) = (secret.to_vec(), uuid::Uuid::new_v4().to_string());
        let request = CipherRequest { input, uid, ..CipherRequest::default() };
        self.call("/v2.KeyManagementService/Encrypt", request).await
    }

    pub(super) async fn decrypt(&self, wrapped: WrappedSecret) -> Result<Vec<u8>, RpcError> {
        let WrappedSecret { ciphertext: input, key_id, annotations } = wrapped;
        let request =
            CipherRequest { input, uid: uuid::Uuid::new_v4().to_string(), key_id, annotations };
        let response: DecryptResponse =
            self.call("/v2.KeyManagementService/Decrypt", request).await?;
        Ok(response.plaintext)
    }

    async fn call<A>(
        &self,
        path: &'static str,
        request: impl Message + 'static,
    ) -> Result<A, RpcError>
    where
        A: Message + Default + 'static,
    {
        let mut client =
            tonic::client::Grpc::new(self.channel.get_or_init(|| self.connect()).clone());
        let mut request = tonic::Request::new(request);
        request.set_timeout(self.timeout);
        let call = async {
            client.ready().await.map_err(|error| tonic::Status::unavailable(error.to_string()))?;
            client.unary(request, PathAndQuery::from_static(path), FittedCodec::default()).await
        };
        let late = |_| Err(tonic::Status::deadline_exceeded("context deadline exceeded"));
        let response =
            tokio::time::timeout(self.timeout, Box::pin(call)).await.unwrap_or_else(late);
        response.map(tonic::Response::into_inner).map_err(|status| RpcError {
            code: status.code(),
            message: status.message().to_owned(),
        })
    }

    fn connect(&self) -> Channel {
        let socket = self.socket.clone();
        let connector = tower::service_fn(move |_: http::Uri| {
            let socket = socket.clone();
            async move { UnixStream::connect(socket).await.map(TokioIo::new) }
        });
        Endpoint::from_static("http://localhost").connect_with_connector_lazy(connector)
    }
}
