//! Opens the connections for outgoing calls: TCP first, then TLS with the destination's server
//! name.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use http::Uri;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use socket2::TcpKeepalive;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either;

use super::egress::{EgressNetwork, EgressStream};

/// TCP keepalive settings that detect a dead peer on an idle connection in less than three minutes.
pub const TCP_KEEPALIVE: TcpKeepalive =
    TcpKeepalive::new().with_time(Duration::from_secs(30)).with_interval(Duration::from_secs(15));

/// A connector that dials the host and port of a URI and verifies the server's certificate.
#[derive(Clone)]
pub(super) struct CallConnector {
    pub(super) tls: Arc<ClientConfig>,
    /// The name to verify the certificate against. `None` uses the host of the URI.
    pub(super) server: Option<ServerName<'static>>,
    pub(super) network: EgressNetwork,
    pub(super) timeout: Duration,
}

impl tower::Service<Uri> for CallConnector {
    type Response = CallConnection;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<CallConnection>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, to: Uri) -> Self::Future {
        let (tls, server) = (TlsConnector::from(Arc::clone(&self.tls)), self.server.clone());
        let (network, timeout) = (self.network, self.timeout);
        let connect = async move {
            let host = to.host().unwrap_or_default().trim_matches(['[', ']']);
            let is_plain = to.scheme_str() == Some("http");
            let port = to.port_u16().unwrap_or(if is_plain { 80 } else { 443 });
            let tcp = network.connect(host, port).await?;
            if is_plain {
                return Ok(CallConnection(TokioIo::new(Either::Right(tcp))));
            }
            let server = server.map_or_else(|| ServerName::try_from(host.to_owned()), Ok);
            let tls = tls.connect(server.map_err(io::Error::other)?, tcp).await?;
            io::Result::Ok(CallConnection(TokioIo::new(Either::Left(tls))))
        };
        Box::pin(async move { tokio::time::timeout(timeout, connect).await? })
    }
}

/// An outgoing connection, either TLS or plain TCP.
pub(super) struct CallConnection(TokioIo<Either<TlsStream<EgressStream>, EgressStream>>);

impl Connection for CallConnection {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

impl Read for CallConnection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, into)
    }
}

impl Write for CallConnection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}
