//! The accept loop of the servers that the scenarios put beside the controllers.

use std::error::Error;

use bytes::Bytes;
use http::{Request, Response};
use hyper::body::{Body, Incoming};
use hyper::server::conn::http1::Builder;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

/// Serves HTTP/1 over TLS for as long as the runtime lives.
pub(super) async fn serve<F, B, E>(
    listener: TcpListener,
    acceptor: TlsAcceptor,
    respond: impl Fn(Request<Incoming>) -> F + Clone + Send + 'static,
) where
    F: Future<Output = Result<Response<B>, E>> + Send + 'static,
    B: Body<Data = Bytes, Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static,
    E: Into<Box<dyn Error + Send + Sync>> + 'static,
{
    while let Ok((socket, _)) = listener.accept().await {
        let (handshake, service) = (acceptor.accept(socket), service_fn(respond.clone()));
        tokio::spawn(async move {
            Builder::new().serve_connection(TokioIo::new(handshake.await.ok()?), service).await.ok()
        });
    }
}
