//! Validation of the versions of a CRD: their schemas, subresources, printer columns and selectable
//! fields.

use std::collections::HashSet;

use api_base::status::{BadValue, FieldErrors, FieldPath, json_html};
use api_base::tables::read::items;
use api_base::validation::at::At;
use api_base::validation::edit::remove;
use schema::Value;
use schema::structural::StructuralSchema;
use values::formats;
use values::quote::quoted;

use super::{internal_form, schemas};

const COLUMN_TYPES: &str = "boolean,date,integer,number,string";
const COLUMN_FORMATS: &str = "byte,date,date-time,double,float,int32,int64,password";
const SELECTABLE_MAX: usize = 8;

/// Validates the versions of a CRD. `old` is the stored CRD in an update.
///
/// Compat: an unchanged schema is not validated again, so a stored CRD remains valid.
pub(super) fn check(spec: &At, old: Option<&At>, errors: &mut FieldErrors) {
    let versions = spec.at("versions");
    require_schemas(spec, old, errors);
    let old = old.filter(|old| !starts_pruning(spec, old));
    let old_versions = old.map(|old| old.at("spec.versions"));
    let old_versions = old_versions.as_ref().map(At::by_name).unwrap_or_default();
    let per_version: Vec<_> = VersionPart::per_version_parts(spec).collect();
    let has_common_schema = SCHEMA.is_common(spec);
    for version in versions.items() {
        let name = version.at("name");
        let faults = formats::dns_1035_label(name.text());
        if !faults.is_empty() {
            name.invalid(errors, faults.join(","));
        }
        validate_deprecation(&version, errors);
        let before = old_versions.get(name.text()).map(|before| before.value);
        let context = PartContext {
            schema: if has_common_schema { &Value::Null } else { schema_of(version.value) },
            has_status: version.has("subresources.status"),
            is_common: false,
            before,
        };
        for part in &per_version {
            part.check(&version.at(part.version_path), &context, errors);
        }
    }
    let unique_names: HashSet<_> = versions.items().map(|it| it.text_of("name")).collect();
    if unique_names.len() < versions.len() {
        versions.invalid_as(errors, format_versions(spec), "must contain unique version names");
    }
    if versions.items().filter(|version| version.at("storage").flag()).count() != 1 {
        let message = "must have exactly one version marked as storage version";
        versions.invalid_as(errors, format_versions(spec), message);
    }
    let first = versions.index(0);
    let faults = formats::dns_1035_label(first.text_of("name"));
    if !first.text_of("name").is_empty() && !faults.is_empty() {
        spec.reported_as("version").invalid_as(errors, first.text_of("name"), faults.join(","));
    }
}

/// Requires a schema for every version. Compat: a CRD that was stored without a schema may remain
/// so, unless pruning is enabled.
fn require_schemas(spec: &At, old: Option<&At>, errors: &mut FieldErrors) {
    let had_all = old.is_none_or(|old| items(old.value, "spec.versions").iter().all(has_schema));
    let prunes = !spec.at("preserveUnknownFields").flag();
    for version in spec.at("versions").items().filter(|version| !has_schema(version.value)) {
        let schema = version.at("schema.openAPIV3Schema");
        if had_all {
            schema.required(errors, "");
        } else if prunes && version.at("served").flag() {
            schema.required(errors, "because otherwise all fields are pruned");
        }
    }
}

/// Returns whether an update enables pruning. Even an unchanged schema must then be validated,
/// because a non-structural schema would prune fields that it appears to describe.
fn starts_pruning(spec: &At, old: &At) -> bool {
    preserves_unknown_fields(old.value) && !spec.at("preserveUnknownFields").flag()
}

/// Validates the parts that are identical in all versions of a CRD.
pub(super) fn check_common(spec: &At, old: Option<&At>, errors: &mut FieldErrors) {
    let Some(first) = spec.value["versions"].get(0) else { return };
    let old = old.filter(|old| !starts_pruning(spec, old));
    let context = PartContext {
        schema: if SCHEMA.is_common(spec) { schema_of(first) } else { &Value::Null },
        has_status: spec.at("versions").items().any(|it| it.has("subresources.status")),
        is_common: true,
        before: old.and_then(|old| old.value["spec"]["versions"].get(0)),
    };
    for part in PARTS.iter().filter(|part| part.is_common(spec)) {
        let value = part.version_path.split('.').fold(first, |value, name| &value[name]);
        part.check(&spec.reported_as(part.common_path).with(value), &context, errors);
    }
}

