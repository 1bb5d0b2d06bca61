//! The owners of an object's fields, read from `managedFields` and written to them.
//!
//! Invariants: an owner has one entry, and fields in it; entries are written in one order: those of
//! appliers first, then by time and name.

use schema::Value;
use schema::apply::{Changes, FieldSet};
use serde_json::{Map, json};

use super::comparison::Comparisons;
use crate::status::quoted;

/// How many entries of updates an object may have.
const UPDATERS_MAX: usize = 10;
/// The manager into which the oldest updaters are merged.
const ANCIENT: &str = "ancient-changes";

/// A field manager.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FieldOwner {
    pub(crate) manager: String,
    /// Whether by applying, not by updates.
    pub(crate) applies: bool,
    pub(crate) api_version: String,
    /// The subresource; empty for the resource itself.
    pub(crate) door: String,
}

impl FieldOwner {
    /// Whether both are the same.
    fn is(&self, other: &FieldOwner) -> bool {
        self.identity() == other.identity()
    }

    /// The key of an owner. An applier has the same key in every version.
    fn identity(&self) -> (&str, bool, &str, &str) {
        let version = if self.applies { "" } else { self.api_version.as_str() };
        (&self.manager, self.applies, &self.door, version)
    }

    /// Compat: conflicts are sorted by the JSON text of their owners, where a subresource comes
    /// before none.
    pub(super) fn conflict_order(&self) -> impl Ord + '_ {
        let (manager, applies, subresource, version) = self.identity();
        (manager, !applies, version, subresource.is_empty(), subresource)
    }

    /// As a refusal names them.
    pub(super) fn said(&self) -> String {
        let mut text = quoted(&self.manager);
        if !self.door.is_empty() {
            text.push_str(&format!(" with subresource {}", quoted(&self.door)));
        }
        if !self.applies {
            text.push_str(&format!(" using {}", self.api_version));
        }
        text
    }
}

/// The fields of one owner.
#[derive(Clone, Debug)]
pub(super) struct Ownership {
    pub(super) owner: FieldOwner,
    pub(super) fields: FieldSet,
    /// When the fields changed last; some have no time.
    pub(super) time: Option<String>,
}

/// All owners of an object's fields.
#[derive(Clone, Debug, Default)]
pub(super) struct Owners(Vec<Ownership>);

impl Owners {
    /// Reads the owners of a stored object, skipping invalid entries.
    pub(super) fn of_stored(list: Value) -> Self {
        let Value::Array(list) = list else { return Self::default() };
        let read = |mut entry: Value| {
            let fields = entry.get_mut("fieldsV1").map(Value::take).unwrap_or_default();
            let fields = FieldSet::of_own(fields);
            Ownership { owner: owner(&entry), fields, time: time(&entry) }
        };
        Self::once_each(list.into_iter().map(read).collect())
    }

    /// Of an object that has some.
    pub(super) fn of(object: &Value) -> Self {
        Self::of_stored(object["metadata"]["managedFields"].clone())
    }

    /// As a client wrote them.
    ///
    /// Returns `None` if an entry is invalid.
    pub(super) fn read(list: &Value) -> Option<Self> {
        let read = |entry: &Value| {
            let is_known = matches!(entry["operation"].as_str(), Some("Apply" | "Update"));
            let has_version = entry["apiVersion"].as_str().is_some_and(|text| !text.is_empty());
            if !is_known || !has_version || entry["fieldsType"] != "FieldsV1" {
                return None;
            }
            let fields = FieldSet::read(&entry["fieldsV1"]).ok()?;
            Some(Ownership { owner: owner(entry), fields, time: time(entry) })
        };
        let entries = list.as_array().into_iter().flatten().map(read);
        entries.collect::<Option<_>>().map(Self::once_each)
    }

    /// Of an owner with several entries the last counts.
    fn once_each(mut entries: Vec<Ownership>) -> Self {
        entries.reverse();
        entries.sort_by(|a, b| a.owner.identity().cmp(&b.owner.identity()));
        entries.dedup_by(|a, b| a.owner.is(&b.owner));
        Self(entries)
    }

