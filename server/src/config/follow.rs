//! The flags that name the cluster's source. `docs/reference/follow.md` describes them.

use std::path::PathBuf;
use std::time::Duration;

use super::ConfigError;
use super::secrets::mask_value;
use super::values::Values;

/// The source that a cluster follows.
#[derive(Debug, Clone)]
pub struct FollowFlags {
    /// `--follow`. It is empty if there is no source.
    pub endpoints: Vec<String>,
    /// `--follow-cacert`, `--follow-cert` and `--follow-key`.
    pub tls_files: [Option<PathBuf>; 3],
    /// `--follow-user` and `--follow-password-file`.
    pub login: Option<(String, PathBuf)>,
    /// `--forward-writes`.
    pub forwards_writes: bool,
    /// `--follow-compare-interval`.
    pub compare_interval: Duration,
}

impl FollowFlags {
    pub(super) fn read(values: &Values<'_>) -> Result<Self, ConfigError> {
        let invalid = |reason: &str| Err(ConfigError::unusable(reason.to_owned()));
        for pair @ [one, other] in
            [["follow-user", "follow-password-file"], ["follow-cert", "follow-key"]]
        {
            if values.text(one).is_empty() != values.text(other).is_empty() {
                return invalid(&format!("--{} must be given together", pair.join(" and --")));
            }
        }
        // Credentials in an endpoint are never sent, but reports on the source would quote them.
        let endpoints = mask_value("follow", values.text("follow"));
        let endpoints = endpoints.split(',').map(str::trim).filter(|it| !it.is_empty());
        let flags = Self {
            endpoints: endpoints.map(str::to_owned).collect(),
            tls_files: ["follow-cacert", "follow-cert", "follow-key"].map(|name| values.path(name)),
            login: values
                .path("follow-password-file")
                .map(|path| (values.text("follow-user").to_owned(), path)),
            forwards_writes: values.switch("forward-writes"),
            compare_interval: values.duration("follow-compare-interval"),
        };
        // An unset variable in a script must not yield an empty cluster that accepts writes.
        if flags.endpoints.is_empty()
            && (flags.forwards_writes
                || flags.has_credentials()
                || values.0.get("follow").is_some())
        {
            return invalid("--follow must name the client URLs of the source");
        }
        if flags.compare_interval < Duration::from_secs(1) {
            return invalid("--follow-compare-interval must be at least 1s");
        }
        Ok(flags)
    }

    pub(crate) fn has_credentials(&self) -> bool {
        self.login.is_some() || self.tls_files[1].is_some()
    }
}
