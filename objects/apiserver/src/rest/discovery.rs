//! Builds the discovery documents, in the legacy and the aggregated format.
//!
//! Invariants: all content comes from the served resources and the table of extension servers. The
//! documents are built once, and their ETag is a hash of their bytes. Compat: kube-apiserver 1.37.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use schema::types::{Name, ResourceFacts, SubresourceFacts};
use serde_json::{Map, Value, json};
use sha2::{Digest as _, Sha512};
use values::versions;

use crate::aggregation::priorities::{self, Priorities};
use crate::aggregation::{Extension, Extensions};

/// The discovery documents for one set of served resources.
#[derive(Debug)]
pub(crate) struct Discovery {
    groups: Vec<Group>,
    by_name: HashMap<Name, usize>,
    core: OnceLock<TaggedDocument>,
    named: OnceLock<TaggedDocument>,
}

/// A document with its ETag.
#[derive(Debug)]
pub(crate) struct TaggedDocument {
    pub(crate) document: Bytes,
    /// The ETag, including its quotation marks.
    pub(crate) etag: String,
}

#[derive(Debug)]
struct Group {
    name: Name,
    versions: Vec<ServedVersion>,
}

#[derive(Debug)]
struct ServedVersion {
    name: Name,
    resources: Vec<Arc<ResourceFacts>>,
    /// The extension server that serves this version instead of `resources`, if any.
    extension: Option<Extension>,
}

impl Discovery {
    /// Builds discovery from resources and extension servers, ordered by priority. The first
    /// version of a group is its preferred version. The `unreadable` groups and versions are listed
    /// as stale, so that clients know the list to be incomplete.
    pub(crate) fn new<'a>(
        served: impl Iterator<Item = &'a Arc<ResourceFacts>>,
        extensions: &Extensions,
        unreadable: &[(String, String)],
    ) -> Self {
        let mut groups = HashMap::new();
        for resource in served {
            version_in(&mut groups, &resource.group, &resource.version)
                .resources
                .push(Arc::clone(resource));
        }
        for extension in extensions.values() {
            let (group, version) = (&extension.server.group, &extension.server.version);
            version_in(&mut groups, group, version).extension = Some(extension.clone());
        }
        for (group, version) in unreadable {
            version_in(&mut groups, group, version);
        }
        let mut groups: Vec<Group> = groups.into_iter().map(Group::new).collect();
        groups.sort_by_cached_key(|group| (Reverse(group.priority()), group.name.clone()));
        let by_name = groups.iter().map(|group| group.name.clone()).zip(0..).collect();
        Discovery { groups, by_name, core: OnceLock::new(), named: OnceLock::new() }
    }

    /// Returns the aggregated discovery document for `/api`, with its ETag.
    pub(crate) fn core(&self) -> &TaggedDocument {
        let core = self.groups.iter().filter(|group| group.name.is_empty());
        self.core.get_or_init(|| aggregated_document(core))
    }

    /// Returns the aggregated discovery document for `/apis`, with its ETag.
    pub(crate) fn named(&self) -> &TaggedDocument {
        let named = self.groups.iter().filter(|group| !group.name.is_empty());
        self.named.get_or_init(|| aggregated_document(named))
    }

    /// Returns the `APIVersions` document for `/api`.
    pub(crate) fn api_versions(&self, address: &str) -> Value {
        let core = self.group("");
        let versions: Vec<_> = core.iter().flat_map(|g| &g.versions).map(|v| &v.name).collect();
        json!({
            "kind": "APIVersions",
            "versions": versions,
            "serverAddressByClientCIDRs":
                [{"clientCIDR": "0.0.0.0/0", "serverAddress": address}],
        })
    }

    /// Returns the `APIGroupList` document for `/apis`.
    pub(crate) fn group_list(&self) -> Value {
        let named = self.groups.iter().filter(|group| !group.name.is_empty());
        let groups: Vec<Value> = named.map(Group::document).map(Value::Object).collect();
        json!({"kind": "APIGroupList", "apiVersion": "v1", "groups": groups})
    }

    /// Returns the `APIGroup` document for `/apis/<group>`.
    pub(crate) fn api_group(&self, group: &str) -> Option<Value> {
        let mut document = self.group(group).filter(|group| !group.name.is_empty())?.document();
        document.insert("kind".to_owned(), "APIGroup".into());
        document.insert("apiVersion".to_owned(), "v1".into());
        Some(Value::Object(document))
    }

    /// Returns the `APIResourceList` document for `/api/<version>` or `/apis/<group>/<version>`.
    pub(crate) fn resource_list(&self, group: &str, version: &str) -> Option<Value> {
        let group = self.group(group)?;
        let version =
            group.versions.iter().find(|one| one.name == version && !one.resources.is_empty())?;
        let mut entries: Vec<(&Name, Value)> = Vec::new();
        for facts in &version.resources {
            entries.push((&facts.plural, resource(facts)));
            for sub in &facts.subresources {
                let name = format!("{}/{}", facts.plural, sub.name);
                entries.push((&facts.plural, subresource(facts, sub, name)));
            }
        }
        // The stable sort keeps subresources after their resource, in their original order.
        entries.sort_by_key(|(name, _)| *name);
        let entries: Vec<Value> = entries.into_iter().map(|(_, entry)| entry).collect();
        let mut document = json!({
            "kind": "APIResourceList",
            "groupVersion": group.group_version(&version.name),
            "resources": entries,
        });
        // Compat: the resource list of the core group has no `apiVersion`.
        if !group.name.is_empty() {
            document["apiVersion"] = "v1".into();
        }
        Some(document)
    }

    /// Returns whether this API group is served.
    pub(crate) fn has_group(&self, group: &str) -> bool {
        self.by_name.contains_key(group)
    }

    /// Returns the paths of all groups and versions, for the index at `/`.
    pub(crate) fn paths(&self) -> Vec<String> {
        let mut paths = vec!["/apis".to_owned(), "/apis/".to_owned()];
        for group in &self.groups {
            let root = match group.name.as_str() {
                "" => "/api".to_owned(),
                name => format!("/apis/{name}"),
            };
            paths.extend(group.versions.iter().map(|version| format!("{root}/{}", version.name)));
            paths.push(root);
        }
        paths
    }

    fn group(&self, name: &str) -> Option<&Group> {
        self.by_name.get(name).map(|index| &self.groups[*index])
    }
}

