//! The contract between the generic registry and a kind: the kind's defaults, the fields that a
//! write may change, and its validation.
//!
//! A kind is described by one [`Kind`] value. Anything that the value leaves out has the generic
//! behaviour, so a kind without such a value is still served. All hooks are pure functions of their
//! arguments.
//!
//! `stages.rs` calls the hooks, and defines their order.
//!
//! Must not know: any specific kind, storage, HTTP.

use api_base::status::FieldErrors;
use api_base::tables::Printer;
use api_base::validation::at::At;
use api_base::validation::metadata;
use schema::Value;
use serde_json::Map;

use super::behaviour::{Behaviour, Generic};
use super::deletion::{self, Deletion};
use super::rules::ResourceRule;

pub use api_base::validation::metadata::NameRule;

/// Everything that the server knows about a kind in addition to its schema.
#[derive(Clone, Copy)]
pub struct Kind {
    /// The API group. Empty for the core group.
    pub group: &'static str,
    /// The name of the kind, such as `Deployment`.
    pub name: &'static str,
    /// The kind's defaulting, preparation and validation hooks.
    pub hooks: Hooks,
    /// The special rules of the kind's resource.
    pub rule: ResourceRule,
    /// The printer that renders the kind's objects as a table.
    pub printer: Printer,
    /// The conversions for versions whose schema differs from the stored version.
    pub conversions: &'static [Conversion],
    /// The subresources that update one part of an object.
    pub parts: &'static [ObjectPart],
    /// The kind's logic that needs more than the written object.
    pub behaviour: &'static dyn Behaviour,
}

impl Kind {
    /// Creates a kind with the generic behaviour.
    pub const fn of(group: &'static str, name: &'static str) -> Self {
        Self {
            group,
            name,
            hooks: GENERIC,
            rule: ResourceRule::BASE,
            printer: Printer::CREATION,
            conversions: &[],
            parts: &[],
            behaviour: &Generic,
        }
    }
}

/// A subresource that updates one part of an object, such as the ephemeral containers of a running
/// pod.
#[derive(Debug, Clone, Copy)]
pub struct ObjectPart {
    /// The name of the subresource.
    pub name: &'static str,
    /// Copies all fields outside this part from the old object.
    pub keep_others: fn(&mut Value, &Value),
    /// Validates an update through this subresource.
    pub validate: fn(&At, &At, &mut FieldErrors),
}

/// A function that converts an object from one version to another, in place.
pub type Convert = fn(&mut Map<String, Value>);

/// The conversions for a version whose schema differs from the stored version.
#[derive(Clone, Copy, Debug)]
pub struct Conversion {
    /// The API version, without the group.
    pub version: &'static str,
    /// Converts an object from this version to the stored version.
    pub to_stored: Convert,
    /// Converts an object from the stored version to this version.
    pub from_stored: Convert,
}

/// A version of a kind that may exist in a store, but that Engram does not write.
#[derive(Clone, Copy, Debug)]
pub struct OldVersion {
    /// The `apiVersion` that stored objects may have.
    pub api_version: &'static str,
    /// The kind of these objects.
    pub kind: &'static str,
    /// Converts a normalized object to the version that Engram stores.
    pub convert: fn(&mut Value),
    /// Whether kube-apiserver still writes this version, in which case its objects need no
    /// migration.
    pub is_still_written: bool,
}

/// The table of kinds that have logic beyond their schema.
#[derive(Clone, Copy)]
pub struct Kinds {
    kinds: &'static [Kind],
    more_kinds: &'static [Kind],
    old_versions: &'static [OldVersion],
}

impl std::fmt::Debug for Kinds {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.iter().map(|kind| (kind.group, kind.name))).finish()
    }
}

impl Kinds {
    /// Creates a table of the given kinds.
    pub const fn new(kinds: &'static [Kind]) -> Self {
        Self { kinds, more_kinds: &[], old_versions: &[] }
    }

    /// Adds kinds that the server implements itself.
    #[must_use]
    pub const fn with_more_kinds(self, more_kinds: &'static [Kind]) -> Self {
        Self { more_kinds, ..self }
    }

    fn iter(&self) -> impl Iterator<Item = &'static Kind> + use<> {
        self.kinds.iter().chain(self.more_kinds)
    }

    /// Adds the versions that are no longer served, but may still be stored.
    pub const fn with_old_versions(self, old_versions: &'static [OldVersion]) -> Self {
        Self { old_versions, ..self }
    }

    pub(crate) fn old_version(&self, kind: &str, api_version: &str) -> Option<&'static OldVersion> {
        self.old_versions.iter().find(|old| old.kind == kind && old.api_version == api_version)
    }

    /// Returns the description of a kind, or the generic description if the kind is not in the
    /// table.
    pub fn get(&self, group: &str, name: &str) -> &'static Kind {
        static GENERIC_KIND: Kind = Kind::of("", "");
        let found = self.iter().find(|kind| kind.name == name && kind.group == group);
        found.unwrap_or(&GENERIC_KIND)
    }
}

