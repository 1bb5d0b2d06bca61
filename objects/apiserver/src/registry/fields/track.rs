//! Tracks owners on create, update and patch: the writer owns exactly the fields that it changes.

use std::sync::LazyLock;

use schema::Value;
use schema::apply::{FieldSet, settled};
use serde_json::json;

use super::Author;
use super::comparison::Comparisons;
use super::owners::{FieldOwner, Owners, Ownership};
use crate::registry::object;
use crate::registry::options::CreateOptions;
use crate::registry::request::{RequestContext, Target};
use crate::registry::served_resource::ServedResource;
use crate::registry::serving::Registry;

/// Fields that never have an owner.
static UNOWNED_FIELDS: LazyLock<FieldSet> = LazyLock::new(|| {
    let of_metadata = [
        "name",
        "namespace",
        "creationTimestamp",
        "selfLink",
        "uid",
        "clusterName",
        "generation",
        "managedFields",
        "resourceVersion",
    ];
    let mut fields = FieldSet::default();
    for top in ["apiVersion", "kind", "metadata"] {
        fields.add(&FieldSet::of_path(&[top]));
    }
    for name in of_metadata {
        fields.add(&FieldSet::of_path(&["metadata", name]));
    }
    fields
});

/// Writes an empty list of owners as one empty owner, which means the same and is still there when
/// the object was read by its type: all are forgotten.
pub(crate) fn mark_reset(object: &mut Value) {
    let list = object.get_mut("metadata").and_then(|metadata| metadata.get_mut("managedFields"));
    if let Some(Value::Array(list)) = list
        && list.is_empty()
    {
        list.push(json!({}));
    }
}

impl Registry {
    /// Sets the field owners of a new object.
    pub(crate) async fn track_new(
        &self,
        context: &RequestContext,
        target: &Target,
        options: &CreateOptions,
        new: &mut Value,
    ) {
        let author = Author::of(context, target, &options.field_manager, self.seams().now_text());
        let row = &target.resource;
        if !row.has_converter() {
            return self.track(row, &author, None, new);
        }
        // The object may come with owners in other versions, from a backup for example.
        let sent = new.clone();
        let track = || {
            new.clone_from(&sent);
            self.track(row, &author, None, new);
        };
        row.with_conversions(track).await;
    }

    /// Writes into an object who owns its fields after a write: `new` replaces `old`, or is
    /// created. Both are in the stored version.
    pub(crate) fn track(
        &self,
        row: &ServedResource,
        author: &Author,
        old: Option<&Value>,
        new: &mut Value,
    ) {
        let given = object::metadata_mut(new).remove("managedFields").unwrap_or_default();
        let known = old.map_or(&Value::Null, |old| &old["metadata"]["managedFields"]);
        let owners = claimed(&author.door, given, known);
        // Compat: ownership is unknown for an object that has no owners.
        if owners.is_empty() && old.is_some() {
            return;
        }
        let list = self.tracked(row, author, owners, old, new).unwrap_or_else(|| known.clone());
        object::set(new, "managedFields", list);
    }

    /// The owners after a write; none if the objects cannot be compared.
    pub(super) fn tracked(
        &self,
        row: &ServedResource,
        author: &Author,
        mut owners: Owners,
        old: Option<&Value>,
        new: &Value,
    ) -> Option<Value> {
        let comparisons = self.compare(row, &author.door, &owners, old, new).ok()?;
        self.settle_owners(row, &mut owners);
        let owner = author.owner(false, &row.facts.api_version());
        update(&mut owners, owner, &author.now, comparisons);
        Some(owners.into_value())
    }

    /// Owners of parts of what is one value now own all of it.
    pub(super) fn settle_owners(&self, row: &ServedResource, owners: &mut Owners) {
        for it in owners.iter_mut() {
            let Some(row) = self.in_version(row, &it.owner.api_version) else { continue };
            let layout = row.layout();
            if let Some(fields) = settled(layout, &it.fields) {
                it.fields = fields;
            }
        }
    }
}

/// The owners from which a write begins: those that the client sent, if they are some.
fn claimed(door: &str, given: Value, known: &Value) -> Owners {
    if given == *known {
        return Owners::of_stored(given);
    }
    if !door.is_empty() || given.is_null() {
        return Owners::of_stored(known.clone());
    }
    if given.as_array().is_some_and(|list| *list == [json!({})]) {
        return Owners::default();
    }
    match Owners::read(&given) {
        Some(owners) if !owners.is_empty() => owners,
        _ => Owners::of_stored(known.clone()),
    }
}

/// An updater takes the fields that it changes from all other owners.
fn update(owners: &mut Owners, owner: FieldOwner, now: &str, comparisons: Comparisons) {
    owners.give_up(None, &comparisons);
    let Some(changes) = comparisons.into_version(&owner.api_version) else { return };
    let mut fields = changes.added;
    fields.add(&changes.modified);
    remove_unowned(&mut fields);
    if !fields.is_empty() {
        if let Some(had) = owners.get(&owner) {
            fields.add(&had.fields);
        }
        owners.put(Ownership { owner, fields, time: Some(now.to_owned()) });
    }
    owners.join_oldest();
}

/// Removes the fields that never have an owner.
pub(super) fn remove_unowned(fields: &mut FieldSet) {
    fields.take(&UNOWNED_FIELDS);
}

/// The owners for an object that has none: a placeholder owns all its existing fields.
pub(super) fn stand_in(
    registry: &Registry,
    row: &ServedResource,
    author: &Author,
    live: &Value,
) -> Owners {
    const BEFORE: &str = "before-first-apply";
    let author = Author { manager: BEFORE.to_owned(), ..author.clone() };
    let list = registry.tracked(row, &author, Owners::default(), None, live);
    Owners::of_stored(list.unwrap_or_default())
}
