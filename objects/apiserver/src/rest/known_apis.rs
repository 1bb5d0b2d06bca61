//! Decides whether this server may claim that an API does not exist.
//!
//! Clients take a 404 to mean that an object is gone, and garbage collectors then delete its
//! dependents. Invariants: an unknown API gets 404 only after the store has confirmed that no CRD
//! and no APIService defines it. Nothing here waits for an extension server.

use std::collections::HashMap;
use std::sync::Arc;

use api_base::access::path::ResourcePath;
use api_base::status::Status;
use api_base::tables::read::is_condition_true;
use api_storage::cache::{Cache, ListQuery, Object, Selection};
use registry::Registry;
use schema::Value;
use serde::Deserialize;

use super::request_info::RequestInfo;
use super::state::ApiState;
use crate::aggregation::priorities::REGISTRATION_GROUP;
use crate::controllers::api_services::{API_SERVICES, DEFINITIONS};

/// The health checks that pass once the existing CRDs and APIServices are served.
pub(crate) const DEFINITIONS_CHECK: &str = "poststarthook/crd-informer-synced";
pub(crate) const EXTENSIONS_CHECK: &str = "poststarthook/apiservice-registration-controller";

/// The version under which discovery reports the group of an unreadable CRD.
const UNKNOWN_VERSION: &str = "unknown";

/// Checks that the CRDs and APIServices are loaded. *Errors*: 503.
pub(super) fn require_loaded(state: &ApiState) -> Result<(), Status> {
    for (check, resource) in [(DEFINITIONS_CHECK, DEFINITIONS), (EXTENSIONS_CHECK, API_SERVICES)] {
        if state.health.fault(check).is_some() || !find_cache(&state.registry, resource)?.is_ready()
        {
            return Err(not_loaded());
        }
    }
    Ok(())
}

/// Checks that no server can serve a resource path that this server does not know. *Errors*: 503.
pub(super) async fn confirm_no_resource(
    state: &ApiState,
    info: &RequestInfo,
    path: &ResourcePath,
) -> Result<(), Status> {
    require_loaded(state)?;
    let catalogue = state.registry.catalogue();
    // The resource may have been added since the request arrived.
    if info.resolve_in(path, &catalogue).attributes.facts.is_some() {
        return Err(not_loaded());
    }
    let ResourcePath { group, version, resource, .. } = path;
    let subresource = path.subresource.as_deref();
    let is_known = catalogue.resource(group, version, resource).is_some_and(|it| {
        it.custom.is_none() || subresource.is_none_or(|name| it.facts.subresource(name).is_some())
    });
    if is_known || is_always_local(group) {
        return Ok(());
    }
    let read = async |resource, name: String| {
        find_cache(&state.registry, resource)?
            .get(None, &name, None)
            .await
            .map_err(|_| not_loaded())
    };
    let (definition, service) = tokio::try_join!(
        read(DEFINITIONS, format!("{resource}.{group}")),
        read(API_SERVICES, format!("{version}.{group}"))
    )?;
    let exists = definition.is_some_and(|it| may_define(&it, Some(version), subresource))
        || service.is_some_and(|it| may_extend(&it, Some(version)));
    if exists { Err(not_loaded()) } else { Ok(()) }
}

/// Checks that no server can serve a non-resource path that this server does not know.
/// *Errors*: 503.
pub(super) async fn confirm_no_page(state: &ApiState, segments: &[&str]) -> Result<(), Status> {
    require_loaded(state)?;
    let (group, version) = match *segments {
        ["apis", group] => (group, None),
        ["apis", group, version] | ["openapi", "v3", "apis", group, version] => {
            (group, Some(version))
        }
        _ => return Ok(()),
    };
    if is_always_local(group) {
        return Ok(());
    }
    let (definitions, services) = tokio::try_join!(
        list_group(&state.registry, DEFINITIONS, group),
        list_group(&state.registry, API_SERVICES, group)
    )?;
    let exists = definitions.iter().any(|it| may_define(it, version, None))
        || services.iter().any(|it| may_extend(it, version));
    if exists { Err(not_loaded()) } else { Ok(()) }
}

/// Returns the groups and versions of the CRDs and APIServices that this server cannot read.
pub(super) fn find_unreadable(registry: &Registry) -> Vec<(String, String)> {
    let mut found = Vec::new();
    for resource in [DEFINITIONS, API_SERVICES] {
        let unreadable = find_cache(registry, resource).map(|it| it.unreadable(None));
        for object in unreadable.unwrap_or_default() {
            let Some((first, group)) = object.name().split_once('.') else { continue };
            let version = if resource == DEFINITIONS { UNKNOWN_VERSION } else { first };
            found.push((group.to_owned(), version.to_owned()));
        }
    }
    found
}

fn is_always_local(group: &str) -> bool {
    matches!(group, "" | REGISTRATION_GROUP)
}

/// Lists the newest CRDs or APIServices of a group. Their names end with the group.
async fn list_group(
    registry: &Registry,
    resource: (&str, &str),
    group: &str,
) -> Result<Vec<Arc<Object>>, Status> {
    let group = group.to_owned();
    let selection =
        Selection::by(move |it| it.name().split_once('.').is_some_and(|(_, rest)| rest == group));
    let query = ListQuery { selection, ..ListQuery::default() };
    Ok(find_cache(registry, resource)?.list(query).await.map_err(|_| not_loaded())?.items)
}

fn find_cache(registry: &Registry, (group, plural): (&str, &str)) -> Result<Arc<Cache>, Status> {
    let resource = registry.resource(group, "v1", plural).ok_or_else(not_loaded)?;
    Ok(Arc::clone(registry.cache(&resource)))
}

/// The fields of a CRD that decide which paths it defines. The schemas are too large to parse.
#[derive(Deserialize)]
struct DefinitionPaths {
    spec: DefinedVersions,
    status: Value,
}

#[derive(Deserialize)]
struct DefinedVersions {
    versions: Vec<DefinedVersion>,
}

#[derive(Deserialize)]
struct DefinedVersion {
    name: String,
    served: bool,
    #[serde(default)]
    subresources: HashMap<String, Value>,
}

/// Returns whether some server may serve this version and subresource of a CRD.
fn may_define(definition: &Object, version: Option<&str>, subresource: Option<&str>) -> bool {
    let Ok(DefinitionPaths { spec, status }) = serde_json::from_slice(&definition.json()) else {
        return true;
    };
    // A server serves a new CRD before it writes the first conditions.
    let is_new = status["conditions"][0].is_null();
    let checked = serde_json::json!({"status": status});
    let is_accepted =
        ["NamesAccepted", "Established"].iter().any(|it| is_condition_true(&checked, it));
    (is_new || is_accepted)
        && spec.versions.iter().any(|it| {
            it.served
                && version.is_none_or(|name| it.name == name)
                && subresource.is_none_or(|name| it.subresources.contains_key(name))
        })
}

/// Returns whether an APIService may assign this version to an extension server.
fn may_extend(service: &Object, version: Option<&str>) -> bool {
    let value: Value = serde_json::from_slice(&service.json()).unwrap_or_default();
    version.is_none_or(|version| service.name().split('.').next() == Some(version))
        && !value["spec"]["service"].is_null()
}

fn not_loaded() -> Status {
    let mut status = Status::unavailable(
        "this server has not loaded all CustomResourceDefinitions and APIServices",
    );
    status.details.get_or_insert_default().retry_after_seconds = 1;
    status
}
