//! The `pods/binding` subresource, which assigns a pod to a node.
//!
//! Invariant: a pod can be bound only once.

use api_base::status::{FieldErrors, FieldPath, Status, success};
use registry::object::{self, set_condition};
use registry::request::{Creation, Input, Target, VerbResponse};
use registry::state::Current;
use registry::update::check_uid;
use registry::write::{UpdatePart, WriteSpec};
use registry::{Registry, prepare, strict};
use schema::Value;
use serde_json::json;

/// Returns the target pod of a Binding that was posted to the `bindings` collection.
pub(crate) fn binding_target(
    registry: &Registry,
    target: &Target,
    input: &Input,
) -> Result<Target, Status> {
    let pods = registry.resource("", "v1", "pods").ok_or_else(Status::no_such_path)?;
    Ok(Target {
        resource: pods.clone(),
        namespace: target.namespace.clone(),
        name: object::text(&input.value, "name").to_owned(),
        subresource: Some("binding".to_owned()),
    })
}

/// Binds a pod to a node.
pub(crate) async fn bind(
    registry: &Registry,
    creation: Creation<'_>,
) -> Result<VerbResponse, Status> {
    let Creation { context, target, input, options } = creation;
    let body = registry.body_type(target)?;
    let warnings = strict::report_findings(input.findings, options.field_validation, &body)?;
    let mut binding = input.value;
    prepare::check_namespace(&target.resource, &target.namespace, &mut binding)?;
    if object::text(&binding, "name") != target.name {
        return Err(Status::bad_request("name in URL does not match name in Binding object"));
    }
    check_binding(&binding)?;
    let spec = WriteSpec::for_subresource(target, UpdatePart::Prepared, options.dry_run);
    let now = registry.seams().now_text();
    registry
        .guaranteed_update(context, &spec, |current| {
            let current = current.expect("a binding does not create");
            apply_binding(target, &binding, current, &now)
        })
        .await?;
    let mut response = VerbResponse::status(201, success(Some(201), None));
    response.warnings = warnings;
    Ok(response)
}

fn check_binding(binding: &Value) -> Result<(), Status> {
    let target = &binding["target"];
    let kind = target["kind"].as_str().unwrap_or_default();
    let mut errors = FieldErrors::new();
    let path = FieldPath::new("target");
    if !matches!(kind, "" | "Node") {
        errors.not_supported(&path.child("kind"), kind, &["Node", "<empty>"]);
    }
    let name = target["name"].as_str().unwrap_or_default();
    if name.is_empty() {
        errors.required(&path.child("name"), "");
    } else if errors.is_empty() {
        for message in values::formats::dns_subdomain(name) {
            errors.invalid(&path.child("name"), name, message);
        }
    }
    match errors.aggregate() {
        None => Ok(()),
        // Compat: kube-apiserver returns only the error text, not an `Invalid` status.
        Some(text) => Err(Status::unknown(text)),
    }
}

fn apply_binding(
    target: &Target,
    binding: &Value,
    current: &Current,
    now: &str,
) -> Result<Value, Status> {
    check_uid(target, object::text(binding, "uid"), Some(current))?;
    let old = &current.value;
    let name = &target.name;
    let node = old["spec"]["nodeName"].as_str().unwrap_or_default();
    let gates = old["spec"]["schedulingGates"].as_array().is_some_and(|gates| !gates.is_empty());
    let reason = if object::is_deleting(old) {
        format!("pod {name} is being deleted, cannot be assigned to a host")
    } else if !node.is_empty() {
        format!("pod {name} is already assigned to node {}", api_base::status::quoted(node))
    } else if gates {
        format!("pod {name} has non-empty .spec.schedulingGates")
    } else {
        let mut pod = old.clone();
        let version = object::text(binding, "resourceVersion");
        object::set(&mut pod, "resourceVersion", Value::from(version));
        assign_node(&mut pod, binding, now);
        return Ok(pod);
    };
    Err(Status::conflict("", "pods/binding", name, &reason))
}

fn assign_node(pod: &mut Value, binding: &Value, now: &str) {
    pod["spec"]["nodeName"] = binding["target"]["name"].clone();
    for field in ["annotations", "labels"] {
        let Some(added) = binding["metadata"][field].as_object() else { continue };
        let mut all = pod["metadata"][field].as_object().cloned().unwrap_or_default();
        all.extend(added.clone());
        object::set(pod, field, Value::Object(all));
    }
    if let Some(status) = pod["status"].as_object_mut() {
        status.remove("nominatedNodeName");
    }
    set_condition(
        pod,
        json!({
            "type": "PodScheduled",
            "status": "True",
            "lastProbeTime": null,
            "lastTransitionTime": now,
        }),
    );
}
