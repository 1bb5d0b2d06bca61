//! Decodes the API server's configuration files, and reports their errors.
//!
//! Must not know: what a file configures.

use std::fmt::Display;
use std::path::{Path, PathBuf};

use credentials::reload::{FileError, FileReader};
use schema::Value;
use schema::decode::{self, Limits};
use serde::de::DeserializeOwned;

/// The reason why a configuration file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ConfigurationError {
    /// The file cannot be read.
    #[error(transparent)]
    File(#[from] FileError),
    /// The content of the file is invalid.
    #[error("{}: {}", .0.display(), .1)]
    Invalid(PathBuf, InvalidSetting),
    /// The flags for OpenID Connect describe an invalid issuer.
    #[error("invalid --oidc flags: {0}")]
    Oidc(InvalidSetting),
}

/// A setting that is invalid. The message names the field.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct InvalidSetting(String);

impl InvalidSetting {
    pub(crate) fn new(field: &str, reason: impl Display) -> Self {
        Self(format!("{field}: {reason}"))
    }
}

/// Rejects the value of `field` unless `is_valid` is true.
pub(crate) fn require(is_valid: bool, field: &str, reason: &str) -> Result<(), InvalidSetting> {
    if is_valid { Ok(()) } else { Err(InvalidSetting::new(field, reason)) }
}

/// Checks that a file has the kind `wanted`, in a known version of `apiserver.config.k8s.io`.
pub(crate) fn require_kind(version: &str, kind: &str, wanted: &str) -> Result<(), InvalidSetting> {
    let version = version.strip_prefix("apiserver.config.k8s.io/");
    let is_known = matches!(version, Some("v1" | "v1beta1" | "v1alpha1"));
    require(is_known, "apiVersion", "must be apiserver.config.k8s.io/v1")?;
    require(kind == wanted, "kind", &format!("must be {wanted}"))
}

/// Reads a YAML or JSON file, and builds a value from its content.
pub(crate) fn load<File: DeserializeOwned, T>(
    reader: &mut FileReader,
    path: &Path,
    build: impl FnOnce(File, &mut FileReader) -> Result<T, InvalidSetting>,
) -> Result<T, ConfigurationError> {
    let text = reader.read_configuration(path)?;
    let built = parse(&text).and_then(|file| build(file, reader));
    built.map_err(|error| ConfigurationError::Invalid(path.to_owned(), error))
}

/// Parses YAML or JSON. A repeated key is an error, because it would hide a setting.
pub(crate) fn parse<T: DeserializeOwned>(text: &[u8]) -> Result<T, InvalidSetting> {
    let document = decode::yaml(text, Limits::default());
    let document = document.map_err(|error| InvalidSetting(error.to_string()))?;
    match document.duplicates.into_iter().next() {
        Some(duplicate) => Err(InvalidSetting(duplicate)),
        None => from_value(document.value).map_err(|error| InvalidSetting(error.to_string())),
    }
}

/// Converts JSON to a `T`. Compat: as in Go, a field that is null counts as absent.
pub(crate) fn from_value<T: DeserializeOwned>(mut value: Value) -> Result<T, serde_json::Error> {
    let mut rest = vec![&mut value];
    while let Some(value) = rest.pop() {
        match value {
            Value::Object(fields) => {
                fields.retain(|_, field| !field.is_null());
                rest.extend(fields.values_mut());
            }
            Value::Array(items) => rest.extend(items),
            _ => {}
        }
    }
    serde_json::from_value(value)
}
