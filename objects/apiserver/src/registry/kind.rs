//! The contract between the generic registry and a kind: its defaults, what a write may touch, and
//! what makes it valid.
//!
//! A kind is one value of [`Kind`]; what it leaves out is the generic behaviour, so that a kind
//! without one is still served. All hooks are pure functions of the objects they are given.
//!
//! The order of a create: decode and normalise, `default`, `admission`, `asked_by`, then the
//! registry fills the system metadata (name, namespace, uid, creationTimestamp), then
//! `prepare_create`, `validate_create`, `warnings`. Of an update: decode, `default`,
//! `prepare_update` (or `prepare_status`), the registry keeps the system metadata,
//! `validate_update` (or `validate_status_update`), `warnings`.
//!
//! Must not know: any kind, storage, HTTP.

use schema::Value;
use serde_json::Map;

use super::behaviour::{Behaviour, Generic};
use super::deletion::{self, Deletion};
use super::rules::ResourceRule;
use crate::status::FieldErrors;
use crate::tables::Printer;
use crate::validation::at::At;
use crate::validation::metadata;

pub use crate::validation::metadata::NameRule;

/// What the server knows of a kind besides its schema.
#[derive(Clone, Copy)]
pub struct Kind {
    /// The group, empty for core.
    pub group: &'static str,
    /// The kind, as `Deployment`.
    pub name: &'static str,
    /// Its defaults, and what makes it valid.
    pub hooks: Hooks,
    /// What is special about its resource.
    pub rule: ResourceRule,
    /// How its objects are shown as a table.
    pub printer: Printer,
    /// Its versions that have another shape than the stored one.
    pub conversions: &'static [Conversion],
    /// The subresources by which a part of its objects is changed.
    pub parts: &'static [ObjectPart],
    /// What it does by looking at more than the written object.
    pub behaviour: &'static dyn Behaviour,
}

impl Kind {
    /// A kind with the generic behaviour.
    pub(crate) const fn of(group: &'static str, name: &'static str) -> Self {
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

/// A subresource by which a part of an object is changed, such as the containers that are added to
/// a running pod.
#[derive(Clone, Copy)]
pub struct ObjectPart {
    /// The name of the subresource.
    pub name: &'static str,
    /// Takes everything but the part from the old object.
    pub(crate) keep_others: fn(&mut Value, &Value),
    /// What makes the object valid.
    pub(crate) validate: fn(&At, &At, &mut FieldErrors),
}

/// Changes an object from one version to another, in place.
pub type Convert = fn(&mut Map<String, Value>);

/// A version whose shape is not that of the stored one.
#[derive(Clone, Copy, Debug)]
pub struct Conversion {
    /// The version.
    pub version: &'static str,
    /// To the stored one.
    pub to_stored: Convert,
    /// From the stored one.
    pub from_stored: Convert,
}

/// A version of a kind that a store may hold, and that Engram does not write.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OldVersion {
    pub(crate) api_version: &'static str,
    pub(crate) kind: &'static str,
    /// Converts a normalized object to the version that Engram stores.
    pub(crate) convert: fn(&mut Value),
    /// Whether kube-apiserver writes this version, so that its objects need no migration.
    pub(crate) is_still_written: bool,
}

/// The kinds of which a server knows more than their schema.
#[derive(Clone, Copy)]
pub struct Kinds {
    kinds: &'static [Kind],
    old_versions: &'static [OldVersion],
}

impl std::fmt::Debug for Kinds {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.kinds.iter().map(|kind| (kind.group, kind.name))).finish()
    }
}

impl Kinds {
    /// These kinds.
    pub const fn new(kinds: &'static [Kind]) -> Self {
        Self { kinds, old_versions: &[] }
    }

    pub(crate) const fn with_old_versions(self, old_versions: &'static [OldVersion]) -> Self {
        Self { old_versions, ..self }
    }

    pub(crate) fn old_version(&self, kind: &str, api_version: &str) -> Option<&'static OldVersion> {
        self.old_versions.iter().find(|old| old.kind == kind && old.api_version == api_version)
    }

    /// What is known of a kind: the generic behaviour, if nothing else is.
    pub fn get(&self, group: &str, name: &str) -> &'static Kind {
        static GENERIC_KIND: Kind = Kind::of("", "");
        let found = self.kinds.iter().find(|kind| kind.name == name && kind.group == group);
        found.unwrap_or(&GENERIC_KIND)
    }
}

/// The user who creates an object.
#[derive(Clone, Copy, Debug)]
pub struct Requester<'a> {
    /// The name of the user.
    pub name: &'a str,
    /// The uid of the user, often empty.
    pub uid: &'a str,
    /// The groups of the user.
    pub groups: &'a [String],
    /// What else is known of the user.
    pub extra: &'a [(String, Vec<String>)],
}

