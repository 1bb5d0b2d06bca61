//! Parses the flags that restrict which clients are served: `--store-access`, `--cors` and
//! `--host-whitelist`. Must not know: HTTP, sockets.

use super::values::Values;
use super::{ConfigError, Endpoint};

/// Returns the allowed CORS origins. Compat: an origin must be a URL with a port.
pub(super) fn origins(values: &Values<'_>) -> Result<Vec<String>, ConfigError> {
    let text = values.text("cors");
    if !matches!(text, "" | "*") {
        Endpoint::read_list(text)?;
    }
    Ok(allowed(values, "cors"))
}

/// Returns the entries of `--cors` or `--host-whitelist`. etcd's default `*` does not apply if
/// `--reject-foreign-requests` is set.
pub(super) fn allowed(values: &Values<'_>, flag: &str) -> Vec<String> {
    let has_no_default = values.switch("reject-foreign-requests") && values.0.get(flag).is_none();
    if has_no_default { Vec::new() } else { values.list(flag) }
}

pub(super) fn admits_only_owner(values: &Values<'_>) -> Result<bool, ConfigError> {
    match values.text("store-access") {
        "owner" => Ok(true),
        "everyone" => Ok(false),
        text => Err(ConfigError::new(format!(
            "invalid value {text:?} for --store-access: expected owner or everyone"
        ))),
    }
}
