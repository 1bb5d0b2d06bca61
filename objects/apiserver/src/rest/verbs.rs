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

use super::answer::{self, Answer};
use super::body::{self, Media};
use super::door::ApiState;
use super::negotiate::{Encoding, NegotiationError, Offer, ResponseForm, ResponseShape};
use super::protobuf::CachedEncoder;
use super::request_info::{self, RequestInfo};
use super::shapes::Shaper;
use super::warnings::{warn, warn_of_version};
use super::{lists, reviews, token_review, watches};
use crate::access::Verb;
use crate::access::path::{ResourcePath, why_no_segment};
use crate::cache::ListPage;
use crate::registry::options;
use crate::registry::{
    self, CreateOptions, DeleteOptions, FieldValidation, GetOptions, ListOptions, PatchKind,
    PatchOptions, RequestContext, ServedResource, Target, UpdateOptions,
};
use crate::status::{Reason, Status};

/// Handles a request for a resource.
pub(crate) async fn answer<B>(
    door: &Arc<ApiState>,
    ask: &RequestInfo,
    path: &ResourcePath,
    body: B,
) -> Result<Answer, Status>
where
    B: http_body::Body<Data = Bytes> + Send,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let Some(facts) = ask.attributes.facts.as_deref() else {
        return no_such_resource(door, path);
    };
    let verb = ask.attributes.verb.ok_or_else(Status::method_not_allowed)?;
    check_names(path)?;
    // Reject a write with a malformed query. kube-apiserver continues without the bad parameter,
    // which may be `dryRun` or a deletion's selector.
    if ask.writes() {
        ask.query.check_complete()?;
    }
    let named = ResourceRoute { facts, path };
    let mut answer = match dispatched(door, ask, &named, verb, body).await {
        Ok(answer) => answer,
        Err(VerbRefusal::ByRouter(status)) => return Err(status),
        Err(VerbRefusal::ByResource(status)) => answer::refusal(&status, ask.refusal_form()),
    };
    // Compat: every response for a deprecated version carries the warning.
    let row = door.registry.resource(&facts.group, &facts.version, &facts.plural);
    if let Some(row) = row {
        warn_of_version(&mut answer, &row);
    }
    Ok(answer)
}

/// Builds the 404 for an unknown resource. Compat: an unknown path in a custom group gets the plain
/// 404 page, as from apiextensions-apiserver.
fn no_such_resource(door: &ApiState, path: &ResourcePath) -> Result<Answer, Status> {
    let catalogue = door.registry.catalogue();
    let row = catalogue.resource(&path.group, &path.version, &path.resource);
    if let (Some(row), Some(_)) = (row.filter(|row| row.custom.is_some()), &path.subresource) {
        let name = path.name.as_deref().unwrap_or_default();
        return Err(Status::not_found(row.group(), row.plural(), name));
    }
    if catalogue.is_built_in(&path.group) {
        return Err(Status::no_such_path());
    }
    Ok(answer::no_such_page())
}

/// A served resource, and the request path that refers to it.
struct ResourceRoute<'a> {
    facts: &'a ResourceFacts,
    path: &'a ResourcePath,
}

/// The rejection of a request, by the layer that rejected it.
enum VerbRefusal {
    /// A rejection before the request reaches the resource. Compat: an unknown media type is
    /// rejected here, so the response has no deprecation warning.
    ByRouter(Status),
    ByResource(Status),
}

impl From<Status> for VerbRefusal {
    fn from(status: Status) -> Self {
        VerbRefusal::ByResource(status)
    }
}

