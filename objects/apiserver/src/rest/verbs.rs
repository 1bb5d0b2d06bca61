//! Maps a resource request to a verb of the registry.
//!
//! Invariant: an unknown path returns 404 for any method, and an unsupported method returns 405,
//! both before the body is read. Must not know: what a verb does.

use std::sync::Arc;

use api_base::access::Verb;
use api_base::access::path::{ResourcePath, path_segment_error};
use api_base::status::{Reason, Status};
use registry::{PatchKind, Target};
use schema::types::ResourceFacts;

use super::body::{self, RequestBody};
use super::negotiate::{Encoding, NegotiationError, Offer, ResponseForm, ResponseShape};
use super::request_info::{self, RequestInfo};
use super::resource_request::{ResourceRequest, context};
use super::response::{self, HttpResponse};
use super::state::ApiState;
use super::warnings::warn_of_version;
use super::{component_statuses, known_apis, reviews, watches};

/// Handles a request for a resource.
pub(crate) async fn handle(
    state: &Arc<ApiState>,
    info: &RequestInfo,
    path: &ResourcePath,
    body: RequestBody<'_>,
) -> Result<HttpResponse, Status> {
    let Some(facts) = info.attributes.facts.as_deref() else {
        if info.past.is_none() {
            Box::pin(known_apis::confirm_no_resource(state, info, path)).await?;
        }
        return no_such_resource(state, path);
    };
    let Some(verb) = info.attributes.verb else {
        // Compat: across namespaces, a custom resource has routes only for lists and watches.
        let resource = state.registry.resource(&facts.group, &facts.version, &facts.plural);
        if resource.is_some_and(|it| it.custom.is_some() && it.namespaced() && !path.in_namespace) {
            return Ok(response::no_such_page());
        }
        return Err(Status::method_not_allowed());
    };
    check_names(path)?;
    // Reject a write with a malformed query. kube-apiserver continues without the bad parameter,
    // which may be `dryRun` or a deletion's selector.
    if info.writes() {
        info.query.check_complete()?;
    }
    let route = ResourceRoute { facts, path };
    let mut response = match dispatch(state, info, &route, verb, body).await {
        Ok(response) => response,
        Err(VerbRejection::ByRouter(status)) => return Err(status),
        Err(VerbRejection::ByResource(status)) => response::from_status(&status, info.error_form()),
    };
    // Compat: every response for a deprecated version carries the warning.
    let resource = state.registry.resource(&facts.group, &facts.version, &facts.plural);
    if let Some(warning) = resource.and_then(|it| it.deprecation_warning()) {
        warn_of_version(&mut response, warning);
        let removed_in = facts.deprecated.as_ref().and_then(|it| it.removed_in.as_deref());
        state.metrics.record_deprecated(info, removed_in);
    }
    Ok(response)
}

/// Builds the 404 for an unknown resource. Compat: an unknown path in a custom group gets the plain
/// 404 page, as from apiextensions-apiserver.
fn no_such_resource(state: &ApiState, path: &ResourcePath) -> Result<HttpResponse, Status> {
    let catalogue = state.registry.catalogue();
    let resource = catalogue.resource(&path.group, &path.version, &path.resource);
    let resource = resource.filter(|it| it.namespaced() == path.in_namespace);
    if let (Some(resource), Some(_)) =
        (resource.filter(|resource| resource.custom.is_some()), &path.subresource)
    {
        let name = path.name.as_deref().unwrap_or_default();
        return Err(Status::not_found(resource.group(), resource.plural(), name));
    }
    if catalogue.is_built_in(&path.group) {
        return Err(Status::no_such_path());
    }
    Ok(response::no_such_page())
}

/// A served resource, and the request path that refers to it.
struct ResourceRoute<'a> {
    facts: &'a ResourceFacts,
    path: &'a ResourcePath,
}

/// The rejection of a request, by the layer that rejected it.
enum VerbRejection {
    /// A rejection before the request reaches the resource. Compat: an unknown media type is
    /// rejected here, so the response has no deprecation warning.
    ByRouter(Status),
    ByResource(Status),
}

impl From<Status> for VerbRejection {
    fn from(status: Status) -> Self {
        VerbRejection::ByResource(status)
    }
}

