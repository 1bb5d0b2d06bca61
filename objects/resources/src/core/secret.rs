//! Secret: passwords, keys and certificates.

use api_base::selector::FieldLabels;
use api_base::status::FieldErrors;
use api_base::tables::columns::{AGE, Column, NAME, Printer};
use api_base::tables::read::{count, text};
use api_base::validation::at::At;
use api_base::validation::checks;
use api_base::validation::edit::{self, fill_zero};
use api_base::validation::metadata::NameRule;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use registry::kind::{GENERIC, Hooks, Kind};
use registry::rules::ResourceRule;
use registry::selectable::{Fields, NAME_FIELD, NAMESPACE_FIELD, scalars};
use schema::Value;
use schema::decode::{self, Limits};
use serde_json::json;

use super::config_data::{
    DATA_BYTES_MAX, decoded_len, validate_config_key, validate_immutable_data,
};

/// The defaults, validation, storage rules and table columns of Secret.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        name: NameRule::Subdomain,
        default: |secret| {
            merge_string_data(secret);
            fill_zero(secret, "type", "Opaque");
        },
        prepare_update: |new, old| {
            if new.get("type").and_then(Value::as_str) == Some("") {
                edit::take_from(new, old, "type");
            }
        },
        warnings: certificate_warnings,
        create: validate_secret,
        update: |new, old, errors| {
            validate_immutable_data(new, old, &["data"], errors);
            validate_secret(new, errors);
            if new.text_of("type") != old.text_of("type") {
                new.at("type").invalid(errors, checks::IMMUTABLE);
            }
        },
        ..GENERIC
    },
    rule: ResourceRule { fields: FIELDS, extract: Some(selectable_fields), ..ResourceRule::BASE },
    printer: COLUMNS,
    ..Kind::of("", "Secret")
};

/// Merges the plain-text entries of `stringData` into `data`, base64-encoded.
fn merge_string_data(secret: &mut Value) {
    let Some(map) = secret.as_object_mut() else { return };
    let Some(Value::Object(texts)) = map.remove("stringData") else { return };
    let data = map.entry("data").or_insert_with(|| Value::Object(serde_json::Map::new()));
    if data.is_null() {
        *data = Value::Object(serde_json::Map::new());
    }
    if let Value::Object(data) = data {
        for (key, text) in texts {
            let bytes = STANDARD.encode(text.as_str().unwrap_or(""));
            data.insert(key, Value::String(bytes));
        }
    }
}

fn validate_secret(secret: &At, errors: &mut FieldErrors) {
    let data = secret.at("data");
    let mut bytes = 0;
    for (key, value) in data.entries() {
        validate_config_key(&value, key, errors);
        bytes += decoded_len(value.text());
    }
    if bytes > DATA_BYTES_MAX {
        data.too_long(errors, DATA_BYTES_MAX);
    }
    let has = |key: &str| data.value.get(key).is_some();
    let need = |keys: &[&str], errors: &mut FieldErrors| {
        for key in keys.iter().filter(|key| !has(key)) {
            data.key(key).required(errors, "");
        }
    };
    match secret.text_of("type") {
        "kubernetes.io/service-account-token" => {
            let annotations = secret.at("metadata.annotations");
            let name = annotations.key("kubernetes.io/service-account.name");
            if name.is_empty() {
                name.required(errors, "");
            }
        }
        "kubernetes.io/dockercfg" => validate_json_entry(&data, ".dockercfg", errors),
        "kubernetes.io/dockerconfigjson" => validate_json_entry(&data, ".dockerconfigjson", errors),
        "kubernetes.io/basic-auth" if !has("username") && !has("password") => {
            need(&["username", "password"], errors);
        }
        "kubernetes.io/ssh-auth" => {
            checks::required(&data.key("ssh-privatekey"), errors);
        }
        "kubernetes.io/tls" => need(&["tls.crt", "tls.key"], errors),
        _ => {}
    }
}

fn certificate_warnings(secret: &Value, _: Option<&Value>) -> Vec<String> {
    if secret.get("type").and_then(Value::as_str) != Some("kubernetes.io/tls") {
        return Vec::new();
    }
    let part = |key: &str| {
        let text = secret.get("data").and_then(|data| data.get(key)).and_then(Value::as_str);
        values::base64::decode(text.unwrap_or("")).unwrap_or_default()
    };
    for (key, name) in [("tls.crt", "certificate"), ("tls.key", "key")] {
        if !part(key).windows(10).any(|window| window == b"-----BEGIN") {
            return vec![format!("tls: failed to find any PEM data in {name} input")];
        }
    }
    Vec::new()
}

fn validate_json_entry(data: &At, key: &str, errors: &mut FieldErrors) {
    let file = data.key(key);
    if !file.is_set() {
        return file.required(errors, "");
    }
    let bytes = values::base64::decode(file.text()).unwrap_or_default();
    if let Some(fault) = json_object_error(&bytes) {
        file.invalid_as(errors, "<secret contents redacted>", fault);
    }
}

/// Returns the error message of Go's JSON decoder if `bytes` is not a JSON object.
fn json_object_error(bytes: &[u8]) -> Option<String> {
    // Clients receive this document as opaque bytes, so it may be deeper than a request body.
    let limits = Limits { depth_max: 128, ..Limits::default() };
    match decode::json(bytes, limits).map(|document| document.value) {
        Ok(Value::Object(_) | Value::Null) => None,
        Ok(other) => Some(format!(
            "json: cannot unmarshal {} into Go value of type map[string]interface {{}}",
            decode::type_name(&other)
        )),
        Err(error) => Some(error.to_string()),
    }
}

const COLUMNS: Printer = Printer::of(&[
    NAME,
    Column::string("Type", "The type of the secret.", |object, _| json!(text(object, "type"))),
    Column::string("Data", "The number of entries.", |object, _| json!(count(object, "data"))),
    AGE,
]);

const FIELDS: FieldLabels = FieldLabels::of(&[NAME_FIELD, NAMESPACE_FIELD, "type"]);

fn selectable_fields(object: &Value) -> Fields {
    scalars(object, &["type"])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_malformed_docker_config_is_rejected_with_the_character_that_go_names() {
        let expected = "invalid character '}' looking for beginning of object key string";
        assert_eq!(json_object_error(br#"{"auths":{},}"#).as_deref(), Some(expected));
    }

    #[test]
    fn a_docker_config_with_more_objects_than_a_request_may_have_is_rejected() {
        let objects = r#"{"":0},"#.repeat(Limits::default().objects_max);
        let error = json_object_error(format!(r#"{{"a":[{objects}0]}}"#).as_bytes());
        assert_eq!(error.as_deref(), Some("document has more than 131072 objects"));
    }

    #[test]
    fn a_docker_config_may_have_128_levels() {
        let nested = |levels| format!("{}1{}", r#"{"a":"#.repeat(levels), "}".repeat(levels));
        assert_eq!(json_object_error(nested(128).as_bytes()), None);
        assert!(json_object_error(nested(129).as_bytes()).is_some_and(|it| it.contains("depth")));
    }

    #[test]
    fn a_docker_config_with_a_latin_1_password_is_accepted() {
        assert_eq!(json_object_error(b"{\"auths\":{\"a\":{\"password\":\"\xe9\"}}}"), None);
    }
}
