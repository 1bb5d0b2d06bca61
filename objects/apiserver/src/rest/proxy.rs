//! Passes a request on to an extension server, and its answer back: as a stream, or as an upgraded
//! connection.
//!
//! Invariants: the extension server learns who asks from this server alone, and never sees the
//! client's credential; an answer that breaks off there breaks off here.

use std::io;

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use http::header::{CONNECTION, LOCATION, UPGRADE};
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, StatusCode};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use tokio::time::{Instant, timeout_at};

use super::answer::{self, Answer, Body};
use super::door::ApiState;
use super::limits::REQUEST_TIMEOUT;
use super::request_info::RequestInfo;
use crate::access::front_proxy::{RequestHeaders, name_user};
use crate::aggregation::Extension;

/// Headers about one connection, which end with it. *Source*: RFC 9110, 7.6.1.
const OF_CONNECTION: [&str; 9] = [
    "connection",
    "keep-alive",
    "proxy-authenticate",
    "proxy-authorization",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];
const UNAVAILABLE: &str = "service unavailable";

/// The answer of the extension server, or why there is none.
pub(super) async fn answer(
    door: &ApiState,
    ask: &RequestInfo,
    extension: &Extension,
    audit_id: &str,
    body: Bytes,
) -> Answer {
    let Ok(_waiting) = extension.server.waiting.try_acquire() else { return answer::too_many() };
    let answer = exchange(door, ask, extension, audit_id, body).await;
    answer.unwrap_or_else(|why| answer::text(StatusCode::SERVICE_UNAVAILABLE, why + "\n"))
}

async fn exchange(
    door: &ApiState,
    ask: &RequestInfo,
    extension: &Extension,
    audit_id: &str,
    body: Bytes,
) -> Result<Answer, String> {
    if !extension.findings.is_available {
        return Err(UNAVAILABLE.to_owned());
    }
    let relay = &extension.server.relay;
    let address = relay.address(&*door.registry).await.map_err(|_| UNAVAILABLE)?;
    let request =
        request(door, ask, &address, audit_id, body).map_err(|error| error.to_string())?;
    let sent = relay.send(&address, request).await;
    let mut response = sent.map_err(|error| format!("error trying to reach service: {error}"))?;
    let code = response.status();
    let switches = code == StatusCode::SWITCHING_PROTOCOLS;
    if let Some(client) = ask.upgrade.clone().filter(|_| switches) {
        let tunnel = tunnel(client, hyper::upgrade::on(&mut response));
        tokio::spawn(door.shutdown.clone().run_until_cancelled_owned(tunnel));
        let mut answer = answer::bare(code);
        *answer.headers_mut() = response.into_parts().0.headers;
        return Ok(answer);
    }
    if switches || (ask.upgrade.is_some() && code.as_u16() < 400) {
        return Err(format!("invalid upgrade response: status code {}", code.as_u16()));
    }
    // A client would follow it with its credential.
    let redirects = code.is_redirection() && response.headers().contains_key(LOCATION);
    if redirects && !door.aggregator.forwards_redirects {
        let why = "the backend attempted to redirect this request, which is not permitted";
        let media = "text/plain; charset=utf-8";
        return Ok(answer::typed(StatusCode::BAD_GATEWAY, media, Bytes::from(why)));
    }
    Ok(streamed(door, ask, response))
}

fn request(
    door: &ApiState,
    ask: &RequestInfo,
    address: &str,
    audit_id: &str,
    body: Bytes,
) -> Result<Request<Bytes>, http::Error> {
    let (standard, configured) = (RequestHeaders::standard(), door.authenticator.request_headers());
    let mut headers = end_to_end(&ask.headers, &|name| {
        matches!(name.as_str(), "authorization" | "content-length" | "expect" | "host")
            || name.as_str().starts_with("impersonate-")
            || standard.contains(name)
            || configured.is_some_and(|configured| configured.contains(name))
    });
    name_user(&ask.attributes.user, &mut headers)?;
    let earlier = ask.headers.get_all("x-forwarded-for").iter().flat_map(HeaderValue::to_str);
    let peer = ask.peer.map(|peer| peer.to_string());
    let way = earlier.chain(peer.as_deref()).collect::<Vec<_>>().join(", ");
    let mut own = vec![
        ("audit-id", audit_id),
        ("x-forwarded-for", &way),
        ("x-forwarded-host", address),
        ("x-forwarded-proto", "https"),
        ("x-forwarded-uri", ask.uri.path()),
    ];
    if ask.upgrade.is_some() {
        own.extend([("connection", "Upgrade"), ("upgrade", ask.header(UPGRADE))]);
    }
    for (name, value) in own {
        headers.try_insert(name, HeaderValue::from_str(value)?)?;
    }
    let mut request = Request::builder().method(&ask.method).uri(&ask.uri).body(body)?;
    *request.headers_mut() = headers;
    Ok(request)
}

/// The headers that are neither about the connection nor `is_dropped`.
fn end_to_end(headers: &HeaderMap, is_dropped: &dyn Fn(&HeaderName) -> bool) -> HeaderMap {
    let kept = headers.iter().filter(|(name, _)| !is_dropped(name));
    let mut kept: HeaderMap = kept.map(|(name, value)| (name.clone(), value.clone())).collect();
    let listed = headers.get_all(CONNECTION).iter().flat_map(HeaderValue::to_str);
    for name in listed.flat_map(|names| names.split(',')).chain(OF_CONNECTION) {
        kept.remove(name.trim());
    }
    kept
}

/// A watch or a log ends with this server; any other answer must end in time.
fn streamed(door: &ApiState, ask: &RequestInfo, response: Response<Incoming>) -> Answer {
    let (head, body) = response.into_parts();
    let chunks = body.into_data_stream().map(|chunk| chunk.map_err(io::Error::other));
    let body = if ask.is_connection() || ask.attributes.action().verb == "watch" {
        Body::fallible(chunks.take_until(door.shutdown.clone().cancelled_owned()))
    } else {
        let deadline = Instant::now() + REQUEST_TIMEOUT;
        Body::fallible(stream::unfold(chunks, move |mut chunks| async move {
            let next = timeout_at(deadline, chunks.next()).await;
            Some((next.unwrap_or_else(|late| Some(Err(late.into())))?, chunks))
        }))
    };
    let mut answer = Response::new(body);
    *answer.status_mut() = head.status;
    *answer.headers_mut() = end_to_end(&head.headers, &|_| false);
    answer
}

/// Copies bytes both ways until one side ends.
async fn tunnel(client: OnUpgrade, server: OnUpgrade) {
    let Ok((client, server)) = tokio::try_join!(client, server) else { return };
    let (mut client, mut server) = (TokioIo::new(client), TokioIo::new(server));
    if let Err(error) = tokio::io::copy_bidirectional(&mut client, &mut server).await {
        tracing::debug!(%error, "an upgraded connection ended badly");
    }
}
