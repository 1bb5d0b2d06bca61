//! Makes calls, over connections that it keeps for the next ones.
//!
//! Invariant: destinations that differ in the server's name or in whom to believe share no
//! connection.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONTENT_TYPE, HOST};
use http::{HeaderValue, Request};
use http_body_util::{BodyExt as _, Limited};
use hyper_util::client::legacy::Client;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use parking_lot::Mutex;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;

use super::line::LineMaker;
use super::{CallBody, CallError, Destination, FindEndpoint, host_and_port, trust};

/// Servers to which connections are kept. Compat: kube-apiserver's number.
const SERVERS_MAX: usize = 200;
/// Connections to one endpoint that wait for the next call, and for how long.
pub(super) const IDLE_MAX: usize = 25;
const IDLE_TIMEOUT: Duration = Duration::from_secs(90);
/// How long connecting may take, with the handshake.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// What is read ahead of an answer, and what waits to be sent of a request.
const BUFFER_BYTES_MAX: usize = 128 * 1024;

pub(super) type HttpsClient = Client<LineMaker, CallBody>;

/// How long a call may take, and how many bytes its answer may have.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CallLimits {
    pub(crate) timeout: Duration,
    pub(crate) answer_bytes_max: usize,
}

/// What was answered.
#[derive(Debug, Clone)]
pub(crate) struct CallAnswer {
    pub(crate) code: u16,
    /// The media type as it was sent; empty if none was.
    pub(crate) media: String,
    pub(crate) body: Bytes,
}

/// See the module's page.
#[derive(Default)]
pub(crate) struct Caller {
    clients: Mutex<HashMap<(Bytes, String), HttpsClient>>,
}

impl std::fmt::Debug for Caller {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Caller").field("servers", &self.clients.lock().len()).finish()
    }
}

impl Caller {
    /// Posts JSON, and reads the answer.
    ///
    /// *Errors*: no server was reached, or there is no whole answer within the limits. A refusal by
    /// the called server is an answer.
    pub(crate) async fn post(
        &self,
        to: &Destination,
        services: &dyn FindEndpoint,
        query: &str,
        json: Bytes,
        limits: CallLimits,
    ) -> Result<CallAnswer, CallError> {
        let call = async {
            let (host, port) = to.endpoint(services).await?;
            let address = host_and_port(&host, port);
            let target = format!("https://{address}{}?{query}", to.path());
            let request = Request::post(target)
                .header(HOST, to.authority())
                .header(CONTENT_TYPE, "application/json")
                .header("Accept", "application/json, */*")
                .body(CallBody::Whole(json))
                .map_err(|error| CallError::Setup(error.to_string()))?;
            let answered = self.client(to)?.request(request).await;
            let answer = answered.map_err(|error| CallError::of_connection(&error, &address))?;
            let media = answer.headers().get(CONTENT_TYPE).map(HeaderValue::to_str);
            let media = media.and_then(Result::ok).unwrap_or_default().to_owned();
            let code = answer.status().as_u16();
            let read = Limited::new(answer.into_body(), limits.answer_bytes_max).collect().await;
            let body = read.map_err(|error| {
                if error.is::<http_body_util::LengthLimitError>() {
                    CallError::TooLarge(limits.answer_bytes_max)
                } else {
                    CallError::Broken(error.to_string())
                }
            })?;
            Ok(CallAnswer { code, media, body: body.to_bytes() })
        };
        tokio::time::timeout(limits.timeout, call).await.map_err(|_| CallError::Timeout)?
    }

    /// The client of a server, with its connections.
    fn client(&self, to: &Destination) -> Result<HttpsClient, CallError> {
        let key = (to.ca_bundle().clone(), to.server_name());
        if let Some(client) = self.clients.lock().get(&key) {
            return Ok(client.clone());
        }
        let client = https_client(trust::client_config(&key.0)?, &key.1)?;
        let mut clients = self.clients.lock();
        if clients.len() >= SERVERS_MAX {
            // Calls under way keep theirs; the others connect anew.
            clients.clear();
        }
        Ok(clients.entry(key).or_insert(client).clone())
    }
}

/// A pool of connections to a server whose certificate has this name.
pub(super) fn https_client(tls: Arc<ClientConfig>, name: &str) -> Result<HttpsClient, CallError> {
    let server = ServerName::try_from(name.to_owned())
        .map_err(|error| CallError::Setup(format!("{name}: {error}")))?;
    Ok(pool(LineMaker { tls, server: Some(server), timeout: CONNECT_TIMEOUT }, IDLE_MAX))
}

