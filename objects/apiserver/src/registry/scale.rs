//! The `scale` subresource, which exposes an object's desired and observed replica counts and its
//! pod selector.
//!
//! Must not know: which kinds have this subresource. Each resource's rule states the form of its
//! selector.

use schema::Value;
use serde_json::json;

use super::fields::{self, Author};
use super::object;
use super::options::{GetOptions, PatchOptions, UpdateOptions};
use super::patch::ParsedPatch;
use super::prepare;
use super::refusals;
use super::request::{Body, Input, RequestContext, Target, VerbAnswer};
use super::rules::Scale;
use super::serving::Registry;
use super::state::Current;
use super::strict;
use super::update::{UpdateOutcome, UpdatePart, UpdateSpec, UpdatedObject};
use crate::selector::LabelSelector;
use crate::status::{FieldErrors, FieldPath, Status};
use crate::storage::Revision;

const KIND: &str = "Scale";
const API_VERSION: &str = "autoscaling/v1";

impl Registry {
    pub(crate) async fn get_scale(
        &self,
        target: &Target,
        options: &GetOptions,
    ) -> Result<VerbAnswer, Status> {
        let row = &*target.resource;
        let version = Some(options.resource_version.as_str()).filter(|text| !text.is_empty());
        let found = self.cache(row).get(Some(&target.namespace), &target.name, version).await;
        let found = found.map_err(|error| refusals::of_cache(row, "get", error))?;
        let Some(found) = found else {
            return Err(Status::not_found(row.group(), row.plural(), &target.name));
        };
        let value: Value = serde_json::from_slice(&found.json()).map_err(Status::internal)?;
        if let Some(paths) = row.custom.as_ref().and_then(|rules| rules.scale.as_ref()) {
            paths.read(&value, true)?;
        }
        Ok(VerbAnswer::object(answer(target, &value, found.revision())))
    }

    pub(crate) async fn put_scale(
        &self,
        context: &RequestContext,
        target: &Target,
        input: Input,
        options: &UpdateOptions,
    ) -> Result<VerbAnswer, Status> {
        let body = self.body_type(target)?;
        let said = strict::judge(input.findings, options.field_validation, &body)?;
        let mut scale = input.value;
        prepare::check_namespace(&target.resource, &target.namespace, &mut scale)?;
        prepare::check_name(&target.name, &scale)?;
        let author = Author::of(context, target, &options.field_manager, self.seams().now_text());
        let row = fields::scale::row(target)?;
        let mut answer = self
            .change_scale(context, target, options.dry_run, |_, live| {
                let mut scale = scale.clone();
                self.track(&row, &author, Some(&live), &mut scale);
                Ok((scale, Vec::new()))
            })
            .await?;
        answer.warnings.splice(0..0, said);
        Ok(answer)
    }

    /// Updates an object through its `Scale`. `make` computes the new `Scale` from the current one.
    pub(super) async fn change_scale<F>(
        &self,
        context: &RequestContext,
        target: &Target,
        dry_run: bool,
        mut make: F,
    ) -> Result<VerbAnswer, Status>
    where
        F: FnMut(&Current, Value) -> Result<UpdatedObject, Status> + Send,
    {
        let row = fields::scale::row(target)?;
        let changed = self
            .change(context, &change(target, dry_run), |current| {
                let current = current.expect("a scale does not create");
                let mut live = scale_of(target, &current.value, current.revision);
                let owners = fields::scale::of_object(self, &target.resource, &row, &current.value);
                object::set(&mut live, "managedFields", owners);
                let (scale, said) = make(current, live)?;
                let (mut object, _) = scaled(target, &scale, current)?;
                let owners = &scale["metadata"]["managedFields"];
                let owners =
                    fields::scale::to_object(self, &target.resource, &current.value, owners);
                object::set(&mut object, "managedFields", owners);
                Ok((object, said))
            })
            .await?;
        Ok(changed_answer(target, &changed))
    }