impl ServedVersion {
    fn priorities(&self, group: &str) -> Priorities {
        let local = || priorities::for_local(group, &self.name);
        self.extension.as_ref().map_or_else(local, |extension| extension.priorities)
    }
}

/// Finds a version of a group, or adds it.
fn version_in<'a>(
    groups: &'a mut HashMap<Name, Vec<ServedVersion>>,
    group: &str,
    name: &str,
) -> &'a mut ServedVersion {
    let versions = groups.entry(group.into()).or_default();
    let index = versions.iter().position(|version| version.name == name).unwrap_or_else(|| {
        versions.push(ServedVersion { name: name.into(), resources: Vec::new(), extension: None });
        versions.len() - 1
    });
    &mut versions[index]
}

impl Group {
    fn new((name, mut versions): (Name, Vec<ServedVersion>)) -> Self {
        versions.sort_by_cached_key(|version| {
            Reverse((version.priorities(&name).version, versions::priority(&version.name)))
        });
        Group { name, versions }
    }

    fn priority(&self) -> Option<i64> {
        self.versions.iter().map(|version| version.priorities(&self.name).group).max()
    }

    /// Returns the group version string, such as `apps/v1`, or `v1` for the core group.
    fn group_version(&self, version: &str) -> String {
        if self.name.is_empty() { version.to_owned() } else { format!("{}/{version}", self.name) }
    }

    fn document(&self) -> Map<String, Value> {
        let version = |one: &ServedVersion| {
            let name = &one.name;
            json!({"groupVersion": self.group_version(name), "version": name})
        };
        let versions: Vec<Value> = self.versions.iter().map(version).collect();
        let mut document = Map::new();
        document.insert("name".to_owned(), self.name.as_str().into());
        document.insert("preferredVersion".to_owned(), versions[0].clone());
        document.insert("versions".to_owned(), versions.into());
        document
    }
}

