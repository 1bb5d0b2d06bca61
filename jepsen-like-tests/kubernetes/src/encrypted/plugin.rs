//! A fake KMS v2 plugin on a Unix socket. It "encrypts" by XOR with a byte derived from the key
//! number.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicUsize};

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Request, Response};
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use tokio::net::UnixListener;
use tokio::task::JoinSet;

/// The annotation that the plugin expects to get back with each ciphertext.
const ANNOTATION: &str = "number.kms.test";

/// The state of the fake plugin, which tests set and inspect.
#[derive(Debug, Default)]
pub(super) struct KmsPlugin {
    pub(super) key: AtomicU8,
    pub(super) is_unhealthy: AtomicBool,
    /// The number of Encrypt and Decrypt calls.
    pub(super) cipher_calls: AtomicUsize,
}

#[derive(Message)]
struct KmsRequest {
    #[prost(bytes = "vec", tag = "1")]
    input: Vec<u8>,
    #[prost(string, tag = "3")]
    key_id: String,
    #[prost(btree_map = "string, bytes", tag = "4")]
    annotations: BTreeMap<String, Vec<u8>>,
}

#[derive(Message)]
struct CipherResponse {
    #[prost(bytes = "vec", tag = "1")]
    output: Vec<u8>,
    #[prost(string, tag = "2")]
    key_id: String,
    #[prost(btree_map = "string, bytes", tag = "3")]
    annotations: BTreeMap<String, Vec<u8>>,
}

#[derive(Message)]
struct KmsStatus {
    #[prost(string, tag = "1")]
    version: String,
    #[prost(string, tag = "2")]
    healthz: String,
    #[prost(string, tag = "3")]
    key_id: String,
}

impl KmsPlugin {
    /// Serves until the returned set is dropped.
    pub(super) fn serve(self: &Arc<Self>, socket: &Path) -> Result<JoinSet<()>> {
        let (listener, plugin) = (UnixListener::bind(socket)?, Arc::clone(self));
        let mut serving = JoinSet::new();
        serving.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                let plugin = Arc::clone(&plugin);
                let service = service_fn(move |request| Arc::clone(&plugin).respond(request));
                let http = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
                connections.spawn(http.serve_connection(TokioIo::new(stream), service));
            }
        });
        Ok(serving)
    }

    async fn respond(
        self: Arc<Self>,
        request: Request<Incoming>,
    ) -> Result<Response<BoxBody<Bytes, Infallible>>> {
        let (head, body) = request.into_parts();
        let body = body.collect().await?.to_bytes();
        let request = KmsRequest::decode(body.get(5..).context("no gRPC frame")?)?;
        let message = self.handle_call(head.uri.path(), &request)?;
        let frame = [&[0][..], &u32::try_from(message.len())?.to_be_bytes(), &message].concat();
        let mut trailers = HeaderMap::new();
        trailers.insert("grpc-status", HeaderValue::from(0));
        let body = Full::from(frame).with_trailers(std::future::ready(Some(Ok(trailers))));
        Ok(Response::builder().header("content-type", "application/grpc").body(body.boxed())?)
    }

    fn handle_call(&self, path: &str, request: &KmsRequest) -> Result<Vec<u8>> {
        let mut key = self.key.load(SeqCst);
        let key_id = format!("key-{key}");
        if path.ends_with("/Status") {
            let healthz = if self.is_unhealthy.load(SeqCst) { "sick" } else { "ok" }.to_owned();
            return Ok(KmsStatus { version: "v2".to_owned(), healthz, key_id }.encode_to_vec());
        }
        if path.ends_with("/Decrypt") {
            key = *request
                .annotations
                .get(ANNOTATION)
                .and_then(|it| it.first())
                .context(ANNOTATION)?;
            ensure!(request.key_id == format!("key-{key}"), "another key: {}", request.key_id);
        }
        self.cipher_calls.fetch_add(1, SeqCst);
        let output = request.input.iter().map(|byte| byte ^ !key).collect();
        let annotations = BTreeMap::from([(ANNOTATION.to_owned(), vec![key])]);
        Ok(CipherResponse { output, key_id, annotations }.encode_to_vec())
    }
}
