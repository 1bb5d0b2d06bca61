//! ConfigMap: configuration data for applications.

use api_base::status::FieldErrors;
use api_base::tables::columns::{AGE, Column, NAME, Printer};
use api_base::tables::read::count;
use api_base::validation::at::At;
use api_base::validation::metadata::NameRule;
use registry::kind::{GENERIC, Hooks, Kind};
use serde_json::json;

use super::config_data::{
    DATA_BYTES_MAX, decoded_len, validate_config_key, validate_immutable_data,
};

/// The definition of the ConfigMap kind.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        name: NameRule::Subdomain,
        create: validate_config_map,
        update: |new, old, errors| {
            validate_immutable_data(new, old, &["data", "binaryData"], errors);
            validate_config_map(new, errors);
        },
        ..GENERIC
    },
    printer: COLUMNS,
    ..Kind::of("", "ConfigMap")
};

fn validate_config_map(map: &At, errors: &mut FieldErrors) {
    let (texts, binaries) = (map.at("data"), map.at("binaryData"));
    let mut bytes = 0;
    for (key, value) in texts.entries() {
        validate_config_key(&value, key, errors);
        if binaries.value.get(key).is_some() {
            value.invalid_as(errors, key, "duplicate of key present in binaryData");
        }
        bytes += value.text().len();
    }
    for (key, value) in binaries.entries() {
        validate_config_key(&value, key, errors);
        bytes += decoded_len(value.text());
    }
    if bytes > DATA_BYTES_MAX {
        map.key("").too_long(errors, DATA_BYTES_MAX);
    }
}

const COLUMNS: Printer = Printer::of(&[
    NAME,
    Column::string("Data", "The number of data entries.", |object, _| {
        json!(count(object, "data") + count(object, "binaryData"))
    }),
    AGE,
]);
