//! Validation of the versions of a CRD: their schemas, subresources, printer columns and selectable
//! fields.

use std::collections::HashSet;

use api_base::status::{BadValue, FieldErrors};
use api_base::tables::read::{items, text};
use api_base::validation::at::At;
use cel_rules::definition::check_rules;
use schema::Value;
use schema::structural::{SchemaPath, StructuralSchema, checks as schemas, is_known_format};
use values::formats;
use values::quote::quoted;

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
    for version in versions.items() {
        let name = version.at("name");
        let faults = formats::dns_1035_label(name.text());
        if !faults.is_empty() {
            name.invalid(errors, faults.join(","));
        }
        validate_deprecation(&version, errors);
        let before = old_versions.get(name.text()).map(|before| before.value);
        for part in &per_version {
            part.check(&version.at(part.version_path), version.value, before, errors);
        }
    }
    let unique_names: HashSet<_> = versions.items().map(|it| it.text_of("name")).collect();
    if unique_names.len() < versions.len() {
        versions.invalid_as(
            errors,
            format_versions(&versions),
            "must contain unique version names",
        );
    }
    if versions.items().filter(|version| version.at("storage").flag()).count() != 1 {
        let message = "must have exactly one version marked as storage version";
        versions.invalid_as(errors, format_versions(&versions), message);
    }
    let first = versions.index(0);
    let faults = formats::dns_1035_label(first.text_of("name"));
    if first.is_set() && !faults.is_empty() {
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
    let before = old.and_then(|old| old.value["spec"]["versions"].get(0).cloned());
    for part in PARTS.iter().filter(|part| part.is_common(spec)) {
        let value = part.version_path.split('.').fold(first, |value, name| &value[name]);
        part.check(&spec.reported_as(part.common_path).with(value), first, before.as_ref(), errors);
    }
}

/// A per-version part of a CRD, such as the schema. Compat: if the part is identical in all
/// versions, kube-apiserver's internal type holds it once at the top level of the spec, and errors
/// are reported at that path.
struct VersionPart {
    version_path: &'static str,
    common_path: &'static str,
    check: fn(&At, &Value, Option<&Value>, &mut FieldErrors),
}

