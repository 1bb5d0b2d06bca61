//! Forwards a request to an extension API server and relays its response, as a stream or as an
//! upgraded connection.
//!
//! Invariants: the extension server learns the user only from this server, and never sees the
//! client's credential. If the extension server aborts its response, the response to the client is
//! aborted too.

use api_base::access::front_proxy::set_user_headers;
use api_base::calls::{CallBody, CallError};
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use http::header::LOCATION;
use http::{Request, StatusCode};
use resources::core::service::resolver::ServiceResolver;
use tokio::time::{Instant, timeout_at};

use super::forward;
use super::request_info::RequestInfo;
use super::response::{self, HttpResponse};
use super::state::ApiState;
use crate::aggregation::Extension;

/// The reason why a request got no response from its extension server.
#[derive(Debug, thiserror::Error)]
enum ProxyError {
    #[error("service unavailable")]
    Unavailable,
    #[error(transparent)]
    Request(#[from] http::Error),
    #[error("error trying to reach service: {0}")]
    Unreachable(#[from] CallError),
    #[error(transparent)]
    Upgrade(#[from] forward::InvalidUpgrade),
}

/// Forwards a request and returns the extension server's response, or an error response with the
/// reason for the failure.
pub(super) async fn forward_request(
    state: &ApiState,
    info: &RequestInfo,
    extension: &Extension,
    audit_id: &str,
    body: CallBody,
) -> HttpResponse {
    if info.writes()
        && let Err(status) = info.query.check_complete()
    {
        return response::from_status(&status, info.error_form());
    }
    let Ok(_waiting) = extension.server.waiting.try_acquire() else {
        return response::too_many_requests();
    };
    let response = exchange(state, info, extension, audit_id, body).await;
    response.unwrap_or_else(|error| {
        if matches!(error, ProxyError::Unavailable) {
            let server = &extension.server;
            state.metrics.record_unavailable_extension(&server.group, &server.version);
        }
        response::text(StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n"))
    })
}

async fn exchange(
    state: &ApiState,
    info: &RequestInfo,
    extension: &Extension,
    audit_id: &str,
    body: CallBody,
) -> Result<HttpResponse, ProxyError> {
    if !extension.findings.is_available {
        return Err(ProxyError::Unavailable);
    }
    let relay = &extension.server.relay;
    let address = relay
        .address(&ServiceResolver(&state.registry))
        .await
        .map_err(|_| ProxyError::Unavailable)?;
    let request = build_request(state, info, &address, audit_id, body)?;
    let response = relay.send(&address, request).await?;
    let relayed = forward::relay_response(info, response)?;
    // Block redirects, because the client would send its credential to the new location.
    let redirects = relayed.status().is_redirection() && relayed.headers().contains_key(LOCATION);
    if redirects && !state.aggregator.forwards_redirects {
        let reason = "the backend attempted to redirect this request, which is not permitted";
        let media = "text/plain; charset=utf-8";
        return Ok(response::typed(StatusCode::BAD_GATEWAY, media, Bytes::from(reason)));
    }
    Ok(limit_lifetime(state, info, relayed))
}

fn build_request(
    state: &ApiState,
    info: &RequestInfo,
    address: &str,
    audit_id: &str,
    body: CallBody,
) -> Result<Request<CallBody>, http::Error> {
    let more = [
        ("audit-id", audit_id),
        ("x-forwarded-host", address),
        ("x-forwarded-proto", "https"),
        ("x-forwarded-uri", info.uri.path()),
    ];
    let mut headers = forward::headers(state, info, &more)?;
    set_user_headers(&info.attributes.user, &mut headers)?;
    // An extension server must not act on a parameter that authorization did not see.
    let uri = match info.query.check_complete() {
        Ok(()) => info.uri.clone(),
        Err(_) => format!("{}?{}", info.uri.path(), info.query.encode()).parse()?,
    };
    let mut request = Request::builder().method(&info.method).uri(uri).body(body)?;
    *request.headers_mut() = headers;
    Ok(request)
}

/// Limits the lifetime of a proxied response. A watch, log or upgraded connection ends when this
/// server stops; other responses must finish within the request timeout.
fn limit_lifetime(state: &ApiState, info: &RequestInfo, response: HttpResponse) -> HttpResponse {
    response::map_stream(response, |chunks| {
        if info.is_connection()
            || info.upgrade.is_some()
            || info.attributes.action().verb == "watch"
        {
            return chunks.take_until(state.shutdown.clone().cancelled_owned()).boxed();
        }
        let deadline = Instant::now() + state.request_timeout;
        Box::pin(stream::unfold(chunks, move |mut chunks| async move {
            let next = timeout_at(deadline, chunks.next()).await;
            Some((next.unwrap_or_else(|late| Some(Err(late.into())))?, chunks))
        }))
    })
}