/// A pool that keeps so many idle connections to each address.
pub(super) fn pool(lines: LineMaker, idle_max: usize) -> HttpsClient {
    Client::builder(TokioExecutor::new())
        .pool_timer(TokioTimer::new())
        .pool_idle_timeout(IDLE_TIMEOUT)
        .pool_max_idle_per_host(idle_max)
        .http1_max_buf_size(BUFFER_BYTES_MAX)
        .build(lines)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering;

    use async_trait::async_trait;

    use super::super::ServicePort;
    use super::super::testing::{HttpsServer, Reply};
    use super::*;

    /// One endpoint for all services.
    struct FixedEndpoint(u16);

    #[async_trait]
    impl FindEndpoint for FixedEndpoint {
        async fn endpoint(&self, _: &ServicePort) -> Result<(String, u16), CallError> {
            Ok(("127.0.0.1".to_owned(), self.0))
        }
    }

    const LIMITS: CallLimits =
        CallLimits { timeout: Duration::from_secs(5), answer_bytes_max: 1000 };

    async fn post(caller: &Caller, to: &Destination, port: u16) -> Result<CallAnswer, CallError> {
        caller.post(to, &FixedEndpoint(port), "timeout=5s", Bytes::from_static(b"{}"), LIMITS).await
    }

    #[tokio::test]
    async fn a_service_is_reached_by_its_endpoint_under_its_own_name() {
        let server = HttpsServer::start("hook.a.svc", |head, _| Reply::Json(head.to_owned())).await;
        let service = ServicePort { namespace: "a".to_owned(), name: "hook".to_owned(), port: 443 };
        let to = Destination::service(service, "/x", server.ca.clone());
        let caller = Caller::default();
        for _ in 0..3 {
            let answer = post(&caller, &to, server.port).await.expect("answered");
            let text = String::from_utf8_lossy(&answer.body).into_owned();
            assert_eq!((answer.code, text.as_str()), (200, "hook.a.svc:443 /x?timeout=5s"));
        }
        // The connection is kept.
        assert_eq!(server.connections.load(Ordering::SeqCst), 1);
    }

    #[tokio::test]
    async fn who_proves_to_be_somebody_else_is_not_asked() {
        let server = HttpsServer::start("localhost", |_, _| Reply::Json("{}".to_owned())).await;
        let other = HttpsServer::start("localhost", |_, _| Reply::Json("{}".to_owned())).await;
        let caller = Caller::default();
        let to = Destination::url(&server.url("/"), other.ca.clone()).expect("a URL");
        let refused = post(&caller, &to, 0).await.expect_err("signed by somebody else");
        let words = "tls: failed to verify certificate: x509: certificate signed by unknown \
                     authority";
        assert_eq!(refused, CallError::Connection(words.to_owned()));
        assert_eq!(server.asked.load(Ordering::SeqCst), 0);
    }

    #[tokio::test]
    async fn an_answer_is_bounded_and_a_redirect_is_one() {
        let server = HttpsServer::start("localhost", |head, _| match head {
            head if head.contains("/endless") => Reply::Endless,
            head if head.contains("/hangs") => Reply::Hang,
            _ => Reply::Redirect,
        })
        .await;
        let caller = Caller::default();
        let to = |path: &str| Destination::url(&server.url(path), server.ca.clone()).expect("URL");
        assert_eq!(post(&caller, &to("/moved"), 0).await.expect("answered").code, 307);
        assert_eq!(server.asked.load(Ordering::SeqCst), 1);
        let refused = post(&caller, &to("/endless"), 0).await.expect_err("too long");
        assert_eq!(refused, CallError::TooLarge(1000));
        let short = CallLimits { timeout: Duration::from_millis(50), ..LIMITS };
        let hangs = caller.post(&to("/hangs"), &FixedEndpoint(0), "", Bytes::new(), short).await;
        assert_eq!(hangs.expect_err("nobody answers"), CallError::Timeout);
    }

    #[tokio::test]
    async fn a_port_that_nobody_listens_on_is_named() {
        let gone = HttpsServer::start("localhost", |_, _| Reply::Hang).await;
        let (url, port, ca) = (gone.url("/"), gone.port, gone.ca.clone());
        gone.stop().await;
        let to = Destination::url(&url, ca).expect("a URL");
        let refused = post(&Caller::default(), &to, 0).await.expect_err("nobody is there");
        let words = format!("dial tcp 127.0.0.1:{port}: connect: connection refused");
        assert_eq!(refused, CallError::Connection(words));
    }
}