const PARTS: [VersionPart; 4] = [
    VersionPart {
        version_path: "schema.openAPIV3Schema",
        common_path: "validation.openAPIV3Schema",
        check: validate_schema,
    },
    VersionPart {
        version_path: "subresources",
        common_path: "subresources",
        check: |place, _, _, errors| validate_scale(place, errors),
    },
    VersionPart {
        version_path: "additionalPrinterColumns",
        common_path: "additionalPrinterColumns",
        check: |place, _, _, errors| place.items().for_each(|one| validate_column(&one, errors)),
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

    fn check(&self, place: &At, version: &Value, before: Option<&Value>, errors: &mut FieldErrors) {
        if place.is_set() {
            (self.check)(place, version, before, errors);
        }
    }
}

fn validate_schema(place: &At, version: &Value, before: Option<&Value>, errors: &mut FieldErrors) {
    if before.is_some_and(|before| before["schema"]["openAPIV3Schema"] == *place.value) {
        return;
    }
    let has_status = version["subresources"]["status"].is_object();
    let path = place.path();
    let faults = schemas::check(&SchemaPath::Root(&path), place.value, has_status);
    if faults.is_empty() {
        // CEL rules get their types from the schema, so they are checked only if the schema is
        // valid.
        check_rules(place.value, &path).into_iter().for_each(|fault| errors.push(fault.into()));
    }
    faults.into_iter().for_each(|fault| errors.push(fault.into()));
}

/// Formats the versions for an error message as kube-apiserver prints its internal type when the
/// versions have no per-version parts.
fn format_versions(versions: &At) -> BadValue {
    let one = |version: At| {
        let (name, flag) = (version.at("name"), |name| version.at(name).flag());
        let warning = version.at("deprecationWarning");
        format!(
            "{{\"Name\":{},\"Served\":{},\"Storage\":{},\"Deprecated\":{},\
             \"DeprecationWarning\":{},\"Schema\":null,\"Subresources\":null,\
             \"AdditionalPrinterColumns\":null,\"SelectableFields\":null}}",
            name.value,
            flag("served"),
            flag("storage"),
            flag("deprecated"),
            warning.value
        )
    };
    if !versions.is_set() {
        return Value::Null.into();
    }
    let all: Vec<String> = versions.items().map(one).collect();
    BadValue::Raw(format!("[{}]", all.join(",")))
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
    if let Some((index, _)) = text.char_indices().find(|(_, c)| c.is_control()) {
        let message = "must only contain printable UTF-8 characters; non-printable character found at \
                     index";
        warning.invalid(errors, format!("{message} {index}"));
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

fn validate_selectable_fields(
    fields: &At,
    version: &Value,
    before: Option<&Value>,
    errors: &mut FieldErrors,
) {
    let Ok(schema) = StructuralSchema::read(&version["schema"]["openAPIV3Schema"]) else { return };
    let mut seen = HashSet::new();
    for field in fields.items() {
        let path = field.at("jsonPath");
        if path.is_empty() {
            path.required(errors, "");
            continue;
        }
        let (first, found) = match schema.at_path(path.text(), false) {
            Ok(found) => found,
            Err(reason) => {
                path.invalid(errors, format!("is an invalid path: {reason}"));
                continue;
            }
        };
        if first == "metadata" {
            path.invalid(errors, "must not point to fields in metadata");
        }
        if !["string", "boolean", "integer"].contains(&found.kind()) {
            let message = "must point to a field of type string, boolean or integer. Enum string \
                         fields and strings with formats are allowed.";
            path.invalid(errors, message);
        }
        if !seen.insert(path.text()) {
            path.duplicate_as(errors, path.text());
        }
    }
    let is_unchanged = before.is_some_and(|before| before["selectableFields"] == *fields.value);
    if seen.len() > SELECTABLE_MAX && !is_unchanged {
        fields.too_many(errors, SELECTABLE_MAX);
    }
}

/// Returns warnings about newly added parts of a CRD that have no effect.
pub(super) fn warnings(new: &Value, old: Option<&Value>) -> Vec<String> {
    let mut found = schema_warnings(new);
    let before = old.map(schema_warnings).unwrap_or_default();
    found.retain(|warning| !before.contains(warning));
    found
}

fn schema_warnings(definition: &Value) -> Vec<String> {
    let (mut formats, mut sets) = (Vec::new(), Vec::new());
    for version in items(definition, "spec.versions") {
        each_schema(&version["schema"]["openAPIV3Schema"], &mut |schema| {
            let (kind, format) = (text(schema, "type"), text(schema, "format"));
            if !format.is_empty() && !is_known_format(kind, format) {
                formats.push(format!("unrecognized format {}", quoted(format)));
            }
            let kind = text(schema, "items.type");
            let is_set = schema["x-kubernetes-list-type"] == "set";
            if is_set && ["object", "array"].contains(&kind) {
                sets.push(format!(
                    "x-kubernetes-list-type: set for items of type {} is not supported by \
                     server-side apply or CEL validation rules",
                    quoted(kind)
                ));
            }
        });
    }
    sets.sort_unstable();
    sets.dedup();
    formats.extend(sets);
    formats
}

fn each_schema(schema: &Value, visit: &mut dyn FnMut(&Value)) {
    if !schema.is_object() {
        return;
    }
    visit(schema);
    for name in ["items", "not", "additionalProperties"] {
        each_schema(&schema[name], visit);
    }
    for name in ["allOf", "anyOf", "oneOf"] {
        schema[name].as_array().into_iter().flatten().for_each(|one| each_schema(one, visit));
    }
    schema["properties"]
        .as_object()
        .into_iter()
        .flat_map(|map| map.values())
        .for_each(|one| each_schema(one, visit));
}

/// Returns whether the CRD sets `spec.preserveUnknownFields`, which is the default for CRDs created
/// through `v1beta1`.
pub fn preserves_unknown_fields(definition: &Value) -> bool {
    definition["spec"]["preserveUnknownFields"] == true
}

/// Returns whether a version of a CRD has a schema.
pub fn has_schema(version: &Value) -> bool {
    version["schema"]["openAPIV3Schema"].is_object()
}
