//! Runs one verb of the registry for a request: decodes the verb's input, and builds the response.
//!
//! Must not know: what a verb does.

use std::sync::Arc;

use api_base::access::Verb;
use api_base::status::Status;
use api_storage::cache::ListPage;
use http::StatusCode;
use http::header::USER_AGENT;
use registry::{
    self, CreateOptions, DeleteOptions, FieldValidation, GetOptions, ListOptions, PatchKind,
    PatchOptions, RequestContext, ServedResource, Target, UpdateOptions, options,
};

use super::body::{self, Media, RequestBody};
use super::lists;
use super::negotiate::{Encoding, ResponseForm, ResponseShape};
use super::protobuf::CachedEncoder;
use super::request_info::RequestInfo;
use super::response::{self, HttpResponse};
use super::shapes::Shaper;
use super::state::ApiState;
use super::warnings::warn;

/// A resource request with its context and target, ready to be passed to its verb.
pub(crate) struct ResourceRequest<'a> {
    pub(crate) state: &'a Arc<ApiState>,
    pub(crate) info: &'a RequestInfo,
    pub(crate) context: RequestContext,
    pub(crate) target: Target,
}

/// Returns the information about a request that the registry needs.
pub(crate) fn context(state: &ApiState, info: &RequestInfo) -> RequestContext {
    RequestContext {
        user: Arc::clone(&info.attributes.user),
        user_agent: info.header(USER_AGENT).to_owned(),
        verb: info.attributes.action().verb.to_owned(),
        authorizers: Some(Arc::clone(&state.authorizers)),
        deadline: info.deadline,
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

    /// Runs any verb other than watch and patch.
    pub(super) async fn handle(
        &self,
        verb: Verb,
        body: RequestBody<'_>,
        form: ResponseForm,
    ) -> Result<HttpResponse, Status> {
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
        let options = ListOptions::from_query(self.info.query.pairs())?;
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
    pub(super) fn run_write<F: Future>(
        &self,
        body: &[u8],
        work: F,
    ) -> impl Future<Output = F::Output> {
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
        object.map_or(0, |object| object.json_bytes())
    }

    /// Returns whether the response consists of cached bytes that need no decoding.
    pub(super) fn sends_cached_json(&self, form: ResponseForm) -> bool {
        let is_plain = form.encoding == Encoding::Json && !form.pretty;
        let is_whole = form.shape == ResponseShape::Object && self.target.subresource.is_none();
        is_plain && is_whole && self.resource().is_stored_version()
    }

    pub(super) async fn patch(
        &self,
        kind: PatchKind,
        body: RequestBody<'_>,
        form: ResponseForm,
    ) -> Result<HttpResponse, Status> {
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
                let mut response = response::from_status(&status, self.info.error_form());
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