/// What an admission plugin adds to the objects of one kind.
#[derive(Clone, Copy)]
pub struct OwnAdmission {
    /// Kubernetes' name of the plugin.
    pub(crate) plugin: &'static str,
    /// Whether it looks at updates too.
    pub(crate) of_updates: bool,
    pub(crate) fill: fn(&mut Value),
}

impl OwnAdmission {
    pub(crate) const fn of_creations(plugin: &'static str, fill: fn(&mut Value)) -> Self {
        Self { plugin, of_updates: false, fill }
    }

    pub(crate) const fn of_writes(plugin: &'static str, fill: fn(&mut Value)) -> Self {
        Self { plugin, of_updates: true, fill }
    }
}

/// What a kind adds to the generic registry.
#[derive(Clone, Copy)]
pub struct Hooks {
    /// What its objects may be called.
    pub name: NameRule,
    /// Fills what the client left out, and what a stored object lacks.
    pub default: fn(&mut Value),
    /// Fills what only a stored object can lack: a write sets these fields at a later stage.
    pub default_stored: fn(&mut Value),
    /// What a default admission plugin adds without looking at other objects; what looks at others
    /// is a part of the kind's behaviour.
    pub admission: OwnAdmission,
    /// Records the requesting user, for kinds that store it.
    pub asked_by: fn(&mut Value, &Requester),
    /// Warnings for a new object, before `prepare_create` rewrites it.
    pub early_warnings: fn(&Value) -> Vec<String>,
    /// Drops what a client may not set on create, adds what the server sets.
    pub prepare_create: fn(&mut Value),
    /// Takes from the old object what an update may not set. The generic rule of the row (status
    /// kept, generation counted) is the registry's.
    pub prepare_update: fn(&mut Value, &Value),
    /// The same for an update of the status, where everything but the status is kept.
    pub prepare_status: fn(&mut Value, &Value),
    /// Warnings for a new object, or for an update of the old one (the second argument).
    pub warnings: fn(&Value, Option<&Value>) -> Vec<String>,
    /// What a deletion makes of an object.
    pub(crate) deletion: Deletion,
    /// Whether a finalizer without a domain must be one that Kubernetes itself knows.
    pub(crate) known_finalizers: bool,
    /// What makes a new object valid, besides its metadata.
    pub(crate) create: fn(&At, &mut FieldErrors),
    /// What makes an object valid that replaces the second.
    pub(crate) update: fn(&At, &At, &mut FieldErrors),
    /// The same through the subresource `status`.
    pub(crate) status: fn(&At, &At, &mut FieldErrors),
}

/// The hooks of a kind that knows nothing of its own.
pub(crate) const GENERIC: Hooks = Hooks {
    name: NameRule::PathSegment,
    default: |_| {},
    default_stored: |_| {},
    admission: OwnAdmission::of_creations("", |_| {}),
    asked_by: |_, _| {},
    early_warnings: |_| Vec::new(),
    prepare_create: |_| {},
    prepare_update: |_, _| {},
    prepare_status: |_, _| {},
    warnings: |_, _| Vec::new(),
    deletion: deletion::plain,
    known_finalizers: true,
    create: |_, _| {},
    update: |_, _, _| {},
    status: |_, _, _| {},
};

/// The hooks of a kind of which only the names are known to be DNS subdomains.
pub(crate) const NAMED: Hooks = Hooks { name: NameRule::Subdomain, ..GENERIC };

impl Hooks {
    /// Whether the object, defaulted and prepared, may be created.
    pub(crate) fn validate_create(&self, object: &At, namespaced: bool, errors: &mut FieldErrors) {
        metadata::validate(&object.at("metadata"), self.name, namespaced, errors);
        self.finalizers(object, errors);
        (self.create)(object, errors);
        errors.dedup();
    }

    /// Whether the object may replace the old one.
    pub(crate) fn validate_update(
        &self,
        new: &At,
        old: &At,
        namespaced: bool,
        errors: &mut FieldErrors,
    ) {
        self.validate_change(self.update, new, old, namespaced, errors);
    }

    /// Whether the object may replace the old one through its status subresource.
    pub(crate) fn validate_status_update(
        &self,
        new: &At,
        old: &At,
        namespaced: bool,
        errors: &mut FieldErrors,
    ) {
        self.validate_change(self.status, new, old, namespaced, errors);
    }

    /// Whether the object may replace the old one through a subresource for a part of it.
    pub(crate) fn validate_part(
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
        self.finalizers(new, errors);
        own(new, old, errors);
        errors.dedup();
    }

    fn finalizers(&self, object: &At, errors: &mut FieldErrors) {
        if self.known_finalizers {
            metadata::known_finalizers(&object.at("metadata.finalizers"), errors);
        }
    }
}
