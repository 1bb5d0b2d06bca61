//! Maps a resource request to a verb of the registry, and decodes the verb's input.
//!
//! Invariant: an unknown path returns 404 for any method, and an unsupported method returns 405,
//! both before the body is read. Must not know: what a verb does.

use std::sync::Arc;

use bytes::Bytes;
use http::StatusCode;
use http::header::USER_AGENT;
use schema::types::ResourceFacts;
use serde_json::json;

use super::body::{self, Media};
use super::filters::ApiState;
use super::negotiate::{Encoding, NegotiationError, Offer, ResponseForm, ResponseShape};
use super::protobuf::CachedEncoder;
use super::request_info::{self, RequestInfo};
use super::response::{self, HttpResponse};
use super::shapes::Shaper;
use super::warnings::{warn, warn_of_version};
use super::{lists, reviews, token_review, watches};
use crate::access::Verb;
use crate::access::path::{ResourcePath, path_segment_error};
use crate::cache::ListPage;
use crate::registry::options;
use crate::registry::{
    self, CreateOptions, DeleteOptions, FieldValidation, GetOptions, ListOptions, PatchKind,
    PatchOptions, RequestContext, ServedResource, Target, UpdateOptions,
};
use crate::status::{Reason, Status};

/// Handles a request for a resource.
pub(crate) async fn handle<B>(
    state: &Arc<ApiState>,
    info: &RequestInfo,
    path: &ResourcePath,
    body: B,
) -> Result<HttpResponse, Status>
where
    B: http_body::Body<Data = Bytes> + Send,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let Some(facts) = info.attributes.facts.as_deref() else {
        return no_such_resource(state, path);
    };
    let verb = info.attributes.verb.ok_or_else(Status::method_not_allowed)?;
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
    if let Some(resource) = resource {
        warn_of_version(&mut response, &resource);
    }
    Ok(response)
}