    /// The value of `managedFields`; null if no field has an owner.
    pub(super) fn into_value(mut self) -> Value {
        if self.0.is_empty() {
            return Value::Null;
        }
        self.0.sort_by(|a, b| key(a).cmp(&key(b)));
        self.0.into_iter().map(write).collect()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Ownership> {
        self.0.iter()
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Ownership> {
        self.0.iter_mut()
    }

    /// What an owner has.
    pub(super) fn get(&self, owner: &FieldOwner) -> Option<&Ownership> {
        self.0.iter().find(|it| it.owner.is(owner))
    }

    /// Gives an owner these fields instead of what they had.
    pub(super) fn put(&mut self, ownership: Ownership) {
        match self.0.iter_mut().find(|it| it.owner.is(&ownership.owner)) {
            Some(there) => *there = ownership,
            None => self.0.push(ownership),
        }
    }

    /// Adds an entry as it is, also of an owner that has one.
    pub(super) fn push(&mut self, ownership: Ownership) {
        self.0.push(ownership);
    }

    /// Takes an owner out.
    pub(super) fn remove(&mut self, owner: &FieldOwner) -> Option<Ownership> {
        let at = self.0.iter().position(|it| it.owner.is(owner))?;
        Some(self.0.remove(at))
    }

    /// Drops owners without fields, and those of a version that is no longer served.
    pub(super) fn drop_bare(&mut self, comparisons: &Comparisons) {
        self.0.retain(|it| !it.fields.is_empty() && comparisons.knows(&it.owner.api_version));
    }

    /// What others own of the fields that changed.
    pub(super) fn conflicts(
        &self,
        except: &FieldOwner,
        comparisons: &Comparisons,
    ) -> Vec<Ownership> {
        let others = self.0.iter().filter(|it| !it.owner.is(except));
        let conflict = |it: &Ownership| {
            let changes = comparisons.of(&it.owner.api_version)?;
            let mut fields = it.fields.shared(&changes.modified);
            fields.add(&it.fields.shared(&changes.added));
            (!fields.is_empty()).then(|| Ownership { fields, ..it.clone() })
        };
        others.filter_map(conflict).collect()
    }

    /// Removes changed and deleted fields from all owners other than `except`.
    pub(super) fn give_up(&mut self, except: Option<&FieldOwner>, comparisons: &Comparisons) {
        for it in &mut self.0 {
            if except.is_some_and(|except| it.owner.is(except)) {
                continue;
            }
            let Some(changes) = comparisons.of(&it.owner.api_version) else { continue };
            let Changes { removed, modified, added } = changes;
            for set in [modified, added, removed] {
                it.fields.take(set);
            }
        }
        self.drop_bare(comparisons);
    }

    /// Joins the oldest entries of updates, version by version, until there are few enough.
    pub(super) fn join_oldest(&mut self) {
        let count = self.0.iter().filter(|it| !it.owner.applies).count();
        let mut surplus = count.saturating_sub(UPDATERS_MAX);
        if surplus == 0 {
            return;
        }
        let (mut all, mut updaters): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.0).into_iter().partition(|it| it.owner.applies);
        updaters.sort_by(|a, b| key(a).cmp(&key(b)));
        let mut oldest: Vec<Ownership> = Vec::new();
        for it in updaters {
            let version = &it.owner.api_version;
            let joined = oldest.iter_mut().find(|old| old.owner.api_version == *version);
            match joined {
                _ if surplus == 0 => all.push(it),
                None => oldest.push(it),
                Some(joined) => {
                    ANCIENT.clone_into(&mut joined.owner.manager);
                    joined.owner.door.clear();
                    joined.fields.add(&it.fields);
                    joined.time = it.time;
                    surplus -= 1;
                }
            }
        }
        all.extend(oldest);
        self.0 = all;
    }
}

/// What entries are ordered by.
fn key(it: &Ownership) -> (bool, &str, &str, &str, &str) {
    // Those without a time are from the beginning of all times.
    let time = it.time.as_deref().unwrap_or("1970-01-01T00:00:00Z");
    let FieldOwner { manager, applies, api_version, door } = &it.owner;
    (!applies, time, manager, api_version, door)
}

fn owner(entry: &Value) -> FieldOwner {
    let text = |name: &str| entry[name].as_str().unwrap_or_default().to_owned();
    FieldOwner {
        manager: text("manager"),
        applies: entry["operation"] == "Apply",
        api_version: text("apiVersion"),
        door: text("subresource"),
    }
}

fn time(entry: &Value) -> Option<String> {
    entry["time"].as_str().map(str::to_owned)
}

fn write(it: Ownership) -> Value {
    let FieldOwner { manager, applies, api_version, door } = it.owner;
    let mut entry = Map::new();
    let mut put = |name: &str, value: Value| entry.insert(name.to_owned(), value);
    put("apiVersion", api_version.into());
    put("fieldsType", "FieldsV1".into());
    put("fieldsV1", it.fields.into_value());
    if !manager.is_empty() {
        put("manager", manager.into());
    }
    put("operation", if applies { json!("Apply") } else { json!("Update") });
    if !door.is_empty() {
        put("subresource", door.into());
    }
    if let Some(time) = it.time {
        put("time", time.into());
    }
    Value::Object(entry)
}
