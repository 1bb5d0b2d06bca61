//! Pod: containers that run together on one node.
//!
//! The pod templates of other kinds share the defaults, warnings and validation in this module.

pub(crate) mod annotations;
mod apparmor;
pub(crate) mod binding;
mod columns;
mod container;
mod container_statuses;
mod defaults;
pub(crate) mod deprecations;
mod disabled_fields;
pub(crate) mod environment;
mod eviction;
mod gated;
mod image_name;
mod label_keys;
mod mounts;
mod overlaps;
mod pod_resources;
pub mod privileges;
mod probe;
mod resize;
mod resources;
pub(crate) mod scheduling;
mod security;
mod spec;
mod status;
mod update;
mod warnings;
mod windows;

use api_base::selector::{FieldLabels, UnknownFieldMessage};
use api_base::status::{FieldErrors, Status};
use api_base::validation::at::At;
use api_base::validation::checks;
use api_base::validation::edit::{self, set};
use api_base::validation::metadata::{self, NameRule};
use async_trait::async_trait;
use registry::kind::{GENERIC, Hooks, Kind, ObjectPart};
use registry::request::{Creation, VerbResponse};
use registry::rules::{Generation, Grace, ResourceRule, StatusMetadata};
use registry::selectable::{Fields, NAME_FIELD, NAMESPACE_FIELD, scalar_or_absent, scalars};
use registry::{Behaviour, Registry};
use schema::Value;
use serde_json::json;
use values::quantity::Amount;

use self::columns::COLUMNS;

pub(crate) use defaults::{default_network_volume, template as default_template};
pub(crate) use disabled_fields::{
    drop_from_template as drop_disabled_template_fields,
    drop_from_workload as drop_disabled_workload_fields,
};
pub(crate) use resources::validate_overhead;
pub(crate) use warnings::{
    named_template as named_template_warnings, pod_name as pod_name_warnings,
    template as template_warnings,
};

/// The annotation that marks a mirror pod, which is the API copy of a static pod that a node runs
/// from a file.
pub const MIRROR_ANNOTATION: &str = "kubernetes.io/config.mirror";

/// The lists of containers in a pod's spec, in the order in which Kubernetes visits them.
const CONTAINER_LISTS: [&str; 3] = ["initContainers", "containers", "ephemeralContainers"];

/// The definition of the Pod kind.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        name: NameRule::Subdomain,
        default: defaults::default_pod,
        early_warnings: |pod| apparmor::warnings(&At::root(pod)),
        prepare_create,
        prepare_update,
        prepare_status: status::prepare,
        drop_disabled_fields: disabled_fields::drop_from_pod,
        warnings: warnings::pod,
        status_warnings: status::warnings,
        create: validate_create,
        update: update::validate,
        status: status::validate,
        ..GENERIC
    },
    rule: ResourceRule {
        generation: Generation::Spec,
        status_metadata: StatusMetadata::KeepOwners,
        clearable_status_lists: &["resourceClaimStatuses"],
        returns_deleted: true,
        grace: Grace::Pod,
        fields: FIELDS,
        extract: Some(selectable_fields),
        ..ResourceRule::BASE
    },
    printer: COLUMNS,
    parts: &[
        ObjectPart {
            name: "ephemeralcontainers",
            keep_others: update::keep_all_but_ephemeral,
            validate: update::validate_ephemeral,
        },
        ObjectPart {
            name: "resize",
            keep_others: resize::keep_all_but_resources,
            validate: resize::validate,
        },
    ],
    behaviour: &PodBehaviour,
    ..Kind::of("", "Pod")
};

struct PodBehaviour;

#[async_trait]
#[outline::bodies]
impl Behaviour for PodBehaviour {
    async fn create(
        &self,
        registry: &Registry,
        creation: Creation<'_>,
    ) -> Result<VerbResponse, Status> {
        match creation.target.subresource.as_deref() {
            Some("binding") => binding::bind(registry, creation).await,
            Some("eviction") => eviction::evict(registry, creation).await,
            _ => registry.create_object(creation).await,
        }
    }
}

/// Validates a complete pod, except for its generic object metadata.
fn validate_pod(pod: &At, errors: &mut FieldErrors) {
    let spec = pod.at("spec");
    annotations::validate(&pod.at("metadata.annotations"), &spec, errors);
    spec::validate(&spec, Some(pod.text_of("metadata.name")), errors);
    if update::is_static(pod) && !spec.at("resourceClaims").is_empty() {
        forbid(pod, "static pods do not support resource claims", errors);
    }
    if spec.text_of("serviceAccountName").is_empty() {
        for volume in spec.at("volumes").items() {
            let projected = volume.at("projected");
            for source in projected.at("sources").items() {
                let token = source.at("serviceAccountToken");
                if token.is_set() {
                    let message = "must not be specified when serviceAccountName is not set";
                    token.forbidden(errors, message);
                }
            }
        }
    }
    checks::non_negative(&spec.at("terminationGracePeriodSeconds"), errors);
    for list in ["containers", "initContainers"] {
        for entry in spec.at(list).items() {
            container::validate_image_whitespace(&entry, errors);
        }
    }
}

/// Rejects a pod as a whole. Compat: the path of the error is `[]`.
fn forbid(pod: &At, message: &str, errors: &mut FieldErrors) {
    pod.key("").forbidden(errors, message);
}