/// Builds the 404 for an unknown resource. Compat: an unknown path in a custom group gets the plain
/// 404 page, as from apiextensions-apiserver.
fn no_such_resource(state: &ApiState, path: &ResourcePath) -> Result<HttpResponse, Status> {
    let catalogue = state.registry.catalogue();
    let resource = catalogue.resource(&path.group, &path.version, &path.resource);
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

async fn dispatch<B>(
    state: &Arc<ApiState>,
    info: &RequestInfo,
    route: &ResourceRoute<'_>,
    verb: Verb,
    body: B,
) -> Result<HttpResponse, VerbRejection>
where
    B: http_body::Body<Data = Bytes> + Send,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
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
        return Ok(Box::pin(review(state, info, route, body, form)).await?);
    }
    if facts.plural == "componentstatuses" && facts.group.is_empty() {
        return Ok(component_statuses(state, path, form)?);
    }
    let request = build_request(state, info, route)?;
    if verb == Verb::Patch {
        let kind = patch_kind(info).ok_or_else(|| VerbRejection::ByRouter(unknown_patch()))?;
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
        NegotiationError::UnknownType => {
            VerbRejection::ByRouter(request_info::not_acceptable(error, offer))
        }
        // Compat: a watch is first negotiated like a list, and fails with the list's error, before
        // streaming formats are considered.
        NegotiationError::UnknownShape => {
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

/// A resource request with its context and target, ready to be passed to its verb.
pub(crate) struct ResourceRequest<'a> {
    pub(crate) state: &'a Arc<ApiState>,
    pub(crate) info: &'a RequestInfo,
    pub(crate) context: RequestContext,
    pub(crate) target: Target,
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

pub(crate) fn context(state: &ApiState, info: &RequestInfo) -> RequestContext {
    RequestContext {
        user: Arc::clone(&info.attributes.user),
        user_agent: info.header(USER_AGENT).to_owned(),
        verb: info.attributes.action().verb.to_owned(),
        authorizers: Some(Arc::clone(&state.authorizers)),
        annotations: info.annotations.clone(),
        options: Arc::new(options::write_options_json(info.query.pairs())),
        ..RequestContext::default()
    }
}

impl ResourceRequest<'_> {
    /// Returns the requested resource.
    pub(crate) fn resource(&self) -> &ServedResource {
        &self.target.resource
    }

    async fn handle<B>(
        &self,
        verb: Verb,
        body: B,
        form: ResponseForm,
    ) -> Result<HttpResponse, Status>
    where
        B: http_body::Body<Data = Bytes> + Send,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let pairs = self.info.query.pairs();
        let registry = &self.state.registry;
        let (context, target) = (&self.context, &self.target);
        // The futures of writes are large, so they are boxed and callers do not copy them.
        match verb {
            // Watch and patch requests have their own handlers.
            Verb::Watch | Verb::Patch => Err(Status::method_not_allowed()),
            Verb::List => self.list(form).await,
            Verb::Get => {
                let options = GetOptions::from_query(pairs)?;
                let bytes = if self.sends_cached_json(form) { 0 } else { self.stored_bytes() };
                if bytes > 0 {
                    // Order: a request that waits for a future revision must not hold the
                    // large-request budget.
                    registry.wait_for_version(target, &options).await?;
                }
                let get = async {
                    self.respond_with_object(registry.get(context, target, &options).await?, form)
                };
                self.run(bytes, get).await
            }
            Verb::Create => {
                let options = CreateOptions::for_create(pairs)?;
                let bytes = body::read(body).await?;
                let create = Box::pin(async {
                    let input = self.input(&bytes)?;
                    let warnings = field_warnings(&input, options.field_validation);
                    let outcome = registry.create(context, target, input, &options).await;
                    self.write_response(outcome, &warnings, form)
                });
                self.run_write(&bytes, create).await
            }
            Verb::Update => {
                let options = UpdateOptions::for_update(pairs)?;
                let bytes = body::read(body).await?;
                let update = Box::pin(async {
                    let input = self.input(&bytes)?;
                    let warnings = field_warnings(&input, options.field_validation);
                    let outcome = registry.update(context, target, input, &options).await;
                    self.write_response(outcome, &warnings, form)
                });
                self.run_write(&bytes, update).await
            }
            Verb::Delete => {
                let bytes = body::read(body).await?;
                let delete = Box::pin(async {
                    let (options, context) = self.delete_options(&bytes)?;
                    let warnings = self.delete_warnings(&options);
                    let outcome = registry.delete(&context, target, &options).await;
                    self.write_response(outcome, &warnings, form)
                });
                self.run_write(&bytes, delete).await
            }
            Verb::DeleteCollection => {
                let list = ListOptions::from_query(pairs)?;
                Box::pin(self.delete_collection(&list, &body::read(body).await?, form)).await
            }
        }
    }

    async fn list(&self, form: ResponseForm) -> Result<HttpResponse, Status> {
        let mut options = ListOptions::from_query(self.info.query.pairs())?;
        options.is_metadata_only = form.is_metadata_only();
        let selectors = options.label_selector.len() + options.field_selector.len();
        let listing = self.state.registry.list(&self.context, &self.target, &options);
        let listed = self.run(selectors, listing).await?;
        self.respond_with_list(&listed, form).await
    }

    async fn delete_collection(
        &self,
        list: &ListOptions,
        body: &[u8],
        form: ResponseForm,
    ) -> Result<HttpResponse, Status> {
        let registry = &self.state.registry;
        // Objects are decoded one at a time, so the largest one decides the cost.
        let largest = match self.resource().facts.has_verb("watch") {
            true => registry.cache(self.resource()).largest_bytes(self.target.scope()),
            false => 0,
        };
        let sent = body::expanded_bytes(self.info.content_type(), body);
        let selectors = list.label_selector.len() + list.field_selector.len();
        let delete = async {
            let (options, context) = self.delete_options(body)?;
            let deleted = registry.delete_collection(&context, &self.target, &options, list).await;
            Ok::<_, Status>((deleted, self.delete_warnings(&options)))
        };
        match self.run(sent + selectors + largest, delete).await? {
            (Ok(deleted), warnings) => {
                let mut response = self.respond_with_list(&deleted, form).await?;
                warn(&mut response, &warnings);
                Ok(response)
            }
            (Err(status), warnings) => self.write_response(Err(status), &warnings, form),
        }
    }

    async fn respond_with_list(
        &self,
        listed: &ListPage,
        form: ResponseForm,
    ) -> Result<HttpResponse, Status> {
        let mut response = match CachedEncoder::new(self, form, true) {
            Some(encoder) => lists::respond_in_protobuf(self, &encoder, listed, form).await,
            None => {
                let bytes = lists::decoded_bytes(self, listed, form);
                self.run(bytes, async { lists::respond(self, listed, form) }).await
            }
        }?;
        warn(&mut response, &self.context.warnings.all());
        Ok(response)
    }

    /// Runs work on about `bytes` of JSON. Large work is isolated so that it does not block other
    /// requests.
    fn run<F: Future>(&self, bytes: usize, work: F) -> impl Future<Output = F::Output> {
        self.state.large.run(&self.context.user.name, bytes, work)
    }

    /// Runs a write, whose cost depends on its body and on the object that it changes.
    fn run_write<F: Future>(&self, body: &[u8], work: F) -> impl Future<Output = F::Output> {
        let sent = body::expanded_bytes(self.info.content_type(), body);
        self.run(sent.saturating_add(self.stored_bytes()), work)
    }

    /// Returns the size of the named object in the cache, or 0 if it is not cached.
    fn stored_bytes(&self) -> usize {
        let Target { resource, namespace, name, .. } = &self.target;
        if name.is_empty() || !resource.facts.has_verb("watch") {
            return 0;
        }
        let namespace = resource.namespaced().then_some(namespace.as_str());
        let object = self.state.registry.cache(resource).peek(namespace, name);
        object.map_or(0, |object| object.body().len())
    }

    /// Returns whether the response consists of cached bytes that need no decoding.
    pub(super) fn sends_cached_json(&self, form: ResponseForm) -> bool {
        let is_plain = form.encoding == Encoding::Json && !form.pretty;
        let is_whole = form.shape == ResponseShape::Object && self.target.subresource.is_none();
        is_plain && is_whole && self.resource().is_stored_version()
    }

    async fn patch<B>(
        &self,
        kind: PatchKind,
        body: B,
        form: ResponseForm,
    ) -> Result<HttpResponse, Status>
    where
        B: http_body::Body<Data = Bytes> + Send,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let bytes = body::read(body).await?;
        let apply = matches!(kind, PatchKind::ApplyYaml | PatchKind::ApplyCbor);
        let options = PatchOptions::from_query(self.info.query.pairs(), apply)?;
        let registry = &self.state.registry;
        let patch = Box::pin(async {
            let patched = registry.patch(&self.context, &self.target, kind, &bytes, &options).await;
            self.write_response(patched, &[], form)
        });
        self.run_write(&bytes, patch).await
    }

    /// Decodes the object in the body.
    fn input(&self, bytes: &[u8]) -> Result<registry::Input, Status> {
        let media = Media::of(self.info.content_type())?;
        let wanted = self.resource().body_type(self.target.subresource.as_deref());
        let wanted = wanted.ok_or_else(Status::no_such_path)?;
        let served = self.resource();
        body::object(&served.schema, &wanted, served.rules_of(&wanted), media, bytes)
    }

    /// Parses the options of a deletion, and returns them with a request context that includes
    /// them.
    fn delete_options(&self, bytes: &[u8]) -> Result<(DeleteOptions, RequestContext), Status> {
        let media = self.info.content_type();
        let (options, sent_options) =
            match body::delete_options(&self.resource().schema, media, bytes)? {
                Some(value) => (DeleteOptions::from_body(&value)?, value),
                None => {
                    let query = self.info.query.pairs();
                    (DeleteOptions::from_query(query)?, options::delete_options_json(query))
                }
            };
        Ok((options, RequestContext { options: Arc::new(sent_options), ..self.context.clone() }))
    }

    /// Returns the warnings about a deletion's options.
    fn delete_warnings(&self, options: &DeleteOptions) -> Vec<String> {
        let warnings = self.state.registry.delete_warning(&self.target, options);
        warnings.into_iter().map(str::to_owned).collect()
    }

    /// Turns the result of a write into a response. Warnings are attached to errors as well.
    fn write_response(
        &self,
        outcome: Result<registry::VerbResponse, Status>,
        extra_warnings: &[String],
        form: ResponseForm,
    ) -> Result<HttpResponse, Status> {
        let mut response = match outcome {
            Ok(mut result) => {
                // Order: keep warnings in order, including those of attempts that lost a conflict.
                result.warnings.splice(0..0, self.context.warnings.all());
                self.respond_with_object(result, form)?
            }
            Err(status) => {
                let added = self.context.warnings.all();
                if extra_warnings.is_empty() && added.is_empty() {
                    return Err(status);
                }
                let mut response = response::from_status(&status, form);
                warn(&mut response, extra_warnings);
                warn(&mut response, &added);
                return Ok(response);
            }
        };
        warn(&mut response, extra_warnings);
        Ok(response)
    }

    /// Builds the response for a single object or `Status`.
    fn respond_with_object(
        &self,
        result: registry::VerbResponse,
        form: ResponseForm,
    ) -> Result<HttpResponse, Status> {
        let code = StatusCode::from_u16(result.code).unwrap_or(StatusCode::OK);
        let mut response = match result.body {
            registry::Body::Status(bytes) => response::json(code, form, bytes),
            registry::Body::Object(bytes) => Shaper::new(self)?.respond(code, bytes, form)?,
        };
        warn(&mut response, &result.warnings);
        Ok(response)
    }
}

