//! A request as admission webhooks and policies see it, and the code that both share.
//!
//! `configured` caches their configurations, `filter` matches requests against them, and `view`
//! exposes a request to their CEL expressions.

pub(super) mod configured;
pub(super) mod filter;
pub(super) mod view;

use api_base::status::Status;
use api_storage::storage::Revision;
use registry::admission::{AdmissionAttributes, AdmissionOperation, ClusterView, Phase};
use registry::{RequestContext, ServedResource, Target, object};
use schema::Value;
use serde_json::json;

use super::NAMESPACES;

/// The limit on the series of one metric, whose labels are the names of webhooks or policies.
pub(crate) const SERIES_MAX: usize = 5_000;

/// The total number of warning characters that are passed on untruncated, and the length to which
/// each warning is truncated when that total is exceeded.
const WARNINGS_CHARS_MAX: usize = 4096;
const WARNING_CHARS_MAX: usize = 256;

/// A request under admission, as webhooks and policies see it.
#[derive(Clone, Copy)]
pub(crate) struct AdmissionRequest<'a> {
    pub(super) cluster: ClusterView<'a>,
    pub(super) attributes: &'a AdmissionAttributes<'a>,
    /// The new object. `None` for a deletion.
    new: Option<&'a Value>,
    /// Whether the new object is presented without its resourceVersion.
    hides_version: bool,
}

impl<'a> AdmissionRequest<'a> {
    pub(super) fn new(
        cluster: ClusterView<'a>,
        attributes: &'a AdmissionAttributes<'a>,
        object: &'a Value,
        phase: Phase,
    ) -> Self {
        let new = (attributes.operation != AdmissionOperation::Delete).then_some(object);
        let hides_version = phase == Phase::Mutating && attributes.context.omits_version;
        Self { cluster, attributes, new, hides_version }
    }

    pub(super) fn context(&self) -> &RequestContext {
        self.attributes.context
    }

    pub(super) fn target(&self) -> &Target {
        self.attributes.target
    }

