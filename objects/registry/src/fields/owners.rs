//! Reads and writes the owners of an object's fields in `managedFields`.
//!
//! Invariants: each owner has exactly one entry, which is not empty. Entries are written in a fixed
//! order: appliers first, then by time and name.

use api_base::status::quoted;
use schema::Value;
use schema::apply::{Changes, FieldSet};
use serde_json::{Map, json};

use super::comparison::Comparisons;

/// The maximum number of `Update` entries in an object's `managedFields`.
const UPDATERS_MAX: usize = 10;
/// The manager name under which the oldest `Update` entries are merged.
const ANCIENT_CHANGES_MANAGER: &str = "ancient-changes";

/// The identity of a field manager in `managedFields`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FieldOwner {
    pub(crate) manager: String,
    /// Whether the operation is `Apply` rather than `Update`.
    pub(crate) applies: bool,
    pub(crate) api_version: String,
    /// The subresource that the manager wrote through. Empty for the main resource.
    pub(crate) subresource: String,
}

impl FieldOwner {
    /// Returns whether both values identify the same owner.
    fn is_same_owner(&self, other: &FieldOwner) -> bool {
        self.identity() == other.identity()
    }

    /// Returns the key that identifies an owner. An applier has the same key in every version.
    fn identity(&self) -> (&str, bool, &str, &str) {
        let version = if self.applies { "" } else { self.api_version.as_str() };
        (&self.manager, self.applies, &self.subresource, version)
    }

    /// Returns the sort key for conflicts. Compat: conflicts are sorted by the JSON text of their
    /// owners, so an owner with a subresource comes before one without.
    pub(super) fn conflict_order(&self) -> impl Ord + '_ {
        let (manager, applies, subresource, version) = self.identity();
        (manager, !applies, version, subresource.is_empty(), subresource)
    }

    /// Formats the owner for a conflict message.
    pub(super) fn describe(&self) -> String {
        let mut text = quoted(&self.manager);
        if !self.subresource.is_empty() {
            text.push_str(&format!(" with subresource {}", quoted(&self.subresource)));
        }
        if !self.applies {
            text.push_str(&format!(" using {}", self.api_version));
        }
        text
    }
}

/// One entry of `managedFields`: an owner and its fields.
#[derive(Clone, Debug)]
pub(super) struct Ownership {
    pub(super) owner: FieldOwner,
    pub(super) fields: FieldSet,
    /// The time at which the owner last changed its fields. Some entries have no time.
    pub(super) time: Option<String>,
}

/// The fault in an entry of `managedFields`.
#[derive(Debug, thiserror::Error)]
pub(super) enum InvalidOwner {
    #[error("operation must be `Apply` or `Update`")]
    Operation,
    #[error("apiVersion must not be empty")]
    NoVersion,
    #[error("missing fieldsType in managed fields entry {0}")]
    NoType(usize),
    #[error("invalid fields in managed fields entry {0}")]
    Fields(usize),
}

/// All owners of an object's fields.
#[derive(Clone, Debug, Default)]
pub(super) struct Owners(Vec<Ownership>);

impl Owners {
    /// Parses the `managedFields` of a stored object, skipping invalid entries.
    pub(super) fn from_stored(list: Value) -> Self {
        let Value::Array(list) = list else { return Self::default() };
        let read = |mut entry: Value| {
            let fields = entry.get_mut("fieldsV1").map(Value::take).unwrap_or_default();
            let fields = FieldSet::from_trusted(fields);
            Ownership { owner: parse_owner(&entry), fields, time: parse_time(&entry) }
        };
        Self::deduplicate(list.into_iter().map(read).collect())
    }

    /// Returns the owners in an object's `managedFields`.
    pub(super) fn from_object(object: &Value) -> Self {
        Self::from_stored(object["metadata"]["managedFields"].clone())
    }

    /// Parses the `managedFields` entries that a client sent.
    pub(super) fn read(list: &Value) -> Result<Self, InvalidOwner> {
        let read = |(index, entry): (usize, &Value)| {
            let text = |name: &str| entry[name].as_str().unwrap_or_default();
            if !matches!(text("operation"), "Apply" | "Update") {
                return Err(InvalidOwner::Operation);
            }
            if text("apiVersion").is_empty() {
                return Err(InvalidOwner::NoVersion);
            }
            let fields = match text("fieldsType") {
                "" => return Err(InvalidOwner::NoType(index)),
                "FieldsV1" => FieldSet::read(&entry["fieldsV1"]).ok(),
                _ => None,
            };
            let fields = fields.ok_or(InvalidOwner::Fields(index))?;
            Ok(Ownership { owner: parse_owner(entry), fields, time: parse_time(entry) })
        };
        let entries = list.as_array().into_iter().flatten().enumerate().map(read);
        entries.collect::<Result<_, _>>().map(Self::deduplicate)
    }

    /// Removes duplicate entries. If an owner has several entries, the last entry wins.
    fn deduplicate(mut entries: Vec<Ownership>) -> Self {
        entries.reverse();
        entries.sort_by(|a, b| a.owner.identity().cmp(&b.owner.identity()));
        entries.dedup_by(|a, b| a.owner.is_same_owner(&b.owner));
        Self(entries)
    }