/// A per-version part of a CRD, such as the schema. Compat: if the part is identical in all
/// versions, kube-apiserver's internal type holds it once at the top level of the spec, and errors
/// are reported at that path.
struct VersionPart {
    version_path: &'static str,
    common_path: &'static str,
    check: fn(&At, &PartContext<'_>, &mut FieldErrors),
}

/// The information about a version, or about all versions, that the check of a part needs.
struct PartContext<'v> {
    /// The schema, or null unless the internal type holds it at the same level as the part.
    schema: &'v Value,
    has_status: bool,
    /// Whether the part is identical in all versions.
    is_common: bool,
    /// The stored version, in an update.
    before: Option<&'v Value>,
}

const SCHEMA: VersionPart = VersionPart {
    version_path: "schema.openAPIV3Schema",
    common_path: "validation.openAPIV3Schema",
    check: validate_schema,
};

const PARTS: [VersionPart; 4] = [
    SCHEMA,
    VersionPart {
        version_path: "subresources",
        common_path: "subresources",
        check: |place, _, errors| validate_scale(place, errors),
    },
    VersionPart {
        version_path: "additionalPrinterColumns",
        common_path: "additionalPrinterColumns",
        check: |place, _, errors| place.items().for_each(|one| validate_column(&one, errors)),
    },
    VersionPart {
        version_path: "selectableFields",
        common_path: "selectableFields",
        check: validate_selectable_fields,
    },
];

impl VersionPart {
    /// Returns the parts that are not identical in all versions.
    fn per_version_parts(spec: &At) -> impl Iterator<Item = &'static Self> {
        PARTS.iter().filter(|part| !part.is_common(spec))
    }

    fn is_common(&self, spec: &At) -> bool {
        let versions = spec.value["versions"].as_array().map_or(&[][..], Vec::as_slice);
        let part_of = |version| {
            self.version_path.split('.').fold(version, |value: &Value, name| &value[name])
        };
        let mut all = versions.iter().map(part_of);
        let Some(first) = all.next().filter(|first| !first.is_null()) else { return false };
        all.all(|other| other == first)
    }

    fn check(&self, place: &At, context: &PartContext<'_>, errors: &mut FieldErrors) {
        if place.is_set() {
            (self.check)(place, context, errors);
        }
    }
}

fn validate_schema(place: &At, context: &PartContext<'_>, errors: &mut FieldErrors) {
    if context.has_status {
        schemas::validate_root_with_status(place, errors);
    }
    if context.before.is_none_or(|before| schema_of(before) != place.value) {
        schemas::validate(place, errors);
    }
}

/// Formats the versions for an error message, without the parts that all versions have in common.
fn format_versions(spec: &At) -> BadValue {
    let mut versions = spec.at("versions").value.clone();
    for part in PARTS.iter().filter(|part| part.is_common(spec)) {
        let field = part.version_path.split('.').next().unwrap_or_default();
        versions.as_array_mut().into_iter().flatten().for_each(|version| remove(version, field));
    }
    if versions.is_null() { versions.into() } else { internal_form::format_versions(&versions) }
}

fn validate_deprecation(version: &At, errors: &mut FieldErrors) {
    let warning = version.at("deprecationWarning");
    if !warning.is_set() {
        return;
    }
    if !version.at("deprecated").flag() {
        return warning.invalid(errors, "can only be set for deprecated versions");
    }
    let text = warning.text();
    if text.len() > 256 {
        warning.invalid(errors, "must be <= 256 characters long");
    }
    if text.is_empty() {
        warning.invalid(errors, "must not be an empty string");
    }
    // Go escapes quotes, backslashes, and the characters that it does not consider printable.
    let is_printable = |c: char| matches!(c, '"' | '\\') || !quoted(&c.to_string()).contains('\\');
    if let Some(index) = text.find(|c| !is_printable(c)) {
        let message = "must only contain printable UTF-8 characters; non-printable character found at \
                     index";
        let shown = BadValue::Raw(json_html(warning.value));
        warning.invalid_as(errors, shown, format!("{message} {index}"));
    }
}

