//! An HTTPS server for tests, with an ephemeral port and a self-signed certificate.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use futures::stream::{self, StreamExt as _};
use http::header::{CONTENT_TYPE, HOST, LOCATION};
use http::{Request, Response};
use http_body::Frame;
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use rustls::ServerConfig;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::PrivateKeyDer;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio_rustls::TlsAcceptor;

/// The response that the test server sends.
#[derive(Debug)]
pub enum Reply {
    /// Responds with 200 and this JSON.
    Json(String),
    /// Responds with this status code and plain text.
    Code(u16, String),
    /// Responds with a redirect to another path.
    Redirect,
    /// Responds with a body that never ends.
    Endless,
    /// Never responds.
    Hang,
}

type Handler = dyn Fn(&str, Bytes) -> Reply + Send + Sync;

/// An HTTPS test server that counts its connections and requests.
#[derive(Debug)]
pub struct HttpsServer {
    pub(crate) port: u16,
    /// The server's self-signed certificate in PEM format, for use as a CA bundle.
    pub ca: Bytes,
    /// The number of connections accepted so far.
    pub connections: Arc<AtomicUsize>,
    /// The number of requests received so far.
    pub requests: Arc<AtomicUsize>,
    serving: JoinHandle<()>,
}

impl Drop for HttpsServer {
    fn drop(&mut self) {
        self.serving.abort();
    }
}

impl HttpsServer {
    /// Starts a server with a certificate for `name`. The handler receives `HOST PATH?QUERY` and
    /// the request body.
    pub async fn start(
        name: &str,
        handler: impl Fn(&str, Bytes) -> Reply + Send + Sync + 'static,
    ) -> Self {
        let names = vec![name.to_owned(), "127.0.0.1".to_owned()];
        let own = rcgen::generate_simple_self_signed(names).expect("names");
        let ca = Bytes::from(own.cert.pem());
        let key = PrivateKeyDer::try_from(own.signing_key.serialize_der()).expect("a key");
        let config = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()
            .expect("versions")
            .with_no_client_auth()
            .with_single_cert(vec![own.cert.der().clone()], key)
            .expect("a pair");
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let port = listener.local_addr().expect("bound").port();
        let (connections, requests) =
            (Arc::<AtomicUsize>::default(), Arc::<AtomicUsize>::default());
        let counts = (Arc::clone(&connections), Arc::clone(&requests));
        let acceptor = TlsAcceptor::from(Arc::new(config));
        let serving = tokio::spawn(serve(listener, acceptor, counts, Arc::new(handler)));
        Self { port, ca, connections, requests, serving }
    }

    /// Returns the URL of a path on this server.
    pub fn url(&self, path: &str) -> String {
        format!("https://127.0.0.1:{}{path}", self.port)
    }

    /// Stops the server and waits until its port is free.
    pub async fn stop(mut self) {
        self.serving.abort();
        drop((&mut self.serving).await);
    }
}

async fn serve(
    listener: TcpListener,
    acceptor: TlsAcceptor,
    (connections, requests): (Arc<AtomicUsize>, Arc<AtomicUsize>),
    handler: Arc<Handler>,
) {
    let mut tasks = tokio::task::JoinSet::new();
    while let Ok((tcp, _)) = listener.accept().await {
        connections.fetch_add(1, Ordering::SeqCst);
        let (acceptor, requests, handler) =
            (acceptor.clone(), Arc::clone(&requests), Arc::clone(&handler));
        tasks.spawn(async move {
            let Ok(tls) = acceptor.accept(tcp).await else { return };
            let service = service_fn(|request| {
                requests.fetch_add(1, Ordering::SeqCst);
                respond(Arc::clone(&handler), request)
            });
            let serving = hyper::server::conn::http1::Builder::new();
            drop(serving.serve_connection(TokioIo::new(tls), service).await);
        });
    }
}

async fn respond(
    handler: Arc<Handler>,
    request: Request<Incoming>,
) -> Result<Response<BoxBody<Bytes, Infallible>>, Infallible> {
    let host = request.headers().get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    let head = format!("{host} {}", request.uri());
    let body = request.into_body().collect().await.map(|body| body.to_bytes());
    let (code, media, body) = match handler(&head, body.unwrap_or_default()) {
        Reply::Json(text) => (200, "application/json", Full::new(Bytes::from(text)).boxed()),
        Reply::Code(code, text) => (code, "text/plain", Full::new(Bytes::from(text)).boxed()),
        Reply::Redirect => (307, "text/plain", Full::new(Bytes::new()).boxed()),
        Reply::Endless => {
            let pieces = stream::repeat(Bytes::from_static(&[b' '; 4096]));
            let pieces = pieces.map(|piece| Ok(Frame::data(piece)));
            (200, "application/json", BodyExt::boxed(StreamBody::new(pieces)))
        }
        Reply::Hang => std::future::pending().await,
    };
    let handler = Response::builder().status(code).header(CONTENT_TYPE, media);
    Ok(handler.header(LOCATION, "/elsewhere").body(body).expect("a valid response"))
}
