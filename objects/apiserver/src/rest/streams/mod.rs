//! Streaming connections to pods, services and nodes: `log`, `exec`, `attach`, `portforward` and
//! `proxy`.
//!
//! `options` parses the query, `kubelet` and `proxies` forward the request, `links` rewrites
//! proxied responses, and `simulated` responds for nodes that have no kubelet. SPDY and WebSocket
//! traffic is passed through as bytes: the kubelet translates protocols that its runtime does not
//! support.
//!
//! Invariant: a connection has no timeout and does not count toward the limits on other requests.
//! It ends when either side closes it or this server stops.

mod kubelet;
mod links;
mod options;
mod proxies;
mod simulated;

use std::io;
use std::sync::Arc;

use api_base::access::action::Action;
use api_base::access::path::{Path, ResourcePath};
use api_base::calls::CallBody;
use api_base::status::Status;
use futures::future::BoxFuture;
use futures::{StreamExt as _, stream};
use http::Method;
use registry::{RequestContext, Target};
use schema::Value;

use crate::rest::request_info::RequestInfo;
use crate::rest::response::{self, HttpResponse};
use crate::rest::{ApiState, resource_request, verbs, warnings};

const STOPPING: &str = "the API server is stopping";

/// Returns the future that handles a streaming request, or `None` for any other request.
pub(crate) fn route<'a>(
    state: &'a Arc<ApiState>,
    info: &'a RequestInfo,
    body: &'a mut CallBody,
) -> Option<BoxFuture<'a, HttpResponse>> {
    let request = StreamRequest::of(state, info).filter(|_| info.past.is_none())?;
    Some(Box::pin(async move { request.respond(body).await }))
}

/// A request for a streaming connection.
struct StreamRequest<'a> {
    state: &'a Arc<ApiState>,
    info: &'a RequestInfo,
    path: &'a ResourcePath,
    /// The name of the target object. For a proxy it may include a scheme and port:
    /// `https:web:443`.
    name: &'a str,
    /// The subresource name, without the path that follows `proxy`.
    subresource: &'a str,
}

impl<'a> StreamRequest<'a> {
    /// Recognizes a streaming request. Returns `None` for any other request, and for a method that
    /// the subresource does not accept.
    fn of(state: &'a Arc<ApiState>, info: &'a RequestInfo) -> Option<Self> {
        let Path::Resource(path) = &info.attributes.path else { return None };
        let (name, subresource) = (path.name.as_deref()?, verbs::connection_subresource(path)?);
        let takes_method = info.attributes.verb.is_some()
            || (subresource == "proxy" && matches!(info.method, Method::HEAD | Method::OPTIONS));
        let is_served = info.attributes.facts.is_some() && !path.watch && takes_method;
        is_served.then_some(Self { state, info, path, name, subresource })
    }

    /// Opens the connection and returns the response, whose body carries the stream.
    async fn respond(&self, body: &mut CallBody) -> HttpResponse {
        let counted = self.state.metrics.track_connection();
        let (context, shutdown) =
            (resource_request::context(self.state, self.info), self.state.shutdown.clone());
        let opened = shutdown.run_until_cancelled(self.open(&context, body)).await;
        let opened = opened.unwrap_or_else(|| Err(Status::unavailable(STOPPING)));
        let mut response =
            opened.unwrap_or_else(|it| response::from_status(&it, self.info.error_form()));
        warnings::warn(&mut response, &context.warnings.all());
        let response = response::map_stream(response, |chunks| {
            let chunks = chunks.take_until(shutdown.clone().cancelled_owned());
            // End with an error on shutdown, so that a truncated log does not look complete.
            let end = std::iter::once_with(move || shutdown.is_cancelled()).filter(|cut| *cut);
            chunks.chain(stream::iter(end.map(|_| Err(io::Error::other(STOPPING))))).boxed()
        });
        response.map(|body| body.keep_alive(counted))
    }

    async fn open(
        &self,
        context: &RequestContext,
        body: &mut CallBody,
    ) -> Result<HttpResponse, Status> {
        verbs::check_names(self.path)?;
        let registry = &self.state.registry;
        let target = Target {
            resource: registry
                .resource("", "v1", &self.path.resource)
                .ok_or_else(Status::no_such_path)?,
            namespace: self.path.namespace.clone(),
            name: self.name.to_owned(),
            subresource: Some(self.subresource.to_owned()),
        };
        target.check_namespace()?;
        if self.subresource == "log" {
            return kubelet::log(self).await;
        }
        let mut options = options::connection_options(self, registry.body_type(&target)?.kind)?;
        registry.admit_connection(context, &target, &mut options).await?;
        if self.subresource == "proxy" {
            return proxies::forward_request(self, &options, body).await;
        }
        // A WebSocket starts with GET, but permission to read must not imply permission to run a
        // command.
        let create = Action { verb: "create", ..self.info.attributes.action() };
        self.state.authorizers.require(&create, self.info.attributes.details()).await?;
        kubelet::session(self, &options).await
    }

    /// Returns the latest state of a node, or of an object in the request's namespace.
    /// *Errors*: 404.
    async fn object(&self, plural: &str, name: &str) -> Result<Value, Status> {
        let registry = &self.state.registry;
        let resource = registry.resource("", "v1", plural).ok_or_else(Status::no_such_path)?;
        let namespace = if resource.namespaced() { self.path.namespace.as_str() } else { "" };
        let found = registry.get_latest(&resource, namespace, name).await?;
        found.map(|it| it.value).ok_or_else(|| Status::not_found("", plural, name))
    }
}
