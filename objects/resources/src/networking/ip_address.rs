//! IPAddress: an IP address that is allocated to a Service.

use api_base::status::FieldErrors;
use api_base::tables::columns::{AGE, Column, NAME, Printer};
use api_base::tables::read::{at, text};
use api_base::validation::at::At;
use api_base::validation::metadata::NameRule;
use api_base::validation::{checks, ip};
use registry::kind::{GENERIC, Hooks, Kind};
use schema::Value;
use serde_json::json;
use values::formats;

/// The validation and table columns of IPAddress.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        name: NameRule::Any,
        create: |address, errors| {
            ip::unambiguous_and_canonical(&address.at("metadata.name"), errors);
            validate_parent(&address.at("spec.parentRef"), errors);
        },
        update: |new, old, errors| {
            let field = "spec.parentRef";
            checks::immutable_without_value(&new.at(field), &old.at(field), errors);
            validate_parent(&new.at(field), errors);
        },
        ..GENERIC
    },
    printer: COLUMNS,
    ..Kind::of("networking.k8s.io", "IPAddress")
};

fn validate_parent(parent: &At, errors: &mut FieldErrors) {
    if !parent.is_set() {
        return parent.required(errors, "");
    }
    checks::optional_format(&parent.at("group"), errors, formats::dns_subdomain);
    for field in ["resource", "name", "namespace"] {
        let at = parent.at(field);
        if field == "namespace" {
            checks::optional_format(&at, errors, formats::path_segment);
        } else {
            checks::required_format(&at, errors, formats::path_segment);
        }
    }
}

const COLUMNS: Printer = Printer {
    // Compat: kube-apiserver's table rows include the age in an extra cell without a column header.
    extra_cells: &[AGE.cell],
    ..Printer::of(&[
        NAME,
        Column::string("ParentRef", "The owner of the address.", |object, _| {
            json!(format_parent(at(object, "spec.parentRef")))
        }),
    ])
};

fn format_parent(parent: &Value) -> String {
    if parent.is_null() {
        return "<none>".to_owned();
    }
    let mut path = text(parent, "resource").to_lowercase();
    for (separator, part) in [(".", "group"), ("/", "namespace"), ("/", "name")] {
        let value = text(parent, part);
        if part == "name" || !value.is_empty() {
            let lower = if part == "group" { value.to_lowercase() } else { value.to_owned() };
            path.push_str(separator);
            path.push_str(&lower);
        }
    }
    path
}