    /// Serializes the owners as `managedFields`. Returns null if no field has an owner.
    pub(super) fn into_value(mut self) -> Value {
        if self.0.is_empty() {
            return Value::Null;
        }
        self.0.sort_by(|a, b| sort_key(a).cmp(&sort_key(b)));
        self.0.into_iter().map(to_entry).collect()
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

    /// Returns the entry of an owner.
    pub(super) fn get(&self, owner: &FieldOwner) -> Option<&Ownership> {
        self.0.iter().find(|it| it.owner.is_same_owner(owner))
    }

    /// Adds an owner's entry, replacing any existing entry of that owner.
    pub(super) fn put(&mut self, ownership: Ownership) {
        match self.0.iter_mut().find(|it| it.owner.is_same_owner(&ownership.owner)) {
            Some(existing) => *existing = ownership,
            None => self.0.push(ownership),
        }
    }

    /// Appends an entry, even if its owner already has one.
    pub(super) fn push(&mut self, ownership: Ownership) {
        self.0.push(ownership);
    }

    /// Removes and returns the entry of an owner.
    pub(super) fn remove(&mut self, owner: &FieldOwner) -> Option<Ownership> {
        let at = self.0.iter().position(|it| it.owner.is_same_owner(owner))?;
        Some(self.0.remove(at))
    }

    /// Drops owners that have no fields or whose API version is not served.
    pub(super) fn drop_empty_and_unserved(&mut self, comparisons: &Comparisons) {
        self.0.retain(|it| !it.fields.is_empty() && comparisons.has_version(&it.owner.api_version));
    }

    /// Returns the changed fields that belong to owners other than `except`, grouped by owner.
    pub(super) fn conflicts(
        &self,
        except: &FieldOwner,
        comparisons: &Comparisons,
    ) -> Vec<Ownership> {
        let others = self.0.iter().filter(|it| !it.owner.is_same_owner(except));
        let conflict = |it: &Ownership| {
            let changes = comparisons.for_version(&it.owner.api_version)?;
            let mut fields = it.fields.intersection(&changes.modified);
            fields.add(&it.fields.intersection(&changes.added));
            (!fields.is_empty()).then(|| Ownership { fields, ..it.clone() })
        };
        others.filter_map(conflict).collect()
    }

    /// Removes changed and deleted fields from all owners other than `except`.
    pub(super) fn remove_changed_fields(
        &mut self,
        except: Option<&FieldOwner>,
        comparisons: &Comparisons,
    ) {
        for it in &mut self.0 {
            if except.is_some_and(|except| it.owner.is_same_owner(except)) {
                continue;
            }
            let Some(changes) = comparisons.for_version(&it.owner.api_version) else { continue };
            let Changes { removed, modified, added } = changes;
            for set in [modified, added, removed] {
                it.fields.take(set);
            }
        }
        self.drop_empty_and_unserved(comparisons);
    }

    /// Merges the oldest `Update` entries of each API version until the number of entries is within
    /// the limit.
    pub(super) fn merge_oldest(&mut self) {
        let count = self.0.iter().filter(|it| !it.owner.applies).count();
        let mut surplus = count.saturating_sub(UPDATERS_MAX);
        if surplus == 0 {
            return;
        }
        let (mut all, mut updaters): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.0).into_iter().partition(|it| it.owner.applies);
        updaters.sort_by(|a, b| sort_key(a).cmp(&sort_key(b)));
        let mut oldest: Vec<Ownership> = Vec::new();
        for it in updaters {
            let version = &it.owner.api_version;
            let joined = oldest.iter_mut().find(|old| old.owner.api_version == *version);
            match joined {
                _ if surplus == 0 => all.push(it),
                None => oldest.push(it),
                Some(joined) => {
                    ANCIENT_CHANGES_MANAGER.clone_into(&mut joined.owner.manager);
                    joined.owner.subresource.clear();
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

/// Returns the sort key of an entry.
fn sort_key(it: &Ownership) -> (bool, &str, &str, &str, &str) {
    // Entries without a time sort as the Unix epoch.
    let time = it.time.as_deref().unwrap_or("1970-01-01T00:00:00Z");
    let FieldOwner { manager, applies, api_version, subresource } = &it.owner;
    (!applies, time, manager, api_version, subresource)
}

fn parse_owner(entry: &Value) -> FieldOwner {
    let text = |name: &str| entry[name].as_str().unwrap_or_default().to_owned();
    FieldOwner {
        manager: text("manager"),
        applies: entry["operation"] == "Apply",
        api_version: text("apiVersion"),
        subresource: text("subresource"),
    }
}

fn parse_time(entry: &Value) -> Option<String> {
    entry["time"].as_str().map(str::to_owned)
}

fn to_entry(it: Ownership) -> Value {
    let FieldOwner { manager, applies, api_version, subresource } = it.owner;
    let mut entry = Map::new();
    let mut put = |name: &str, value: Value| entry.insert(name.to_owned(), value);
    put("apiVersion", api_version.into());
    put("fieldsType", "FieldsV1".into());
    put("fieldsV1", it.fields.into_value());
    if !manager.is_empty() {
        put("manager", manager.into());
    }
    put("operation", if applies { json!("Apply") } else { json!("Update") });
    if !subresource.is_empty() {
        put("subresource", subresource.into());
    }
    if let Some(time) = it.time {
        put("time", time.into());
    }
    Value::Object(entry)
}
