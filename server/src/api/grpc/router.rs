//! Routes a gRPC call to its service.
//!
//! The router finds the method and its counters by one lookup of the path, checks the metadata,
//! records the caller, and calls the generated service. It has its own path table because a general
//! router boxes each body twice more. Must not know: what any RPC does.

use std::sync::Arc;
use std::time::Duration;

use http::{HeaderMap, HeaderName, HeaderValue, Request};
use proto::metadata;
use proto::status::EtcdError;
use tokio::time::Instant;
use tonic::Status;
use tonic::body::Body;

use super::call::CallInProgress;
use super::grpc_go;
use super::response::DispatchFuture;
use super::service_table::Services;
use super::throttle::Throttle;
use crate::api::connection_info::ConnectionInfo;
use crate::api::services::status::status;
use crate::api::services::stream_end::requires_leader;
use crate::member::Member;
use crate::member::auth::Caller;
use crate::methods::CallType;
use crate::metrics::calls::Calls;

/// Timeouts at or below this count as already expired. Compat: grpc-go's timer has fired by then,
/// too.
const EXPIRED_TIMEOUT_MAX: Duration = Duration::from_micros(1);

// A lookup by text would validate the name again in every call.
const CLIENT_API_VERSION: HeaderName = HeaderName::from_static(metadata::CLIENT_API_VERSION);
const SUCCESSOR: HeaderName = HeaderName::from_static(metadata::SUCCESSOR);

/// The user name claimed by an in-process caller, which is trusted like a verified certificate.
#[derive(Clone)]
pub(crate) struct InProcessUser(pub(crate) Arc<str>);

/// The single entry point to a member's gRPC services, used by both the client port and the JSON
/// gateway.
#[derive(Clone)]
pub(crate) struct GrpcRouter(Arc<Grpc>);

struct Grpc {
    member: Arc<Member>,
    calls: Arc<Calls>,
    services: Services,
}

impl GrpcRouter {
    pub(crate) fn new(member: Arc<Member>) -> Self {
        let services = Services::new(&member);
        let calls = Arc::clone(member.calls());
        GrpcRouter(Arc::new(Grpc { member, calls, services }))
    }

    /// Returns whether the request carries a client certificate that would identify a user in a
    /// gRPC call.
    pub(crate) fn has_user_certificate<B>(&self, request: &Request<B>) -> bool {
        self.0.member.reader().auth_enabled()
            && self.0.common_name(request).is_some_and(|name| !name.is_empty())
    }

    /// Starts a call that must end within `timeout`.
    pub(crate) fn route(
        &self,
        request: Request<Body>,
        timeout: Option<Duration>,
    ) -> DispatchFuture {
        self.0.grpc(request, timeout)
    }
}

impl Grpc {
    fn grpc(&self, mut request: Request<Body>, timeout: Option<Duration>) -> DispatchFuture {
        if timeout.is_some_and(|timeout| timeout <= EXPIRED_TIMEOUT_MAX) {
            return DispatchFuture::rejected(grpc_go::deadline_exceeded(), None);
        }
        let deadline = timeout.and_then(|timeout| Instant::now().checked_add(timeout));
        let Some(counts) = self.calls.find(request.uri().path()) else {
            let rejection = grpc_go::unknown_method(request.uri().path());
            return DispatchFuture::rejected(rejection, None);
        };
        let span = self.member.spans().and_then(|spans| {
            let info = request.extensions().get::<ConnectionInfo>();
            spans.start(&request, info.and_then(|info| info.local))
        });
        let mut call = CallInProgress::start(&self.member, counts, &mut request, span);
        // Compat: etcd checks for a learner first, even for health checks.
        if self.member.is_learner() && !counts.method.is_served_by_learners() {
            return DispatchFuture::rejected(status(EtcdError::NotSupportedForLearner), Some(call));
        }
        let version = request.headers().get(CLIENT_API_VERSION);
        self.count_client(version, counts.method.call_type);
        let checked = self.check_metadata(version, request.headers());
        if let Err(rejection) = checked.and_then(|()| agree_on_encoding(request.headers_mut())) {
            return DispatchFuture::rejected(rejection, Some(call));
        }
        // Always record the caller of a stream, because authentication may be enabled while it is
        // open. A unary call skips this work while authentication is off, unless it is a replay.
        if self.member.reader().auth_enabled()
            || counts.method.call_type != CallType::Unary
            || request.headers().contains_key(SUCCESSOR)
        {
            let name = self.common_name(&request);
            let caller = Caller::from_headers(request.headers(), name.as_ref());
            request.extensions_mut().insert(caller);
        }
        call.throttle = Throttle::new(&self.member, counts.method, request.extensions());
        let response_future = self.services.call(counts.method, request);
        DispatchFuture::Grpc { response_future, call: Some(call), deadline }
    }

    /// Returns the common name of the client certificate if `--client-cert-auth` makes it a user
    /// name. Compat: an empty common name matches no user.
    fn common_name<B>(&self, request: &Request<B>) -> Option<Arc<str>> {
        if let Some(InProcessUser(name)) = request.extensions().get() {
            return Some(Arc::clone(name));
        }
        if !self.member.config().tls.clients.client_cert_auth {
            return None;
        }
        let presented = request.extensions().get::<ConnectionInfo>()?.certificate.as_ref()?;
        Some(Arc::clone(&presented.common_name))
    }

    fn count_client(&self, version: Option<&HeaderValue>, call_type: CallType) {
        let version = version.and_then(|version| version.to_str().ok());
        self.member.metrics().clients.record_request(version, call_type == CallType::Unary);
    }

    /// Validates the request metadata. Compat: like etcd's interceptors, rejects a client API
    /// version that is not valid UTF-8, and rejects a call with `hasleader` while there is no
    /// leader.
    fn check_metadata(
        &self,
        version: Option<&HeaderValue>,
        headers: &HeaderMap,
    ) -> Result<(), Status> {
        if let Some(version) = version
            && std::str::from_utf8(version.as_bytes()).is_err()
        {
            return Err(status(EtcdError::InvalidClientApiVersion));
        }
        if requires_leader(headers) && self.member.leadership().leader.is_none() {
            return Err(status(EtcdError::NoLeader));
        }
        Ok(())
    }
}

/// Selects the response encoding. Compat: grpc-go compresses a response only if the request was
/// compressed; tonic would compress for every client that accepts it.
fn agree_on_encoding(headers: &mut HeaderMap) -> Result<(), Status> {
    const ACCEPTED: HeaderName = HeaderName::from_static("grpc-accept-encoding");
    match headers.get(grpc_go::GRPC_ENCODING).map(HeaderValue::as_bytes) {
        None | Some(b"identity") => drop(headers.remove(ACCEPTED)),
        Some(b"gzip") => drop(headers.insert(ACCEPTED, HeaderValue::from_static("gzip"))),
        Some(other) => {
            let other = String::from_utf8_lossy(other);
            let text = format!("grpc: Decompressor is not installed for grpc-encoding {other:?}");
            return Err(Status::unimplemented(text));
        }
    }
    Ok(())
}