fn validate_create(pod: &At, errors: &mut FieldErrors) {
    validate_pod(pod, errors);
    let spec = pod.at("spec");
    if !spec.at("ephemeralContainers").is_empty() {
        spec.at("ephemeralContainers").forbidden(errors, "cannot be set on create");
    }
    if !spec.text_of("nodeName").is_empty() && !spec.at("schedulingGates").is_empty() {
        let message = "cannot be set until all schedulingGates have been cleared";
        spec.at("nodeName").forbidden(errors, message);
    }
    annotations::validate_match_fields(&pod.at("metadata.annotations"), &spec, errors);
}

/// Validates a pod template.
pub(crate) fn validate_template(template: &At, errors: &mut FieldErrors) {
    let metadata = template.at("metadata");
    // Compat: the field paths in these errors omit `metadata`.
    checks::labels(&template.reported_as("labels").with(metadata.at("labels").value), errors);
    let annotations = metadata.at("annotations").value;
    let reported_path = template.reported_as("annotations");
    let annotations = reported_path.with(annotations);
    metadata::annotations(&annotations, errors);
    annotations::validate(&annotations, &template.at("spec"), errors);
    spec::validate(&template.at("spec"), None, errors);
    annotations::validate_match_fields(&annotations, &template.at("spec"), errors);
    let added = template.at("spec").at("ephemeralContainers").len();
    if added > 0 {
        let message = "ephemeral containers not allowed in pod template";
        template.at("spec.ephemeralContainers").forbidden(errors, message);
    }
}

fn prepare_create(pod: &mut Value) {
    apparmor::copy_annotations_to_fields(pod);
    label_keys::merge(pod);
    pod_resources::set_defaults(pod);
    let mut status = json!({ "phase": "Pending", "qosClass": qos_class(pod) });
    let gates = pod.pointer("/spec/schedulingGates");
    if gates.and_then(Value::as_array).is_some_and(|gates| !gates.is_empty()) {
        status["conditions"] = json!([{
            "type": "PodScheduled", "status": "False", "reason": "SchedulingGated",
            "lastProbeTime": null,
            "lastTransitionTime": edit::text(pod, "metadata.creationTimestamp"),
            "message": "Scheduling is blocked due to non-empty scheduling gates",
        }]);
    }
    set(pod, "status", status);
}

fn prepare_update(new: &mut Value, old: &Value) {
    // Compat: a client that does not know pod-level resources must not clear them.
    if let Some(spec) = edit::find(new, "spec").filter(|spec| spec["resources"].is_null()) {
        edit::take_from(spec, &old["spec"], "resources");
    }
}

/// Returns the pod's QoS class. It is `BestEffort` without any CPU or memory requests or limits,
/// `Guaranteed` if every container has CPU and memory limits that equal its requests, and
/// `Burstable` otherwise.
fn qos_class(pod: &Value) -> &'static str {
    let lists = ["containers", "initContainers"].map(|list| pod["spec"].get(list));
    let containers = lists.into_iter().flatten().filter_map(Value::as_array).flatten();
    let pod_level = pod["spec"].get("resources").filter(|resources| {
        ["requests", "limits"].iter().any(|side| {
            resources.get(*side).and_then(Value::as_object).is_some_and(|map| !map.is_empty())
        })
    });
    let requirements: Vec<&Value> = match pod_level {
        Some(resources) => vec![resources],
        None => containers.map(|container| &container["resources"]).collect(),
    };
    let amount = |resources: &Value, side: &str, name: &str| {
        Amount::from_json(&resources[side][name]).filter(|quantity| *quantity > Amount::ZERO)
    };
    const COUNTED: [&str; 2] = ["cpu", "memory"];
    let mut best_effort = true;
    let mut guaranteed = true;
    for resources in requirements {
        for name in COUNTED {
            let (request, limit) =
                (amount(resources, "requests", name), amount(resources, "limits", name));
            best_effort &= request.is_none() && limit.is_none();
            guaranteed &= limit.is_some() && request == limit;
        }
    }
    match (best_effort, guaranteed) {
        (true, _) => "BestEffort",
        (false, true) => "Guaranteed",
        (false, false) => "Burstable",
    }
}

const FIELDS: FieldLabels = FieldLabels {
    supported: &[
        NAME_FIELD,
        NAMESPACE_FIELD,
        "spec.nodeName",
        "spec.restartPolicy",
        "spec.schedulerName",
        "spec.serviceAccountName",
        "spec.hostNetwork",
        "status.phase",
        "status.podIP",
        "status.podIPs",
        "status.nominatedNodeName",
    ],
    renamed: &[("spec.host", "spec.nodeName")],
    message_style: UnknownFieldMessage::NotSupported,
};

fn selectable_fields(object: &Value) -> Fields {
    let mut fields = scalars(
        object,
        &[
            "spec.nodeName",
            "spec.restartPolicy",
            "spec.schedulerName",
            "spec.serviceAccountName",
            "status.phase",
            "status.podIP",
            "status.nominatedNodeName",
        ],
    );
    fields.push(scalar_or_absent(object, "spec.hostNetwork", "false"));
    let list = object["status"]["podIPs"].as_array().into_iter().flatten();
    let addresses: Vec<&str> = list.filter_map(|entry| entry["ip"].as_str()).collect();
    fields.push(("status.podIPs", addresses.join(",")));
    // Compat: if the pod has several IP addresses, `status.podIP` selects on the first.
    if let Some((_, address)) = fields.iter_mut().find(|(path, _)| *path == "status.podIP")
        && let Some(first) = addresses.first()
    {
        (*first).clone_into(address);
    }
    fields
}
