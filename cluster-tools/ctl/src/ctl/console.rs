//! `console`: serves the web console on the loopback interface, for a cluster that a browser cannot
//! reach because it requires certificates.
//!
//! Must not know: the console's files, and the JSON gateway.

use std::net::Ipv4Addr;
use std::sync::Arc;

use bytes::Bytes;
use clap::Args;
use futures::future::BoxFuture;
use http::{Request, Response, StatusCode};
use http_body_util::Full;
use proto::etcdserverpb::StatusRequest;
use services::etcdserverpb::maintenance_client::MaintenanceClient;
use tokio::net::TcpListener;
use tonic::Status;
use tonic::body::Body;
use tower::ServiceExt as _;

use super::global::Global;
use super::show;
use crate::ToolError;
use crate::error::root_cause;
use crate::wire::{self, Wire};

/// Sends a gRPC call, or a request for `/metrics`, to a member.
pub type SendToMember =
    Arc<dyn Fn(Request<Body>) -> BoxFuture<'static, Response<Body>> + Send + Sync>;

/// Serves the console on a listener, below a secret first segment of the path.
pub type ServeConsole = fn(TcpListener, String, SendToMember) -> BoxFuture<'static, ()>;

/// Options of `console`.
#[derive(Debug, Args)]
pub(crate) struct ConsoleOptions {
    /// The local port; 0 picks a free one.
    #[arg(long, default_value_t = 0)]
    port: u16,
}

pub(crate) async fn run(
    global: &Global,
    options: ConsoleOptions,
    serve: ServeConsole,
) -> Result<(), ToolError> {
    let (wire, global) = (global.channel().await?, Arc::new(global.clone()));
    // Wrong credentials are reported here, and not only in the browser.
    MaintenanceClient::new(wire.clone()).status(StatusRequest {}).await?;
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, options.port))
        .await
        .map_err(|error| ToolError::Usage(format!("--port {}: {error}", options.port)))?;
    let secret = format!("{:032x}", rand::random::<u128>());
    show::line(format!("http://{}/{secret}/console/", listener.local_addr()?))?;
    show::notice(
        "Open this URL. Anyone on this machine who knows it can read as you. Ctrl-C stops the console.",
    );
    serve(
        listener,
        secret,
        Arc::new(move |it| Box::pin(send(Arc::clone(&global), wire.clone(), it))),
    )
    .await;
    Ok(())
}

async fn send(global: Arc<Global>, wire: Wire, request: Request<Body>) -> Response<Body> {
    if request.uri().path().ends_with("/Watch") {
        // Only a unary call renews an expired token. The watch reports any other error itself.
        drop(MaintenanceClient::new(wire.clone()).status(StatusRequest {}).await);
    }
    if request.uri() != "/metrics" {
        let response = wire.oneshot(request).await;
        return response
            .unwrap_or_else(|error| Status::unavailable(root_cause(&error)).into_http());
    }
    let (mut status, mut text) = (StatusCode::BAD_GATEWAY, String::new());
    for endpoint in &global.endpoints {
        match wire::get(&global.dialing, endpoint, "/metrics", global.dialing.dial_timeout).await {
            Ok(page) => {
                (status, text) = (StatusCode::OK, page.body);
                break;
            }
            Err(error) => text = error.to_string(),
        }
    }
    let mut response = Response::new(Body::new(Full::new(Bytes::from(text))));
    *response.status_mut() = status;
    response
}
