//! API versions that Kubernetes 1.37 has removed but Engram still serves.
//!
//! The `batch/v1beta1` CronJob, removed in 1.25, has the same fields as the `batch/v1` CronJob. The
//! two share their types, and conversion only changes `apiVersion`. The resource is listed after
//! the resources of `batch/v1`, which discovery prefers. Must not know: how facts are parsed.

use std::sync::Arc;

use crate::types::{Deprecation, Gvk, ResourceFacts, Schema};

const GROUP: &str = "batch";
const VERSION: &str = "v1beta1";

/// Adds the removed versions to a schema that already contains the `batch/v1` types.
pub(super) fn add(schema: &mut Schema) {
    for kind in ["CronJob", "CronJobList"] {
        let Some(id) = schema.kind(GROUP, "v1", kind) else { continue };
        schema.kinds.add(GROUP, VERSION, kind, id);
        Arc::make_mut(&mut schema.types)[id.0 as usize].kinds.push(Gvk {
            group: GROUP.to_owned(),
            version: VERSION.to_owned(),
            kind: kind.to_owned(),
        });
    }
    let resources = &mut schema.resources;
    let Some(served) =
        resources.iter().find(|resource| resource.group == GROUP && resource.plural == "cronjobs")
    else {
        return;
    };
    let mut resource = ResourceFacts::clone(served);
    resource.version = VERSION.into();
    resource.deprecated = Some(Deprecation {
        since: "1.21".into(),
        removed_in: Some("1.25".into()),
        replacement: Some(("batch/v1".into(), "CronJob".into())),
    });
    resource.subresources.iter_mut().for_each(|subresource| subresource.version = VERSION.into());
    let behind = resources
        .iter()
        .rposition(|resource| resource.group == GROUP)
        .map_or(resources.len(), |at| at + 1);
    resources.insert(behind, Arc::new(resource));
}