async fn dispatch(
    state: &Arc<ApiState>,
    info: &RequestInfo,
    route: &ResourceRoute<'_>,
    verb: Verb,
    body: RequestBody<'_>,
) -> Result<HttpResponse, VerbRejection> {
    let path = route.path;
    let offer = if verb == Verb::Watch { Offer::Watch } else { Offer::Objects };
    let form = form_for(state, info, path, offer)?;
    if verb == Verb::Watch {
        return Ok(watches::handle(state, info, &build_request(state, info, route)?, form).await?);
    }
    let facts = route.facts;
    if verb == Verb::Create && reviews::is_review(&facts.group, &facts.plural) {
        // A review has no Table representation, so use the client's next accepted format.
        let form = match form.shape {
            ResponseShape::Table(_) => form_for(state, info, path, Offer::Documents)?,
            _ => form,
        };
        let request = build_request(state, info, route)?;
        return Ok(Box::pin(reviews::handle(&request, body, form)).await?);
    }
    if facts.plural == "componentstatuses" && facts.group.is_empty() {
        return Ok(component_statuses::handle(&build_request(state, info, route)?, path, form)?);
    }
    let request = build_request(state, info, route)?;
    if verb == Verb::Patch {
        // Compat: a custom resource rejects an unknown type as it rejects a strategic merge patch.
        let fallback = request.resource().custom.as_ref().map(|_| PatchKind::Strategic);
        let kind = patch_kind(info)
            .or(fallback)
            .ok_or_else(|| VerbRejection::ByRouter(unknown_patch()))?;
        return Ok(request.patch(kind, body, form).await?);
    }
    Ok(request.handle(verb, body, form).await?)
}

/// Negotiates the response format. Custom resources have no protobuf encoding.
fn form_for(
    state: &ApiState,
    info: &RequestInfo,
    path: &ResourcePath,
    offer: Offer,
) -> Result<ResponseForm, VerbRejection> {
    let is_custom = || {
        let resource = state.registry.resource(&path.group, &path.version, &path.resource);
        resource.is_some_and(|resource| resource.custom.is_some())
    };
    let choose = |offer| match info.choose(offer, true) {
        Ok(form) if form.encoding == Encoding::Protobuf && is_custom() => info.choose(offer, false),
        form => form,
    };
    choose(offer).map_err(|error| match error {
        NegotiationError::UnknownType if !is_custom() => {
            VerbRejection::ByRouter(request_info::not_acceptable(error, offer))
        }
        // Compat: a watch is first negotiated like a list, and fails with the list's error, before
        // streaming formats are considered.
        _ => {
            let error = NegotiationError::UnknownShape;
            let offer = choose(Offer::Objects).map_or(Offer::Objects, |_| offer);
            VerbRejection::ByResource(request_info::not_acceptable(error, offer))
        }
    })
}

/// Returns the patch type for the request's media type.
fn patch_kind(info: &RequestInfo) -> Option<PatchKind> {
    let media = body::media_type(info.content_type());
    let kind = media.as_deref().and_then(PatchKind::from_media_type);
    kind.filter(|kind| *kind != PatchKind::ApplyCbor)
}

fn unknown_patch() -> Status {
    let text = "415: Unsupported Media Type";
    let details = Some(Box::default());
    Status { details, ..Status::plain(415, Reason::UnsupportedMediaType, text) }
}

/// Returns the subresource's name if it opens a connection to a node or pod.
pub(crate) fn connection_subresource(path: &ResourcePath) -> Option<&str> {
    let first = path.subresource.as_deref()?.split('/').next()?;
    ["proxy", "exec", "attach", "portforward", "log"].into_iter().find(|name| *name == first)
}

/// Validates the name and namespace in a path. *Errors*: 400 if either is not a valid path segment.
pub(crate) fn check_names(path: &ResourcePath) -> Result<(), Status> {
    if let Some((name, reason)) =
        path.name.as_deref().and_then(|n| Some((n, path_segment_error(n)?)))
    {
        return Err(Status::bad_request(format!("Name parameter invalid: {name:?}: {reason}")));
    }
    if let Some(reason) = path_segment_error(&path.namespace) {
        let namespace = &path.namespace;
        let text = format!("Namespace parameter invalid: {namespace:?}: {reason}");
        return Err(Status::bad_request(text));
    }
    Ok(())
}

fn build_request<'a>(
    state: &'a Arc<ApiState>,
    info: &'a RequestInfo,
    route: &ResourceRoute<'_>,
) -> Result<ResourceRequest<'a>, Status> {
    let (facts, path) = (route.facts, route.path);
    let resource = state.registry.resource(&facts.group, &facts.version, &facts.plural);
    let resource = resource.ok_or_else(Status::no_such_path)?;
    let target = Target {
        resource,
        namespace: path.namespace.clone(),
        name: path.name.clone().unwrap_or_default(),
        subresource: path.subresource.clone(),
    };
    Ok(ResourceRequest { state, info, context: context(state, info), target })
}