    pub(crate) async fn patch_scale(
        &self,
        context: &RequestContext,
        target: &Target,
        patching: &ParsedPatch<'_>,
        options: &PatchOptions,
    ) -> Result<VerbAnswer, Status> {
        let author =
            Author::of(context, target, &options.write.field_manager, self.seams().now_text());
        let row = fields::scale::row(target)?;
        self.change_scale(context, target, options.write.dry_run, |current, live| {
            let (mut scale, said) = self.patch_value(patching, || Ok(live.clone()))?;
            self.track(&row, &author, Some(&live), &mut scale);
            prepare::check_namespace(&target.resource, &target.namespace, &mut scale)?;
            prepare::check_name(&target.name, &scale)?;
            check_patched_uid(target, &scale, current)?;
            Ok((scale, said))
        })
        .await
    }
}

fn change(target: &Target, dry_run: bool) -> UpdateSpec<'_> {
    UpdateSpec { target, part: UpdatePart::Whole, dry_run, may_create: false, empty_parts: None }
}

fn changed_answer(target: &Target, changed: &UpdateOutcome) -> VerbAnswer {
    let warnings = changed.warnings.clone();
    let body = Body::Object(answer(target, &changed.object, changed.revision));
    VerbAnswer { code: 200, body, warnings }
}

fn answer(target: &Target, object: &Value, revision: Revision) -> bytes::Bytes {
    let scale = scale_of(target, object, revision);
    object::answer(&scale, KIND, API_VERSION, revision)
}

/// Builds the `Scale` of an object.
pub(super) fn scale_of(target: &Target, object: &Value, revision: Revision) -> Value {
    let metadata = &object["metadata"];
    let custom = target.resource.custom.as_ref().and_then(|rules| rules.scale.as_ref());
    if let Some(Ok((spec, status))) = custom.map(|paths| paths.read(object, false)) {
        return scale(metadata, revision, spec, status);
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
    scale(metadata, revision, spec, status)
}

fn scale(metadata: &Value, revision: Revision, spec: Value, status: Value) -> Value {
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

/// Rejects a patch that changes the UID. Compat: for a patch, the conflict error names the `scale`
/// subresource, whereas for an update it names the parent resource.
fn check_patched_uid(target: &Target, scale: &Value, current: &Current) -> Result<(), Status> {
    let (wanted, there) = (object::text(scale, "uid"), object::text(&current.value, "uid"));
    if wanted.is_empty() || wanted == there {
        return Ok(());
    }
    let row = &target.resource;
    let kind = format!("{}/scale", row.plural());
    let why =
        format!("Precondition failed: UID in precondition: {wanted}, UID in object meta: {there}");
    Err(Status::conflict(row.group(), &kind, &target.name, &why))
}

/// Returns the current object with the replica count from `scale`.
fn scaled(target: &Target, scale: &Value, current: &Current) -> Result<UpdatedObject, Status> {
    let replicas = scale["spec"]["replicas"].as_i64().unwrap_or(0);
    if replicas < 0 {
        let mut errors = FieldErrors::new();
        let path = FieldPath::new("spec").child("replicas");
        errors.invalid(&path, replicas, "must be greater than or equal to 0");
        return Err(Status::invalid("autoscaling", KIND, &target.name, errors));
    }
    super::update::check_uid(target, object::text(scale, "uid"), Some(current))?;
    let mut object = current.value.clone();
    set_replicas(target, &mut object, replicas);
    let mut version = object::text(scale, "resourceVersion").to_owned();
    if version.is_empty() && target.resource.custom.is_some() {
        // Compat: scaling a custom object needs no resourceVersion.
        version = current.revision.to_string();
    }
    object::set(&mut object, "resourceVersion", Value::from(version));
    Ok((object, Vec::new()))
}

/// Sets the desired replica count of an object.
pub(super) fn set_replicas(target: &Target, object: &mut Value, replicas: i64) {
    match target.resource.custom.as_ref().and_then(|rules| rules.scale.as_ref()) {
        Some(paths) => paths.write(object, replicas),
        None => object["spec"]["replicas"] = Value::from(replicas),
    }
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