/// Validates a simple JSON path, which consists of field names that each follow a dot. Returns
/// whether the path is valid.
fn validate_simple_path(path: &At, errors: &mut FieldErrors) -> bool {
    if path.text().starts_with('.') {
        return true;
    }
    path.invalid(errors, "must be a simple json path starting with .");
    false
}

fn validate_scale(subresources: &At, errors: &mut FieldErrors) {
    let scale = subresources.at("scale");
    if !scale.is_set() {
        return;
    }
    for (name, prefixes, message) in [
        ("specReplicasPath", &[".spec."][..], "should be a json path under .spec"),
        ("statusReplicasPath", &[".status."], "should be a json path under .status"),
        (
            "labelSelectorPath",
            &[".spec.", ".status."],
            "should be a json path under either .spec or .status",
        ),
    ] {
        let path = scale.at(name);
        if path.is_empty() {
            if name != "labelSelectorPath" {
                path.required(errors, "");
            }
        } else if validate_simple_path(&path, errors)
            && !prefixes.iter().any(|prefix| path.text().starts_with(prefix))
        {
            path.invalid(errors, message);
        }
    }
}

fn validate_column(column: &At, errors: &mut FieldErrors) {
    let (name, kind) = (column.at("name"), column.at("type"));
    if name.is_empty() {
        name.required(errors, "");
    }
    if kind.is_empty() {
        kind.required(errors, format!("must be one of {COLUMN_TYPES}"));
    } else if !COLUMN_TYPES.split(',').any(|known| known == kind.text()) {
        kind.invalid(errors, format!("must be one of {COLUMN_TYPES}"));
    }
    let format = column.at("format");
    if !format.is_empty() && !COLUMN_FORMATS.split(',').any(|known| known == format.text()) {
        format.invalid(errors, format!("must be one of {COLUMN_FORMATS}"));
    }
    // Compat: errors use the field path of kube-apiserver's internal type.
    let (path, place) = (column.at("jsonPath"), column.reported_as("JSONPath"));
    let place = place.with(path.value);
    if path.is_empty() {
        place.required(errors, "");
    } else {
        validate_simple_path(&place, errors);
    }
}

fn validate_selectable_fields(fields: &At, context: &PartContext<'_>, errors: &mut FieldErrors) {
    if context.schema.is_null() {
        let message = match context.is_common {
            true => "may only be set when validations.schema is included",
            false => "may only be set when `version.schema.openAPIV3Schema` is not included",
        };
        return fields.invalid_as(errors, "", message);
    }
    let Ok(schema) = StructuralSchema::read(context.schema) else { return };
    let mut seen = HashSet::new();
    for field in fields.items() {
        let path = field.at("jsonPath");
        if path.is_empty() {
            path.required(errors, "");
            continue;
        }
        let kind = match schema.find_type(path.text(), false) {
            Ok(kind) => kind,
            Err(reason) => {
                path.invalid(errors, format!("is an invalid path: {reason}"));
                continue;
            }
        };
        if path.text().split('.').nth(1) == Some("metadata") {
            path.invalid(errors, "must not point to fields in metadata");
        }
        if !["string", "boolean", "integer"].contains(&kind) {
            let message = "must point to a field of type string, boolean or integer. Enum string \
                         fields and strings with formats are allowed.";
            path.invalid(errors, message);
        }
        if !seen.insert(path.text()) {
            path.duplicate_as(errors, path.text());
        }
    }
    let is_unchanged =
        context.before.is_some_and(|before| before["selectableFields"] == *fields.value);
    if seen.len() > SELECTABLE_MAX && !is_unchanged {
        errors.too_many(&FieldPath::new(&fields.path()), seen.len(), SELECTABLE_MAX);
    }
}

/// Returns whether the CRD sets `spec.preserveUnknownFields`, which is the default for CRDs created
/// through `v1beta1`.
pub fn preserves_unknown_fields(definition: &Value) -> bool {
    definition["spec"]["preserveUnknownFields"] == true
}

/// Returns whether a version of a CRD has a schema.
pub fn has_schema(version: &Value) -> bool {
    schema_of(version).is_object()
}

fn schema_of(version: &Value) -> &Value {
    &version["schema"]["openAPIV3Schema"]
}