/// The user who creates an object.
#[derive(Clone, Copy, Debug)]
pub struct Requester<'a> {
    /// The user name.
    pub name: &'a str,
    /// The user's UID, which is often empty.
    pub uid: &'a str,
    /// The user's groups.
    pub groups: &'a [String],
    /// The user's extra attributes.
    pub extra: &'a [(String, Vec<String>)],
}

/// The functions with which a kind customizes the generic registry.
#[derive(Clone, Copy)]
pub struct Hooks {
    /// The rule for valid object names.
    pub name: NameRule,
    /// Applies defaults to an object from a client or from the store.
    pub default: fn(&mut Value),
    /// Applies the defaults that only a stored object can lack. A write sets these fields at a
    /// later stage.
    pub default_stored: fn(&mut Value),
    /// Records the requesting user in the object, for kinds that store that user.
    pub record_requester: fn(&mut Value, &Requester),
    /// Removes the fields whose feature gate is off in Kubernetes, before every write. The second
    /// argument is the old object, or null.
    pub drop_disabled_fields: fn(&mut Value, &Value),
    /// Returns warnings for an update of the status.
    pub status_warnings: fn(&At) -> Vec<String>,
    /// Returns warnings for a new object before `prepare_create` rewrites it.
    pub early_warnings: fn(&Value) -> Vec<String>,
    /// Drops the fields that a client may not set on create, and adds the fields that the server
    /// sets.
    pub prepare_create: fn(&mut Value),
    /// Copies from the old object the fields that an update may not change. The registry itself
    /// handles the generic rules, such as keeping the status and incrementing the generation.
    pub prepare_update: fn(&mut Value, &Value),
    /// Prepares a status update, in which all fields other than the status are kept from the old
    /// object.
    pub prepare_status: fn(&mut Value, &Value),
    /// Returns warnings for a new object, or for an update if the old object is given as the second
    /// argument.
    pub warnings: fn(&Value, Option<&Value>) -> Vec<String>,
    /// Decides the effect of a delete request on an object.
    pub deletion: Deletion,
    /// Whether a finalizer without a domain must be one of Kubernetes' standard finalizers.
    pub known_finalizers: bool,
    /// Validates everything in a new object except its metadata.
    pub create: fn(&At, &mut FieldErrors),
    /// Validates an update. The second argument is the old object.
    pub update: fn(&At, &At, &mut FieldErrors),
    /// Validates an update through the `status` subresource.
    pub status: fn(&At, &At, &mut FieldErrors),
}

/// The hooks of a kind without any special logic.
pub const GENERIC: Hooks = Hooks {
    name: NameRule::PathSegment,
    default: |_| {},
    default_stored: |_| {},
    record_requester: |_, _| {},
    drop_disabled_fields: |_, _| {},
    status_warnings: |_| Vec::new(),
    early_warnings: |_| Vec::new(),
    prepare_create: |_| {},
    prepare_update: |_, _| {},
    prepare_status: |_, _| {},
    warnings: |_, _| Vec::new(),
    deletion: deletion::default_deletion,
    known_finalizers: true,
    create: |_, _| {},
    update: |_, _, _| {},
    status: |_, _, _| {},
};

/// The hooks of a kind whose only special rule is that names must be DNS subdomains.
pub const NAMED: Hooks = Hooks { name: NameRule::Subdomain, ..GENERIC };

impl Hooks {
    /// Validates a defaulted and prepared object for a create.
    pub fn validate_create(&self, object: &At, namespaced: bool, errors: &mut FieldErrors) {
        metadata::validate(&object.at("metadata"), self.name, namespaced, errors);
        self.validate_finalizers(object, errors);
        (self.create)(object, errors);
        errors.dedup();
    }

    /// Validates an update of `old` to `new`.
    pub fn validate_update(&self, new: &At, old: &At, namespaced: bool, errors: &mut FieldErrors) {
        self.validate_change(self.update, new, old, namespaced, errors);
    }

    /// Validates an update through the `status` subresource.
    pub fn validate_status_update(
        &self,
        new: &At,
        old: &At,
        namespaced: bool,
        errors: &mut FieldErrors,
    ) {
        self.validate_change(self.status, new, old, namespaced, errors);
    }

    /// Validates an update through a subresource for one part of the object.
    pub fn validate_part(
        &self,
        part: &ObjectPart,
        new: &At,
        old: &At,
        namespaced: bool,
        errors: &mut FieldErrors,
    ) {
        self.validate_change(part.validate, new, old, namespaced, errors);
    }

    fn validate_change(
        &self,
        own: fn(&At, &At, &mut FieldErrors),
        new: &At,
        old: &At,
        namespaced: bool,
        errors: &mut FieldErrors,
    ) {
        let metadata = new.at("metadata");
        metadata::validate(&metadata, NameRule::PathSegment, namespaced, errors);
        metadata::validate_update(&metadata, &old.at("metadata"), errors);
        self.validate_finalizers(new, errors);
        own(new, old, errors);
        errors.dedup();
    }

    fn validate_finalizers(&self, object: &At, errors: &mut FieldErrors) {
        if self.known_finalizers {
            metadata::known_finalizers(&object.at("metadata.finalizers"), errors);
        }
    }
}
