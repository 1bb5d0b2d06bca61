//! Tracks the names that CRDs use, so that two CRDs in the same group never share a name.
//!
//! Invariant: the accepted names of CRDs count as in use, and a CRD keeps a name as long as it
//! requests that name. Must not know: any part of a CRD other than its names.

use std::collections::{HashMap, HashSet};

use api_base::status::{aggregated, quoted};
use api_base::tables::read::{text, texts};
use schema::Value;
use serde_json::json;

/// An index of the resource names and kind names that each CRD uses.
#[derive(Debug, Default)]
pub struct TakenNames {
    /// The owners of resource names, keyed by group and then by name.
    resources: HashMap<String, Owners>,
    kinds: HashMap<String, Owners>,
    /// The resource names and kind names of each CRD.
    by_definition: HashMap<String, Vec<String>>,
}

/// The CRDs that use each name. Two CRDs can briefly share a name if two servers accept it
/// concurrently.
type Owners = HashMap<String, HashSet<String>>;

/// The names that are accepted for a CRD, and the conflict that blocks its other requested names,
/// if any.
pub(crate) struct Acceptance {
    pub(crate) names: Value,
    /// The reason and message of the name conflict, if there is a conflict.
    pub(crate) conflict: Option<(&'static str, String)>,
}

impl TakenNames {
    /// Records a CRD's accepted names, and releases the names that it used before.
    pub fn put(&mut self, definition: &str, group: &str, names: &Value) {
        self.remove(definition, group);
        let own = self.by_definition.entry(definition.to_owned()).or_default();
        let mut claim = |owners: &mut HashMap<String, Owners>, name: &str| {
            if !name.is_empty() {
                own.push(name.to_owned());
                let owners = owners.entry(group.to_owned()).or_default();
                owners.entry(name.to_owned()).or_default().insert(definition.to_owned());
            }
        };
        let resources = [text(names, "plural"), text(names, "singular")];
        for name in resources.into_iter().chain(texts(names, "shortNames")) {
            claim(&mut self.resources, name);
        }
        for name in ["kind", "listKind"] {
            claim(&mut self.kinds, text(names, name));
        }
    }

    /// Releases all names of a CRD.
    pub fn remove(&mut self, definition: &str, group: &str) {
        let own = self.by_definition.remove(definition).unwrap_or_default();
        for owners in [&mut self.resources, &mut self.kinds] {
            let Some(group_names) = owners.get_mut(group) else { continue };
            for name in &own {
                let Some(owners) = group_names.get_mut(name) else { continue };
                owners.remove(definition);
                if owners.is_empty() {
                    group_names.remove(name);
                }
            }
            if group_names.is_empty() {
                owners.remove(group);
            }
        }
    }

    /// Decides which of the names that a CRD requests are accepted, given the names that it already
    /// has.
    pub(crate) fn accept_names(
        &self,
        definition: &str,
        group: &str,
        requested: &Value,
        current: &Value,
    ) -> Acceptance {
        let is_taken = |owners: &HashMap<String, Owners>, name: &str| {
            let owners = owners.get(group).and_then(|owners| owners.get(name));
            owners.is_some_and(|owners| owners.iter().any(|owner| owner != definition))
        };
        let in_use = |name: &str| format!("{} is already in use", quoted(name));
        let mut accepted = Acceptance { names: current.clone(), conflict: None };
        if !accepted.names.is_object() {
            accepted.names = json!({});
        }
        for (field, reason, owners) in [
            ("plural", "PluralConflict", &self.resources),
            ("singular", "SingularConflict", &self.resources),
            ("shortNames", "ShortNamesConflict", &self.resources),
            ("kind", "KindConflict", &self.kinds),
            ("listKind", "ListKindConflict", &self.kinds),
        ] {
            let known = texts(current, field);
            let name = text(requested, field);
            let conflict = match field {
                "shortNames" => {
                    let new =
                        texts(requested, field).into_iter().filter(|name| !known.contains(name));
                    aggregated(new.filter(|name| is_taken(owners, name)).map(in_use))
                }
                _ if name == text(current, field) || !is_taken(owners, name) => None,
                _ => Some(in_use(name)),
            };
            match conflict {
                Some(conflict) => accepted.conflict = Some((reason, conflict)),
                None => copy_field(&mut accepted.names, requested, field),
            }
        }
        copy_field(&mut accepted.names, requested, "categories");
        accepted
    }
}

fn copy_field(names: &mut Value, requested: &Value, field: &str) {
    api_base::validation::edit::take_from(names, requested, field);
}
