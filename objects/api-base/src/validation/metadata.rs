//! Validates the metadata of every kind: names, labels, annotations, owners, finalizers and
//! immutable fields.
//!
//! Must not know: the rest of an object, and how names are generated.

use std::collections::HashSet;

use values::formats::{self, Faults, Format};

use super::at::At;
use super::checks::{self, IMMUTABLE};
use crate::status::{BadValue, FieldErrors};

/// The format that a kind requires for its object names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NameRule {
    /// A DNS subdomain (most kinds).
    Subdomain,
    /// A DNS subdomain, but the error for a name that is too long gives the limit in bytes.
    LongName,
    /// A DNS label.
    Label,
    /// A DNS label that starts with a letter.
    Label1035,
    /// Anything that can be one segment of a path.
    PathSegment,
    /// Any name. The kind's own validation checks it later.
    Any,
}

impl NameRule {
    fn faults(self, name: &str, prefix: bool) -> Faults {
        let rule: Format = match self {
            Self::Subdomain => formats::dns_subdomain,
            Self::LongName => formats::long_name,
            Self::Label => formats::dns_label,
            Self::Label1035 => formats::dns_1035_label,
            Self::PathSegment if prefix => return formats::path_segment_prefix(name),
            Self::PathSegment => return formats::path_segment(name),
            Self::Any => return Faults::new(),
        };
        match name.strip_suffix('-') {
            // Compat: a `generateName` prefix may end with a dash, and the character before the
            // dash is not checked.
            Some(head) if prefix && !head.is_empty() => {
                let kept = head.char_indices().next_back().map_or(0, |(at, _)| at);
                rule(&format!("{}a", &head[..kept]))
            }
            _ => rule(name),
        }
    }
}

/// The maximum size of an object's annotations. *Units*: bytes of all keys and values together.
const ANNOTATIONS_BYTES_MAX: usize = 256 << 10;
/// The maximum length of a field manager's name.
pub const MANAGER_BYTES_MAX: usize = 128;
const SUBRESOURCE_BYTES_MAX: usize = 256;

/// Validates the metadata of an object that is about to be created, or that is in the form in which
/// it will be stored.
pub fn validate(metadata: &At, rule: NameRule, namespaced: bool, errors: &mut FieldErrors) {
    let generate = metadata.at("generateName");
    if !generate.is_empty() {
        for fault in rule.faults(generate.text(), true) {
            generate.invalid(errors, fault);
        }
    }
    let name = metadata.at("name");
    if name.is_empty() {
        name.required(errors, "name or generateName is required");
    } else {
        for fault in rule.faults(name.text(), false) {
            name.invalid(errors, fault);
        }
    }
    let namespace = metadata.at("namespace");
    match (namespaced, namespace.is_empty()) {
        (true, true) => namespace.required(errors, ""),
        (true, false) => checks::format(&namespace, errors, formats::dns_label),
        (false, true) => {}
        (false, false) => namespace.forbidden(errors, "not allowed on this type"),
    }
    validate_common(metadata, errors);
    finalizers(&metadata.at("finalizers"), errors);
}

/// Validates the metadata that both creates and updates check: generation, labels, annotations,
/// owners and managed fields.
fn validate_common(metadata: &At, errors: &mut FieldErrors) {
    checks::non_negative(&metadata.at("generation"), errors);
    checks::labels(&metadata.at("labels"), errors);
    annotations(&metadata.at("annotations"), errors);
    owners(&metadata.at("ownerReferences"), errors);
    managers(&metadata.at("managedFields"), errors);
}

/// Checks the field managers: entries that a client wrote may contain any name.
fn managers(at: &At, errors: &mut FieldErrors) {
    for entry in at.items() {
        let manager = entry.at("manager");
        let name = manager.text();
        if name.len() > MANAGER_BYTES_MAX {
            manager.too_long(errors, MANAGER_BYTES_MAX);
        }
        for (at, c) in name.char_indices().filter(|(_, c)| c.is_control()) {
            let detail = format!("invalid character U+{:04X} (at position {at})", c as u32);
            manager.invalid_as(errors, name, detail);
        }
        let subresource = entry.at("subresource");
        if subresource.text().len() > SUBRESOURCE_BYTES_MAX {
            subresource.too_long(errors, SUBRESOURCE_BYTES_MAX);
        }
    }
}

/// Validates the metadata of an update against the old object.
pub fn validate_update(new: &At, old: &At, errors: &mut FieldErrors) {
    if old.has("deletionTimestamp") {
        no_new_finalizers(&new.at("finalizers"), &old.at("finalizers"), errors);
    }
    let version = new.at("resourceVersion");
    if version.is_empty() {
        version.invalid_as(errors, "", "must be specified for an update");
    }
    let generation = new.at("generation");
    if generation.int() < old.at("generation").int() {
        generation.invalid_as(errors, generation.int(), "must not be decremented");
    }
    for field in ["name", "namespace", "uid"] {
        let now = new.at(field);
        if now.text() != old.text_of(field) {
            now.invalid_as(errors, now.text(), IMMUTABLE);
        }
    }
    for field in ["creationTimestamp", "deletionTimestamp", "deletionGracePeriodSeconds"] {
        checks::immutable(&new.at(field), &old.at(field), errors);
    }
    validate_common(new, errors);
}

