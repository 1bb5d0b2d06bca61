//! The `scale` subresource, which exposes an object's desired and observed replica counts and
//! its pod selector.
//!
//! Must not know: which kinds have this subresource. Each resource's rule states the form of its
//! selector.

use api_base::selector::LabelSelector;
use api_base::status::{FieldErrors, FieldPath, Status};
use api_storage::storage::Revision;
use schema::Value;
use serde_json::json;

use super::fields::{self, Author};
use super::options::{GetOptions, PatchOptions, UpdateOptions};
use super::patch::ParsedPatch;
use super::request::{Input, RequestContext, Target, VerbResponse};
use super::rules::Scale;
use super::state::Current;
use super::write::{UpdatePart, WriteSpec};
use super::{Registry, errors, object, prepare, strict};

const KIND: &str = "Scale";
const API_VERSION: &str = "autoscaling/v1";
/// Stands for the replicas of a custom object that has none, so that a patch which does not set
/// them cannot scale the object to zero.
const UNSET_REPLICAS: i32 = i32::MIN;

impl Registry {
    pub(crate) async fn get_scale(
        &self,
        target: &Target,
        options: &GetOptions,
    ) -> Result<VerbResponse, Status> {
        let resource = &*target.resource;
        let version = Some(options.resource_version.as_str()).filter(|text| !text.is_empty());
        let found = self.cache(resource).get(Some(&target.namespace), &target.name, version).await;
        let found = found.map_err(|error| errors::from_cache_error(resource, "get", error))?;
        let Some(found) = found else {
            return Err(Status::not_found(resource.group(), resource.plural(), &target.name));
        };
        let value: Value = serde_json::from_slice(&found.json()).map_err(Status::internal)?;
        if let Some(paths) = resource.custom.as_ref().and_then(|rules| rules.scale.as_ref()) {
            paths.read(&value, true)?;
        }
        Ok(VerbResponse::object(scale_json(target, &value, found.revision())))
    }

    pub(crate) async fn put_scale(
        &self,
        context: &RequestContext,
        target: &Target,
        input: Input,
        options: &UpdateOptions,
    ) -> Result<VerbResponse, Status> {
        let body = self.body_type(target)?;
        let findings = strict::report_findings(input.findings, options.field_validation, &body)?;
        context.warnings.add(&findings);
        let mut scale = input.value;
        prepare::check_namespace(&target.resource, &target.namespace, &mut scale)?;
        prepare::check_name(&target.name, &scale)?;
        let author =
            Author::from_request(context, target, &options.field_manager, self.seams().now_text());
        let scale_resource = fields::scale::scale_resource(target)?;
        self.change_scale(context, target, options.dry_run, |_, live| {
            let mut scale = scale.clone();
            self.track(&scale_resource, &author, Some(&live), &mut scale);
            Ok(scale)
        })
        .await
    }

    /// Updates an object through its `Scale`. `make` computes the new `Scale` from the current one.
    pub(super) async fn change_scale<F>(
        &self,
        context: &RequestContext,
        target: &Target,
        dry_run: bool,
        mut make: F,
    ) -> Result<VerbResponse, Status>
    where
        F: FnMut(&Current, Value) -> Result<Value, Status> + Send,
    {
        let scale_resource = fields::scale::scale_resource(target)?;
        let spec = WriteSpec::for_subresource(target, UpdatePart::Whole, dry_run);
        let written = self
            .guaranteed_update(context, &spec, |current| {
                let current = current.expect("a scale does not create");
                let mut live = scale_of(target, &current.value, current.revision);
                let owners = fields::scale::scale_owners(
                    self,
                    &target.resource,
                    &scale_resource,
                    &current.value,
                );
                object::set(&mut live, "managedFields", owners);
                let paths = target.resource.custom.as_ref().and_then(|it| it.scale.as_ref());
                paths.map(|paths| paths.read(&current.value, false)).transpose()?;
                let unset = paths.filter(|paths| paths.read(&current.value, true).is_err());
                if unset.is_some() {
                    live["spec"]["replicas"] = UNSET_REPLICAS.into();
                }
                let scale = make(current, live)?;
                if let Some(paths) = unset.filter(|_| scale["spec"]["replicas"] == UNSET_REPLICAS) {
                    let path = &paths.spec_replicas;
                    let message = format!("the spec replicas field {path:?} cannot be empty");
                    return Err(Status::bad_request(message));
                }
                let mut object = with_replicas(target, &scale, current)?;
                let owners = &scale["metadata"]["managedFields"];
                let owners = fields::scale::merge_scale_owners(
                    self,
                    &target.resource,
                    &current.value,
                    owners,
                );
                object::set(&mut object, "managedFields", owners);
                Ok(object)
            })
            .await?;
        Ok(VerbResponse::object(scale_json(target, &written.object, written.revision)))
    }

