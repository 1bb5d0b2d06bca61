//! A mock for a kubelet, a pod or an extension server. It echoes the request, unless the last
//! segment of the path selects another behavior.

use std::io::{self, Write as _};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;

use futures::stream::BoxStream;
use futures::{StreamExt as _, stream};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Bytes, Frame, Incoming};
use hyper::server::conn::http1;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use rustls::ServerConfig;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;
use tokio_util::either::Either;

static CHUNK: [u8; 1 << 16] = [b'x'; 1 << 16];

pub(super) type TestBody = StreamBody<BoxStream<'static, io::Result<Frame<Bytes>>>>;

/// Returns a body that repeats the same bytes `times` times.
pub(super) fn repeated(bytes: impl Into<Bytes>, times: usize) -> TestBody {
    StreamBody::new(stream::repeat(bytes.into()).take(times).map(Frame::data).map(Ok).boxed())
}

#[derive(Default)]
pub(super) struct MockServer {
    pub(super) port: u16,
    pub(super) connections: AtomicUsize,
    /// The number of bytes sent so far in endless responses.
    pub(super) sent: Arc<AtomicUsize>,
}

impl MockServer {
    pub(super) async fn start(address: &str, tls: Option<ServerConfig>) -> Arc<Self> {
        let listener = TcpListener::bind(address).await.expect("a port");
        let port = listener.local_addr().expect("an address").port();
        let mock = Arc::new(Self { port, ..Self::default() });
        let (server, tls) = (Arc::clone(&mock), tls.map(Arc::new).map(TlsAcceptor::from));
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                server.connections.fetch_add(1, SeqCst);
                let socket = match &tls {
                    Some(tls) => tls.accept(socket).await.map(Either::Left),
                    None => Ok(Either::Right(socket)),
                };
                let (Ok(socket), server) = (socket, Arc::clone(&server)) else { continue };
                let service = hyper::service::service_fn(move |it| {
                    handle_request(Arc::clone(&server.sent), it)
                });
                tokio::spawn(
                    http1::Builder::new()
                        .serve_connection(TokioIo::new(socket), service)
                        .with_upgrades(),
                );
            }
        });
        mock
    }

    /// Returns the number of responses and upgraded connections that are still open.
    pub(super) fn open(&self) -> usize {
        Arc::strong_count(&self.sent) - 1
    }
}

async fn handle_request(
    sent: Arc<AtomicUsize>,
    mut request: Request<Incoming>,
) -> io::Result<Response<TestBody>> {
    let mut head = format!("{} {}\n{:?}\n", request.method(), request.uri(), request.headers());
    let last = request.uri().path().rsplit('/').next().unwrap_or_default().to_owned();
    let response = Response::builder().header("access-control-allow-origin", "*");
    let response = match (last.as_str(), request.headers().get("upgrade").cloned()) {
        ("waiting", _) => response.status(400).body(repeated("it is waiting to start", 1)),
        ("moved", _) => response.status(302).header("location", "/new").body(repeated("", 0)),
        (_, Some(protocol)) => {
            let is_endless = last == "endless";
            tokio::spawn(async move {
                let mut socket =
                    TokioIo::new(hyper::upgrade::on(request).await.map_err(io::Error::other)?);
                socket.write_all(head.as_bytes()).await?;
                while is_endless && socket.write_all(&CHUNK).await.is_ok() {
                    sent.fetch_add(CHUNK.len(), SeqCst);
                }
                let (mut from, mut to) = tokio::io::split(socket);
                tokio::io::copy(&mut from, &mut to).await
            });
            response
                .status(101)
                .header("connection", "Upgrade")
                .header("upgrade", protocol)
                .body(repeated("", 0))
        }
        ("endless" | "silent", _) => {
            let times = if last == "silent" { 1 } else { usize::MAX };
            let chunks = repeated(&CHUNK[..], times).chain(stream::pending()).inspect(move |_| {
                sent.fetch_add(CHUNK.len(), SeqCst);
            });
            response.body(StreamBody::new(chunks.boxed()))
        }
        ("broken", _) => {
            let chunks =
                repeated(&CHUNK[..], 200).chain(stream::iter([Err(io::Error::other("cut"))]));
            response.body(StreamBody::new(chunks.boxed()))
        }
        ("page", _) => {
            let mut page = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
            page.write_all(b"<a href=\"/next\">next</a>")?;
            let response =
                response.header("content-type", "text/html").header("content-encoding", "gzip");
            response.body(repeated(page.finish()?, 1))
        }
        _ => {
            let mut count = 0;
            while let Some(Ok(frame)) = request.frame().await {
                count += frame.data_ref().map_or(0, Bytes::len);
            }
            head += &format!("{count} bytes");
            response.body(repeated(head, 1))
        }
    };
    response.map_err(io::Error::other)
}