/// Validates the keys and the total size of annotations.
pub fn annotations(at: &At, errors: &mut FieldErrors) {
    let mut bytes = 0;
    for (key, value) in at.entries() {
        bytes += key.len() + value.text().len();
        let lower;
        let folded = if key.bytes().any(|byte| byte.is_ascii_uppercase()) {
            lower = key.to_lowercase();
            &lower
        } else {
            key
        };
        for fault in formats::qualified_name(folded) {
            at.invalid_as(errors, key, fault);
        }
    }
    if bytes > ANNOTATIONS_BYTES_MAX {
        at.too_long(errors, ANNOTATIONS_BYTES_MAX);
    }
}

fn owners(at: &At, errors: &mut FieldErrors) {
    let mut controller: Option<String> = None;
    for owner in at.items() {
        let version = owner.at("apiVersion");
        match version.text() {
            "" => version.required(errors, "must not be empty"),
            text if text.matches('/').count() > 1 || text.ends_with('/') => {
                version.invalid(errors, "must be <group>/<version> or <version>");
            }
            _ => {}
        }
        for field in ["kind", "name", "uid"] {
            if owner.at(field).is_empty() {
                owner.at(field).required(errors, "must not be empty");
            }
        }
        let kind = owner.text_of("kind");
        if version.text() == "v1" && kind == "Event" {
            owner.invalid(errors, "/v1, Kind=Event is disallowed from being an owner");
        }
        if owner.at("controller").flag() {
            let this = format!("{kind}/{}", owner.text_of("name"));
            match &controller {
                None => controller = Some(this),
                Some(_) if errors.is_full() => return,
                Some(first) => at.invalid_as(
                    errors,
                    format_owners(at),
                    format!(
                        "Only one reference can have Controller set to true. Found \"true\" in \
                         references for {first} and {this}"
                    ),
                ),
            }
        }
    }
}

/// Formats owner references for an error message, with the fields in the order of the Go struct.
fn format_owners(at: &At) -> BadValue {
    const FIELDS: [&str; 6] =
        ["apiVersion", "kind", "name", "uid", "controller", "blockOwnerDeletion"];
    let owner = |owner: At| {
        let fields: Vec<String> = FIELDS
            .iter()
            .filter(|field| owner.has(field))
            .map(|field| format!("\"{field}\":{}", owner.at(field).value))
            .collect();
        format!("{{{}}}", fields.join(","))
    };
    let owners: Vec<String> = at.items().map(owner).collect();
    BadValue::Raw(format!("[{}]", owners.join(",")))
}

fn finalizers(at: &At, errors: &mut FieldErrors) {
    let has = |name: &str| at.items().any(|item| item.text() == name);
    for item in at.items() {
        for fault in formats::qualified_name(item.text()) {
            at.invalid_as(errors, item.text(), fault);
        }
    }
    if has("orphan") && has("foregroundDeletion") {
        let message = "finalizer orphan and foregroundDeletion cannot be both set";
        at.invalid(errors, message);
    }
}

const KNOWN_FINALIZERS: [&str; 3] = ["kubernetes", "orphan", "foregroundDeletion"];

/// Checks that each finalizer without a domain is a standard Kubernetes finalizer.
pub fn known_finalizers(list: &At, errors: &mut FieldErrors) {
    for item in list.items() {
        known_finalizer(&item, item.text(), errors);
    }
}

/// Checks that a finalizer is standard or has a domain. Reports the error at `place`.
pub fn known_finalizer(place: &At, name: &str, errors: &mut FieldErrors) {
    if !name.contains('/') && !KNOWN_FINALIZERS.contains(&name) {
        let message = "name is neither a standard finalizer name nor is it fully qualified";
        place.invalid_as(errors, name, message);
    }
}

fn no_new_finalizers(new: &At, old: &At, errors: &mut FieldErrors) {
    let known: HashSet<&str> = old.items().map(|item| item.text()).collect();
    let mut extra: Vec<&str> = new
        .items()
        .map(|item| item.value.as_str().unwrap_or_default())
        .filter(|name| !known.contains(name))
        .collect();
    if extra.is_empty() {
        return;
    }
    extra.sort_unstable();
    extra.dedup();
    let listed: Vec<String> = extra.iter().map(|name| format!("\"{name}\"")).collect();
    let message = "no new finalizers can be added if the object is being deleted, found new \
        finalizers";
    new.forbidden(errors, format!("{message} []string{{{}}}", listed.join(", ")));
}
