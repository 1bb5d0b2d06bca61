//! A local copy of all objects of a cluster, maintained by one watch per resource, so that
//! comparisons put no load on the server.

use std::cell::{Ref, RefCell};
use std::collections::{BTreeMap, BTreeSet, HashMap};

use anyhow::{Context, Result};
use bytes::Bytes;
use futures::future::try_join_all;
use serde_json::Value;

use crate::client::{Client, WatchStream};
use crate::pause;

/// A resource, as discovery describes it.
#[derive(Debug)]
pub(super) struct ServedKind {
    pub(super) kind: String,
    pub(super) api_version: String,
    pub(super) is_namespaced: bool,
    plural: String,
    short_names: Vec<Value>,
}

impl ServedKind {
    /// Returns the collection path in a namespace, or across all namespaces if `namespace` is
    /// empty.
    pub(super) fn path(&self, namespace: &str) -> String {
        let root = root(&self.api_version);
        if self.is_namespaced && !namespace.is_empty() {
            format!("{root}/namespaces/{namespace}/{}", self.plural)
        } else {
            format!("{root}/{}", self.plural)
        }
    }
}

fn root(api_version: &str) -> String {
    format!("/{}/{api_version}", if api_version == "v1" { "api" } else { "apis" })
}

/// The objects of one namespace, or the cluster-scoped objects.
#[derive(Debug, Default)]
pub(super) struct NamespaceCopy {
    /// The current objects, by UID.
    pub(super) objects: BTreeMap<String, Value>,
    /// The UIDs of all objects that have ever existed here, by kind.
    pub(super) history: BTreeMap<String, BTreeSet<String>>,
    changes: u64,
}

/// The local copy of one cluster's objects.
#[derive(Debug)]
pub(super) struct ClusterMirror {
    kinds: Vec<ServedKind>,
    namespaces: RefCell<HashMap<String, NamespaceCopy>>,
    /// The kinds whose initial list has been received.
    complete: RefCell<BTreeSet<String>>,
}

impl ClusterMirror {
    /// Discovers the server's resources and returns an empty mirror for them.
    pub(super) async fn discover(client: &Client) -> Result<Self> {
        let get = async |path: &str| -> Result<Value> {
            Ok(serde_json::from_slice(&client.send("GET", path, &[], Bytes::new()).await?.body)?)
        };
        let groups = get("/apis").await?;
        let groups = items(&groups["groups"]).iter();
        let versions = groups.map(|it| text(&it["preferredVersion"]["groupVersion"]));
        let mut kinds: Vec<ServedKind> = Vec::new();
        for version in ["v1"].into_iter().chain(versions) {
            for resource in items(&get(&root(version)).await?["resources"]) {
                let is_new = kinds.iter().all(|known| resource["kind"] != known.kind);
                if is_new && items(&resource["verbs"]).iter().any(|verb| verb == "watch") {
                    kinds.push(ServedKind {
                        kind: text(&resource["kind"]).to_owned(),
                        api_version: version.to_owned(),
                        is_namespaced: resource["namespaced"] == true,
                        plural: text(&resource["name"]).to_owned(),
                        short_names: items(&resource["shortNames"]).to_vec(),
                    });
                }
            }
        }
        Ok(Self { kinds, namespaces: RefCell::default(), complete: RefCell::default() })
    }

    /// Returns the resource with this kind, plural or short name.
    pub(super) fn kind(&self, name: &str) -> Result<&ServedKind> {
        let is = |known: &str| known.eq_ignore_ascii_case(name);
        let found = self.kinds.iter().find(|it| {
            is(&it.kind) || is(&it.plural) || it.short_names.iter().any(|short| is(text(short)))
        });
        found.with_context(|| format!("unknown kind {name:?}"))
    }

    /// Returns all mirrored objects, by namespace.
    pub(super) fn namespaces(&self) -> Ref<'_, HashMap<String, NamespaceCopy>> {
        self.namespaces.borrow()
    }

    /// Checks that the initial list of every kind has been received. *Errors*: names the kinds that
    /// are still missing.
    pub(super) fn check_complete(&self) -> Result<(), String> {
        let kinds = self.kinds.iter().map(|it| it.kind.as_str());
        let missing: Vec<_> = kinds.filter(|it| !self.complete.borrow().contains(*it)).collect();
        if missing.is_empty() { Ok(()) } else { Err(format!("no list of {}", missing.join(", "))) }
    }

    /// Returns a counter that increases with each change in these namespaces.
    pub(super) fn changes(&self, namespaces: &[&str]) -> u64 {
        let all = self.namespaces();
        namespaces.iter().filter_map(|name| all.get(*name)).map(|it| it.changes).sum()
    }

    /// Keeps the mirror up to date. Returns only when the server is unreachable.
    pub(super) async fn follow(&self, client: &Client) -> Result<()> {
        let mut streams = Vec::new();
        // Open the watches in batches. On a busy machine, connections opened all at once are closed
        // before they are served.
        for kinds in self.kinds.chunks(8) {
            streams.extend(try_join_all(kinds.iter().map(|kind| self.open(client, kind))).await?);
        }
        loop {
            for (kind, stream) in self.kinds.iter().zip(&mut streams) {
                let (lines, has_ended) = stream.take();
                for line in lines {
                    self.apply(kind, serde_json::from_str(&line).unwrap_or_default());
                }
                if has_ended {
                    *stream = self.open(client, kind).await?;
                }
            }
            pause::pause(pause::POLL).await;
        }
    }

    async fn open(&self, client: &Client, kind: &ServedKind) -> Result<WatchStream> {
        for copy in self.namespaces.borrow_mut().values_mut() {
            copy.objects.retain(|_, object| object["kind"] != kind.kind);
        }
        let query = "sendInitialEvents=true&resourceVersionMatch=NotOlderThan";
        let target = format!("{}?watch=true&allowWatchBookmarks=true&{query}", kind.path(""));
        client.watch(&target, &[]).await
    }

    fn apply(&self, kind: &ServedKind, mut event: Value) {
        if event["type"] == "BOOKMARK" {
            self.complete.borrow_mut().insert(kind.kind.clone());
        }
        if !matches!(text(&event["type"]), "ADDED" | "MODIFIED" | "DELETED") {
            return;
        }
        let mut object = event["object"].take();
        object["metadata"]["managedFields"].take();
        let uid = text(&object["metadata"]["uid"]).to_owned();
        let mut namespaces = self.namespaces.borrow_mut();
        let copy = namespaces.entry(text(&object["metadata"]["namespace"]).to_owned()).or_default();
        copy.changes += 1;
        copy.history.entry(kind.kind.clone()).or_default().insert(uid.clone());
        if event["type"] == "DELETED" {
            copy.objects.remove(&uid);
        } else {
            copy.objects.insert(uid, object);
        }
    }
}

/// Returns a JSON value as a string, or an empty string if it has another type.
pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Returns the items of a JSON array, or an empty slice if the value has another type.
pub(super) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}