/// Returns the unknown and duplicate fields of a body as warnings, if the validation mode is
/// `Warn`.
fn field_warnings(input: &registry::Input, mode: FieldValidation) -> Vec<String> {
    match mode {
        FieldValidation::Warn => input.findings.clone(),
        FieldValidation::Ignore | FieldValidation::Strict => Vec::new(),
    }
}

async fn review<B>(
    state: &Arc<ApiState>,
    info: &RequestInfo,
    route: &ResourceRoute<'_>,
    body: B,
    form: ResponseForm,
) -> Result<HttpResponse, Status>
where
    B: http_body::Body<Data = Bytes> + Send,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let facts = route.facts;
    let resource = state.registry.resource(&facts.group, &facts.version, &facts.plural);
    let resource = resource.ok_or_else(Status::no_such_path)?;
    let wanted = resource.body_type(None).ok_or_else(Status::no_such_path)?;
    let options = CreateOptions::for_create(info.query.pairs())?;
    let bytes = body::read(body).await?;
    let media = Media::of(info.content_type())?;
    let request = build_request(state, info, route)?;
    let review = async {
        let mut input = body::object(&resource.schema, &wanted, None, media, &bytes)?;
        state.registry.track_new(&request.context, &request.target, &options, &mut input.value);
        let (user, namespace) = (&info.attributes.user, &route.path.namespace);
        let value = match facts.plural.as_str() {
            "tokenreviews" => token_review::evaluate(state, input.value).await?,
            plural => reviews::evaluate(&state.authorizers, user, plural, namespace, input.value)?,
        };
        Ok(response::document(StatusCode::CREATED, form, &value))
    };
    request.run_write(&bytes, review).await
}

/// Serves ComponentStatus. Compat: it is deprecated since 1.19; the store is the only component
/// reported.
fn component_statuses(
    state: &ApiState,
    path: &ResourcePath,
    form: ResponseForm,
) -> Result<HttpResponse, Status> {
    const STORE: &str = "etcd-0";
    let (status, message) = match state.health.fault("etcd") {
        None => ("True", "ok".to_owned()),
        Some(fault) => ("False", fault),
    };
    let conditions = json!([{"type": "Healthy", "status": status, "message": message}]);
    let mut component = json!({"metadata": {"name": STORE}, "conditions": conditions});
    let document = match path.name.as_deref() {
        None => json!({
            "kind": "ComponentStatusList", "apiVersion": "v1", "metadata": {},
            "items": [component],
        }),
        Some(STORE) => {
            component["kind"] = "ComponentStatus".into();
            component["apiVersion"] = "v1".into();
            component
        }
        Some(name) => return Err(Status::not_found("", "componentstatuses", name)),
    };
    let mut response = response::document(StatusCode::OK, form, &document);
    warn(&mut response, &["v1 ComponentStatus is deprecated in v1.19+".to_owned()]);
    Ok(response)
}