async fn dispatched<B>(
    door: &Arc<ApiState>,
    ask: &RequestInfo,
    named: &ResourceRoute<'_>,
    verb: Verb,
    body: B,
) -> Result<Answer, VerbRefusal>
where
    B: http_body::Body<Data = Bytes> + Send,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let path = named.path;
    let offer = if verb == Verb::Watch { Offer::Watch } else { Offer::Objects };
    let form = form_for(door, ask, path, offer)?;
    if verb == Verb::Watch {
        return Ok(watches::answer(door, ask, &asked(door, ask, named)?, form).await?);
    }
    let facts = named.facts;
    if verb == Verb::Create && reviews::is_review(&facts.group, &facts.plural) {
        // A review has no Table representation, so use the client's next accepted format.
        let form = match form.shape {
            ResponseShape::Table(_) => form_for(door, ask, path, Offer::Documents)?,
            _ => form,
        };
        return Ok(Box::pin(review(door, ask, named, body, form)).await?);
    }
    if facts.plural == "componentstatuses" && facts.group.is_empty() {
        return Ok(component_statuses(door, path, form)?);
    }
    let asked = asked(door, ask, named)?;
    if verb == Verb::Patch {
        let kind = patch_kind(ask).ok_or_else(|| VerbRefusal::ByRouter(unknown_patch()))?;
        return Ok(asked.patch(kind, body, form).await?);
    }
    Ok(asked.answer(verb, body, form).await?)
}

/// Negotiates the response format. Custom resources have no protobuf encoding.
fn form_for(
    door: &ApiState,
    ask: &RequestInfo,
    path: &ResourcePath,
    offer: Offer,
) -> Result<ResponseForm, VerbRefusal> {
    let is_custom = || {
        let row = door.registry.resource(&path.group, &path.version, &path.resource);
        row.is_some_and(|row| row.custom.is_some())
    };
    let choose = |offer| match ask.choose(offer, true) {
        Ok(form) if form.encoding == Encoding::Protobuf && is_custom() => ask.choose(offer, false),
        form => form,
    };
    choose(offer).map_err(|refusal| match refusal {
        NegotiationError::UnknownType => {
            VerbRefusal::ByRouter(request_info::no_form(refusal, offer))
        }
        // Compat: a watch is first negotiated like a list, and fails with the list's error, before
        // streaming formats are considered.
        NegotiationError::UnknownShape => {
            let offer = choose(Offer::Objects).map_or(Offer::Objects, |_| offer);
            VerbRefusal::ByResource(request_info::no_form(refusal, offer))
        }
    })
}

/// Returns the patch type for the request's media type.
fn patch_kind(ask: &RequestInfo) -> Option<PatchKind> {
    let media = body::media_type(ask.content_type());
    let kind = media.as_deref().and_then(PatchKind::of_media_type);
    kind.filter(|kind| *kind != PatchKind::ApplyCbor)
}

fn unknown_patch() -> Status {
    let text = "415: Unsupported Media Type";
    let details = Some(Box::default());
    Status { details, ..Status::plain(415, Reason::UnsupportedMediaType, text) }
}

/// Returns the subresource's name if it opens a connection to a node or pod.
pub(crate) fn connects(path: &ResourcePath) -> Option<&str> {
    let first = path.subresource.as_deref()?.split('/').next()?;
    ["proxy", "exec", "attach", "portforward", "log"].into_iter().find(|name| *name == first)
}

/// Validates the name and namespace in a path. *Errors*: 400 if either is not a valid path segment.
pub(crate) fn check_names(path: &ResourcePath) -> Result<(), Status> {
    if let Some((name, why)) = path.name.as_deref().and_then(|n| Some((n, why_no_segment(n)?))) {
        return Err(Status::bad_request(format!("Name parameter invalid: {name:?}: {why}")));
    }
    if let Some(why) = why_no_segment(&path.namespace) {
        let namespace = &path.namespace;
        let text = format!("Namespace parameter invalid: {namespace:?}: {why}");
        return Err(Status::bad_request(text));
    }
    Ok(())
}

/// A resource request with its context and target, ready to be passed to its verb.
pub(crate) struct ResourceRequest<'a> {
    pub(crate) door: &'a Arc<ApiState>,
    pub(crate) ask: &'a RequestInfo,
    pub(crate) context: RequestContext,
    pub(crate) target: Target,
}