fn resource(facts: &ResourceFacts) -> Value {
    let mut entry = json!({
        "name": facts.plural,
        "singularName": facts.singular,
        "namespaced": facts.namespaced,
        "kind": facts.kind,
        "verbs": facts.verbs,
    });
    names(&mut entry, facts);
    if !facts.storage_version_hash.is_empty() {
        entry["storageVersionHash"] = facts.storage_version_hash.as_str().into();
    }
    entry
}

fn subresource(facts: &ResourceFacts, sub: &SubresourceFacts, name: String) -> Value {
    let mut entry = json!({
        "name": name,
        "singularName": "",
        "namespaced": facts.namespaced,
        "kind": sub.kind,
        "verbs": sub.verbs,
    });
    if is_foreign(facts, sub) {
        entry["group"] = sub.group.as_str().into();
        entry["version"] = sub.version.as_str().into();
    }
    entry
}

fn is_foreign(facts: &ResourceFacts, sub: &SubresourceFacts) -> bool {
    !sub.version.is_empty() && (&sub.group, &sub.version) != (&facts.group, &facts.version)
}

fn names(entry: &mut Value, facts: &ResourceFacts) {
    if !facts.short_names.is_empty() {
        entry["shortNames"] = json!(facts.short_names);
    }
    if !facts.categories.is_empty() {
        entry["categories"] = json!(facts.categories);
    }
}

fn aggregated_document<'a>(groups: impl Iterator<Item = &'a Group>) -> TaggedDocument {
    let groups: Vec<Value> = groups.map(aggregated_group).collect();
    let document = json!({
        "kind": "APIGroupDiscoveryList",
        "apiVersion": "apidiscovery.k8s.io/v2",
        "metadata": {},
        "items": groups,
    });
    let document = Bytes::from(document.to_string());
    let hash = Sha512::digest(&document);
    let hex: String = hash.iter().map(|byte| format!("{byte:02X}")).collect();
    TaggedDocument { document, etag: format!("\"{hex}\"") }
}

fn aggregated_group(group: &Group) -> Value {
    let version = |version: &ServedVersion| {
        if let Some(extension) = &version.extension {
            let resources = extension.findings.resources.as_ref();
            let freshness = if resources.is_some() { "Current" } else { "Stale" };
            let mut entry = json!({"version": version.name, "freshness": freshness});
            if let Some(resources) = resources.filter(|resources| resources.get(0).is_some()) {
                entry["resources"] = resources.clone();
            }
            return entry;
        }
        if version.resources.is_empty() {
            return json!({"version": version.name, "freshness": "Stale"});
        }
        let resources: Vec<Value> =
            version.resources.iter().map(|facts| aggregated_resource(facts)).collect();
        json!({"version": version.name, "resources": resources, "freshness": "Current"})
    };
    let versions: Vec<Value> = group.versions.iter().map(version).collect();
    let metadata = if group.name.is_empty() { json!({}) } else { json!({"name": group.name}) };
    json!({"metadata": metadata, "versions": versions})
}

fn aggregated_resource(facts: &ResourceFacts) -> Value {
    let mut entry = json!({
        "resource": facts.plural,
        "responseKind": {"group": "", "version": "", "kind": facts.kind},
        "scope": if facts.namespaced { "Namespaced" } else { "Cluster" },
        "singularResource": facts.singular,
        "verbs": facts.verbs,
    });
    names(&mut entry, facts);
    if !facts.subresources.is_empty() {
        let sub = |sub: &SubresourceFacts| {
            // Compat: group and version are left empty if they are the same as the parent
            // resource's.
            let (group, version) =
                if is_foreign(facts, sub) { (&*sub.group, &*sub.version) } else { ("", "") };
            let kind = json!({"group": group, "version": version, "kind": sub.kind});
            json!({"subresource": sub.name, "responseKind": kind, "verbs": sub.verbs})
        };
        entry["subresources"] = facts.subresources.iter().map(sub).collect();
    }
    entry
}
