//! Forwards a request to an extension API server and relays its response, as a stream or as an
//! upgraded connection.
//!
//! Invariants: the extension server learns the user only from this server, and never sees the
//! client's credential. If the extension server aborts its response, the response to the client is
//! aborted too.

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use http::header::LOCATION;
use http::{Request, StatusCode};
use tokio::time::{Instant, timeout_at};

use super::answer::{self, Answer};
use super::door::ApiState;
use super::forward;
use super::limits::REQUEST_TIMEOUT;
use super::request_info::RequestInfo;
use crate::access::front_proxy::name_user;
use crate::aggregation::Extension;
use crate::calls::CallBody;

const UNAVAILABLE: &str = "service unavailable";

/// Forwards a request and returns the extension server's response, or an error response with the
/// reason for the failure.
pub(super) async fn answer(
    door: &ApiState,
    ask: &RequestInfo,
    extension: &Extension,
    audit_id: &str,
    body: CallBody,
) -> Answer {
    if ask.writes()
        && let Err(status) = ask.query.check_complete()
    {
        return answer::refusal(&status, ask.refusal_form());
    }
    let Ok(_waiting) = extension.server.waiting.try_acquire() else { return answer::too_many() };
    let answer = exchange(door, ask, extension, audit_id, body).await;
    answer.unwrap_or_else(|why| answer::text(StatusCode::SERVICE_UNAVAILABLE, why + "\n"))
}

async fn exchange(
    door: &ApiState,
    ask: &RequestInfo,
    extension: &Extension,
    audit_id: &str,
    body: CallBody,
) -> Result<Answer, String> {
    if !extension.findings.is_available {
        return Err(UNAVAILABLE.to_owned());
    }
    let relay = &extension.server.relay;
    let address = relay.address(&*door.registry).await.map_err(|_| UNAVAILABLE)?;
    let request =
        request(door, ask, &address, audit_id, body).map_err(|error| error.to_string())?;
    let sent = relay.send(&address, request).await;
    let response = sent.map_err(|error| format!("error trying to reach service: {error}"))?;
    let answer = forward::answer(ask, response).map_err(|error| error.to_string())?;
    // Block redirects, because the client would send its credential to the new location.
    let redirects = answer.status().is_redirection() && answer.headers().contains_key(LOCATION);
    if redirects && !door.aggregator.forwards_redirects {
        let why = "the backend attempted to redirect this request, which is not permitted";
        let media = "text/plain; charset=utf-8";
        return Ok(answer::typed(StatusCode::BAD_GATEWAY, media, Bytes::from(why)));
    }
    Ok(limited(door, ask, answer))
}

fn request(
    door: &ApiState,
    ask: &RequestInfo,
    address: &str,
    audit_id: &str,
    body: CallBody,
) -> Result<Request<CallBody>, http::Error> {
    let more = [
        ("audit-id", audit_id),
        ("x-forwarded-host", address),
        ("x-forwarded-proto", "https"),
        ("x-forwarded-uri", ask.uri.path()),
    ];
    let mut headers = forward::headers(door, ask, &more)?;
    name_user(&ask.attributes.user, &mut headers)?;
    // An extension server must not act on a parameter that authorization did not see.
    let uri = match ask.query.check_complete() {
        Ok(()) => ask.uri.clone(),
        Err(_) => format!("{}?{}", ask.uri.path(), ask.query.encode()).parse()?,
    };
    let mut request = Request::builder().method(&ask.method).uri(uri).body(body)?;
    *request.headers_mut() = headers;
    Ok(request)
}

/// Limits the lifetime of a proxied response. A watch, log or upgraded connection ends when this
/// server stops; other responses must finish within the request timeout.
fn limited(door: &ApiState, ask: &RequestInfo, answer: Answer) -> Answer {
    answer::map_stream(answer, |chunks| {
        if ask.is_connection() || ask.upgrade.is_some() || ask.attributes.action().verb == "watch" {
            return chunks.take_until(door.shutdown.clone().cancelled_owned()).boxed();
        }
        let deadline = Instant::now() + REQUEST_TIMEOUT;
        Box::pin(stream::unfold(chunks, move |mut chunks| async move {
            let next = timeout_at(deadline, chunks.next()).await;
            Some((next.unwrap_or_else(|late| Some(Err(late.into())))?, chunks))
        }))
    })
}