    pub(crate) async fn patch_scale(
        &self,
        context: &RequestContext,
        target: &Target,
        request: &ParsedPatch<'_>,
        options: &PatchOptions,
    ) -> Result<VerbResponse, Status> {
        let author = Author::from_request(
            context,
            target,
            &options.write.field_manager,
            self.seams().now_text(),
        );
        let scale_resource = fields::scale::scale_resource(target)?;
        self.change_scale(context, target, options.write.dry_run, |current, live| {
            let mut scale = self.patch_value(context, request, || Ok(live.clone()))?;
            self.track(&scale_resource, &author, Some(&live), &mut scale);
            prepare::check_namespace(&target.resource, &target.namespace, &mut scale)?;
            prepare::check_name(&target.name, &scale)?;
            check_patched_uid(target, &scale, current)?;
            Ok(scale)
        })
        .await
    }
}

fn scale_json(target: &Target, object: &Value, revision: Revision) -> bytes::Bytes {
    let scale = scale_of(target, object, revision);
    object::to_response_json(&scale, KIND, API_VERSION, revision)
}

/// Builds the `Scale` of an object.
pub(super) fn scale_of(target: &Target, object: &Value, revision: Revision) -> Value {
    let metadata = &object["metadata"];
    let custom = target.resource.custom.as_ref().and_then(|rules| rules.scale.as_ref());
    if let Some(Ok((spec, status))) = custom.map(|paths| paths.read(object, false)) {
        return build_scale(metadata, revision, spec, status);
    }
    let mut status = json!({"replicas": object["status"]["replicas"].as_i64().unwrap_or(0)});
    let selector = selector_text(target.resource.rule.scale, &object["spec"]["selector"]);
    if !selector.is_empty() {
        status["selector"] = Value::from(selector);
    }
    let mut spec = json!({});
    if let Some(replicas) = object["spec"]["replicas"].as_i64().filter(|count| *count != 0) {
        spec["replicas"] = Value::from(replicas);
    }
    build_scale(metadata, revision, spec, status)
}

fn build_scale(metadata: &Value, revision: Revision, spec: Value, status: Value) -> Value {
    let mut scale = json!({
        "apiVersion": API_VERSION,
        "kind": KIND,
        "metadata": {
            "name": metadata["name"],
            "uid": metadata["uid"],
            "resourceVersion": revision.to_string(),
            "creationTimestamp": metadata["creationTimestamp"],
        },
        "spec": spec,
        "status": status,
    });
    object::set(&mut scale, "namespace", metadata["namespace"].clone());
    scale
}

/// Rejects a patch that changes the UID. Compat: for a patch, the conflict error names the
/// `scale` subresource, whereas for an update it names the parent resource.
fn check_patched_uid(target: &Target, scale: &Value, current: &Current) -> Result<(), Status> {
    let (wanted, actual) = (object::text(scale, "uid"), object::text(&current.value, "uid"));
    if wanted.is_empty() || wanted == actual {
        return Ok(());
    }
    let resource = &target.resource;
    let kind = format!("{}/scale", resource.plural());
    let message =
        format!("Precondition failed: UID in precondition: {wanted}, UID in object meta: {actual}");
    Err(Status::conflict(resource.group(), &kind, &target.name, &message))
}

/// Returns the current object with the replica count from a `Scale`.
fn with_replicas(target: &Target, scale: &Value, current: &Current) -> Result<Value, Status> {
    let replicas = scale["spec"]["replicas"].as_i64().unwrap_or(0);
    // The validation of a custom object reports a negative count under its own path.
    if replicas < 0 && target.resource.custom.is_none() {
        let mut errors = FieldErrors::new();
        let path = FieldPath::new("spec").child("replicas");
        errors.invalid(&path, replicas, "must be greater than or equal to 0");
        return Err(Status::invalid("autoscaling", KIND, &target.name, errors));
    }
    super::update::check_uid(target, object::text(scale, "uid"), Some(current))?;
    let mut object = current.value.clone();
    set_replicas(target, &mut object, replicas)?;
    let mut version = object::text(scale, "resourceVersion").to_owned();
    if version.is_empty() && target.resource.custom.is_some() {
        // Compat: scaling a custom object needs no resourceVersion.
        version = current.revision.to_string();
    }
    object::set(&mut object, "resourceVersion", Value::from(version));
    Ok(object)
}

/// Sets the desired replica count of an object.
pub(super) fn set_replicas(
    target: &Target,
    object: &mut Value,
    replicas: i64,
) -> Result<(), Status> {
    match target.resource.custom.as_ref().and_then(|rules| rules.scale.as_ref()) {
        Some(paths) => paths.write(object, replicas)?,
        None => object["spec"]["replicas"] = Value::from(replicas),
    }
    Ok(())
}

/// Formats the selector of an object as a string. Returns an empty string if there is no selector.
fn selector_text(form: Option<Scale>, selector: &Value) -> String {
    let parsed = match form {
        Some(Scale::LabelMap) => {
            let labels = selector.as_object().into_iter().flatten();
            let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
            Ok(LabelSelector::from_pairs(labels.map(|(key, value)| (key, text(value)))))
        }
        _ => LabelSelector::from_object(selector),
    };
    parsed.map(|selector| selector.to_string()).unwrap_or_default()
}