    pub(super) fn operation(&self) -> &'static str {
        match self.attributes.operation {
            AdmissionOperation::Create => "CREATE",
            AdmissionOperation::Update => "UPDATE",
            AdmissionOperation::Delete => "DELETE",
            AdmissionOperation::Connect => "CONNECT",
        }
    }

    /// Returns the name of the object, which is empty until the object has a name.
    pub(super) fn name(&self) -> &str {
        let name = self.target().name.as_str();
        if name.is_empty() || self.context().omits_name {
            self.new.map_or("", |new| object::text(new, "name"))
        } else {
            name
        }
    }

    /// Returns the namespace of the request. For a Namespace object, returns that object's own
    /// name.
    pub(super) fn namespace(&self) -> &str {
        let target = self.target();
        if target.resource.rule.is_namespace { self.name() } else { &target.namespace }
    }

    /// Returns the new and the old object in the API version of `resource`. A missing
    /// object is null.
    pub(super) async fn versioned_objects(
        &self,
        resource: &ServedResource,
    ) -> Result<[Value; 2], Status> {
        let (target, new, old) = (self.target(), self.new, self.attributes.old);
        // In an update, the resourceVersion is that of the object being replaced.
        let version = old.into_iter().chain(new).map(|it| object::text(it, "resourceVersion"));
        let version = version.filter_map(|text| text.parse().ok()).next().map(Revision);
        let old_version = version.unwrap_or(Revision::NONE);
        let convert = |object: Option<&Value>, revision: Revision| match object {
            Some(object) => self.cluster.convert_for_admission(target, resource, object, revision),
            None => Ok(Value::Null),
        };
        let both = || Ok::<_, Status>([convert(new, Revision::NONE)?, convert(old, old_version)?]);
        let mut objects = resource.with_conversions(both).await?;
        if self.hides_version {
            object::metadata_mut(&mut objects[0]).remove("resourceVersion");
        }
        Ok(objects)
    }

    /// Returns the `request` field of an AdmissionReview for the API version of
    /// `resource`, without the UID and the objects.
    pub(super) fn review_fields(&self, resource: &ServedResource) -> Value {
        let requested = &self.target().resource;
        let subresource = self.target().subresource.as_deref();
        let mut attributes = json!({
            "kind": group_version_kind(resource, subresource),
            "resource": group_version_resource(resource),
            "requestKind": group_version_kind(requested, subresource),
            "requestResource": group_version_resource(requested),
            "operation": self.operation(),
            "userInfo": self.context().user.to_json(),
            "dryRun": self.attributes.dry_run,
            "options": request_options(self),
        });
        let texts = [
            ("subResource", subresource.unwrap_or_default()),
            ("requestSubResource", subresource.unwrap_or_default()),
            ("name", self.name()),
            ("namespace", self.namespace()),
        ];
        for (name, text) in texts.into_iter().filter(|(_, text)| !text.is_empty()) {
            attributes[name] = text.into();
        }
        attributes
    }

    /// Returns the Namespace object of the request, or null for a cluster-scoped object. *Errors*:
    /// the namespace does not exist.
    pub(super) async fn namespace_object(&self) -> Result<Value, Status> {
        let Target { resource, namespace, .. } = self.target();
        if namespace.is_empty() || resource.rule.is_namespace {
            return Ok(Value::Null);
        }
        let found = self.cluster.get(NAMESPACES, "", namespace).await?;
        let mut found = found.ok_or_else(|| Status::not_found("", "namespaces", namespace))?;
        // Compat: expressions see only the fields that the type of `namespaceObject` declares.
        object::metadata_mut(&mut found)
            .retain(|name, _| name != "managedFields" && name != "ownerReferences");
        if let Some(fields) = found.as_object_mut() {
            fields.retain(|name, _| name != "apiVersion" && name != "kind");
        }
        Ok(found)
    }

    /// Builds a 403 status for this request.
    pub(super) fn forbidden(&self, reason: &str) -> Status {
        if self.context().omits_name {
            let resource = &self.target().resource;
            return Status::forbidden(resource.group(), resource.plural(), "Unknown", reason);
        }
        self.attributes.forbidden(self.new.unwrap_or_default(), reason)
    }
}

fn group_version_kind(resource: &ServedResource, subresource: Option<&str>) -> Value {
    let Some(body) = resource.body_type(subresource) else { return Value::Null };
    json!({"group": body.group, "version": body.version, "kind": body.kind})
}

fn group_version_resource(resource: &ServedResource) -> Value {
    let (group, version) = (resource.group(), &resource.facts.version);
    json!({"group": group, "version": version, "resource": resource.plural()})
}

fn request_options(request: &AdmissionRequest<'_>) -> Value {
    let kind = match request.operation() {
        "CONNECT" => return Value::Null,
        "CREATE" => "CreateOptions",
        "UPDATE" => "UpdateOptions",
        _ => "DeleteOptions",
    };
    let mut options = request.context().options.as_ref().clone();
    options["kind"] = kind.into();
    options["apiVersion"] = "meta.k8s.io/v1".into();
    options
}

/// Truncates and drops warnings so that they fit within the size limits of response headers.
pub(super) fn truncate_warnings<'a>(warnings: impl Iterator<Item = &'a str>) -> Vec<String> {
    let warnings: Vec<&str> = warnings.collect();
    let all: usize = warnings.iter().map(|text| text.chars().count()).sum();
    let each = if all > WARNINGS_CHARS_MAX { WARNING_CHARS_MAX } else { usize::MAX };
    let mut left = WARNINGS_CHARS_MAX;
    let cut = warnings.into_iter().map(|text| text.chars().take(each).collect::<String>());
    let fits = |text: &String| {
        let rest = left.checked_sub(text.chars().count());
        left = rest.unwrap_or(0);
        rest.is_some()
    };
    cut.take_while(fits).collect()
}