fn asked<'a>(
    door: &'a Arc<ApiState>,
    ask: &'a RequestInfo,
    named: &ResourceRoute<'_>,
) -> Result<ResourceRequest<'a>, Status> {
    let (facts, path) = (named.facts, named.path);
    let resource = door.registry.resource(&facts.group, &facts.version, &facts.plural);
    let resource = resource.ok_or_else(Status::no_such_path)?;
    let target = Target {
        resource,
        namespace: path.namespace.clone(),
        name: path.name.clone().unwrap_or_default(),
        subresource: path.subresource.clone(),
    };
    Ok(ResourceRequest { door, ask, context: context(door, ask), target })
}

pub(crate) fn context(door: &ApiState, ask: &RequestInfo) -> RequestContext {
    RequestContext {
        user: Arc::clone(&ask.attributes.user),
        user_agent: ask.header(USER_AGENT).to_owned(),
        verb: ask.attributes.action().verb.to_owned(),
        authorizers: Some(Arc::clone(&door.authorizers)),
        annotations: ask.annotations.clone(),
        options: Arc::new(options::shown_write(ask.query.pairs())),
        ..RequestContext::default()
    }
}

impl ResourceRequest<'_> {
    /// Returns the requested resource.
    pub(crate) fn resource(&self) -> &ServedResource {
        &self.target.resource
    }

    async fn answer<B>(&self, verb: Verb, body: B, form: ResponseForm) -> Result<Answer, Status>
    where
        B: http_body::Body<Data = Bytes> + Send,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let pairs = self.ask.query.pairs();
        let registry = &self.door.registry;
        let (context, target) = (&self.context, &self.target);
        // The futures of writes are large, so they are boxed to keep every caller from copying
        // them.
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
                let get = async { self.one(registry.get(context, target, &options).await?, form) };
                self.run(bytes, get).await
            }
            Verb::Create => {
                let options = CreateOptions::for_create(pairs)?;
                let bytes = body::read(body).await?;
                let create = Box::pin(async {
                    let input = self.input(&bytes)?;
                    let said = field_warnings(&input, options.field_validation);
                    let outcome = registry.create(context, target, input, &options).await;
                    self.written(outcome, &said, form)
                });
                self.run_write(&bytes, create).await
            }
            Verb::Update => {
                let options = UpdateOptions::for_update(pairs)?;
                let bytes = body::read(body).await?;
                let update = Box::pin(async {
                    let input = self.input(&bytes)?;
                    let said = field_warnings(&input, options.field_validation);
                    let outcome = registry.update(context, target, input, &options).await;
                    self.written(outcome, &said, form)
                });
                self.run_write(&bytes, update).await
            }
            Verb::Delete => {
                let bytes = body::read(body).await?;
                let delete = Box::pin(async {
                    let (options, context) = self.delete_options(&bytes)?;
                    let said = self.said_of_delete(&options);
                    self.written(registry.delete(&context, target, &options).await, &said, form)
                });
                self.run_write(&bytes, delete).await
            }
            Verb::DeleteCollection => {
                let list = ListOptions::from_query(pairs)?;
                Box::pin(self.delete_collection(&list, &body::read(body).await?, form)).await
            }
        }
    }

    async fn list(&self, form: ResponseForm) -> Result<Answer, Status> {
        let mut options = ListOptions::from_query(self.ask.query.pairs())?;
        options.is_metadata_only = form.is_metadata_only();
        let selectors = options.label_selector.len() + options.field_selector.len();
        let listing = self.door.registry.list(&self.context, &self.target, &options);
        let listed = self.run(selectors, listing).await?;
        self.respond_with_list(&listed, form).await
    }

    async fn delete_collection(
        &self,
        list: &ListOptions,
        body: &[u8],
        form: ResponseForm,
    ) -> Result<Answer, Status> {
        let registry = &self.door.registry;
        // Objects are decoded one at a time, so the largest one decides the cost.
        let largest = match self.resource().facts.has_verb("watch") {
            true => registry.cache(self.resource()).largest_bytes(self.target.scope()),
            false => 0,
        };
        let sent = body::expanded_bytes(self.ask.content_type(), body);
        let selectors = list.label_selector.len() + list.field_selector.len();
        let delete = async {
            let (options, context) = self.delete_options(body)?;
            let deleted = registry.delete_collection(&context, &self.target, &options, list).await;
            Ok::<_, Status>((deleted, self.said_of_delete(&options)))
        };
        match self.run(sent + selectors + largest, delete).await? {
            (Ok(deleted), warnings) => {
                let mut answer = self.respond_with_list(&deleted, form).await?;
                warn(&mut answer, &warnings);
                Ok(answer)
            }
            (Err(status), warnings) => self.written(Err(status), &warnings, form),
        }
    }

    async fn respond_with_list(
        &self,
        listed: &ListPage,
        form: ResponseForm,
    ) -> Result<Answer, Status> {
        let mut answer = match CachedEncoder::new(self, form, true) {
            Some(encoder) => lists::in_protobuf(self, &encoder, listed, form).await,
            None => {
                let bytes = lists::decoded_bytes(self, listed, form);
                self.run(bytes, async { lists::answer(self, listed, form) }).await
            }
        }?;
        warn(&mut answer, &self.context.warnings.all());
        Ok(answer)
    }

    /// Runs work on about `bytes` of JSON. Large work is isolated so that it does not block other
    /// requests.
    fn run<F: Future>(&self, bytes: usize, work: F) -> impl Future<Output = F::Output> {
        self.door.large.run(&self.context.user.name, bytes, work)
    }

    /// Runs a write, whose cost depends on its body and on the object that it changes.
    fn run_write<F: Future>(&self, body: &[u8], work: F) -> impl Future<Output = F::Output> {
        let sent = body::expanded_bytes(self.ask.content_type(), body);
        self.run(sent.saturating_add(self.stored_bytes()), work)
    }

    /// Returns the size of the named object in the cache, or 0 if it is not cached.
    fn stored_bytes(&self) -> usize {
        let Target { resource, namespace, name, .. } = &self.target;
        if name.is_empty() || !resource.facts.has_verb("watch") {
            return 0;
        }
        let namespace = resource.namespaced().then_some(namespace.as_str());
        let object = self.door.registry.cache(resource).peek(namespace, name);
        object.map_or(0, |object| object.body().len())
    }

    /// Returns whether the response consists of cached bytes that need no decoding.
    pub(super) fn sends_cached_json(&self, form: ResponseForm) -> bool {
        let is_plain = form.encoding == Encoding::Json && !form.pretty;
        let is_whole = form.shape == ResponseShape::Object && self.target.subresource.is_none();
        is_plain && is_whole && self.resource().is_stored_version()
    }

    async fn patch<B>(&self, kind: PatchKind, body: B, form: ResponseForm) -> Result<Answer, Status>
    where
        B: http_body::Body<Data = Bytes> + Send,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let bytes = body::read(body).await?;
        let apply = matches!(kind, PatchKind::ApplyYaml | PatchKind::ApplyCbor);
        let options = PatchOptions::from_query(self.ask.query.pairs(), apply)?;
        let registry = &self.door.registry;
        let patch = Box::pin(async {
            let patched = registry.patch(&self.context, &self.target, kind, &bytes, &options).await;
            self.written(patched, &[], form)
        });
        self.run_write(&bytes, patch).await
    }

    /// Decodes the object in the body.
    fn input(&self, bytes: &[u8]) -> Result<registry::Input, Status> {
        let media = Media::of(self.ask.content_type())?;
        let wanted = self.resource().body_type(self.target.subresource.as_deref());
        let wanted = wanted.ok_or_else(Status::no_such_path)?;
        let row = self.resource();
        body::object(&row.schema, &wanted, row.rules_of(&wanted), media, bytes)
    }

    /// Parses the options of a deletion, and returns them with a request context that includes
    /// them.
    fn delete_options(&self, bytes: &[u8]) -> Result<(DeleteOptions, RequestContext), Status> {
        let media = self.ask.content_type();
        let (options, shown) = match body::delete_options(&self.resource().schema, media, bytes)? {
            Some(value) => (DeleteOptions::from_body(&value)?, value),
            None => {
                let query = self.ask.query.pairs();
                (DeleteOptions::from_query(query)?, options::shown_deletion(query))
            }
        };
        Ok((options, RequestContext { options: Arc::new(shown), ..self.context.clone() }))
    }

    /// Returns the warnings about a deletion's options.
    fn said_of_delete(&self, options: &DeleteOptions) -> Vec<String> {
        let said = self.door.registry.said_of_delete(&self.target, options);
        said.into_iter().map(str::to_owned).collect()
    }

    /// Turns the result of a write into a response. Warnings are attached to errors as well.
    fn written(
        &self,
        outcome: Result<registry::VerbAnswer, Status>,
        said: &[String],
        form: ResponseForm,
    ) -> Result<Answer, Status> {
        let mut answer = match outcome {
            Ok(mut answered) => {
                // Order: keep warnings in order, including those of attempts that lost a conflict.
                answered.warnings.splice(0..0, self.context.warnings.all());
                self.one(answered, form)?
            }
            Err(status) => {
                let added = self.context.warnings.all();
                if said.is_empty() && added.is_empty() {
                    return Err(status);
                }
                let mut answer = answer::refusal(&status, form);
                warn(&mut answer, said);
                warn(&mut answer, &added);
                return Ok(answer);
            }
        };
        warn(&mut answer, said);
        Ok(answer)
    }

    /// Builds the response for a single object or `Status`.
    fn one(&self, answered: registry::VerbAnswer, form: ResponseForm) -> Result<Answer, Status> {
        let code = StatusCode::from_u16(answered.code).unwrap_or(StatusCode::OK);
        let mut answer = match answered.body {
            registry::Body::Status(bytes) => answer::json(code, form, bytes),
            registry::Body::Object(bytes) => Shaper::new(self)?.answer(code, bytes, form)?,
        };
        warn(&mut answer, &answered.warnings);
        Ok(answer)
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
    door: &Arc<ApiState>,
    ask: &RequestInfo,
    named: &ResourceRoute<'_>,
    body: B,
    form: ResponseForm,
) -> Result<Answer, Status>
where
    B: http_body::Body<Data = Bytes> + Send,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let facts = named.facts;
    let resource = door.registry.resource(&facts.group, &facts.version, &facts.plural);
    let resource = resource.ok_or_else(Status::no_such_path)?;
    let wanted = resource.body_type(None).ok_or_else(Status::no_such_path)?;
    let options = CreateOptions::for_create(ask.query.pairs())?;
    let bytes = body::read(body).await?;
    let media = Media::of(ask.content_type())?;
    let asked = asked(door, ask, named)?;
    let review = async {
        let mut input = body::object(&resource.schema, &wanted, None, media, &bytes)?;
        door.registry.track_new(&asked.context, &asked.target, &options, &mut input.value).await;
        let (user, namespace) = (&ask.attributes.user, &named.path.namespace);
        let value = match facts.plural.as_str() {
            "tokenreviews" => token_review::answer(door, input.value).await?,
            plural => reviews::answer(&door.authorizers, user, plural, namespace, input.value)?,
        };
        Ok(answer::document(StatusCode::CREATED, form, &value))
    };
    asked.run_write(&bytes, review).await
}

/// Serves ComponentStatus. Compat: it is deprecated since 1.19; the store is the only component
/// reported.
fn component_statuses(
    door: &ApiState,
    path: &ResourcePath,
    form: ResponseForm,
) -> Result<Answer, Status> {
    const STORE: &str = "etcd-0";
    let (status, message) = match door.health.fault("etcd") {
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
    let mut answer = answer::document(StatusCode::OK, form, &document);
    warn(&mut answer, &["v1 ComponentStatus is deprecated in v1.19+".to_owned()]);
    Ok(answer)
}
