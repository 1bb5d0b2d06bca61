//! The flags that name the cluster's source. `docs/reference/follow.md` describes them.

use std::time::Duration;

use proto::admin::FollowSource;

use super::ConfigError;
use super::secrets::mask_value;
use super::values::Values;

/// The source that a cluster follows.
#[derive(Debug, Clone)]
pub struct FollowFlags {
    /// `--follow` and the flags that go with it, or `None` without `--follow`.
    pub source: Option<FollowSource>,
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
        let text = |name| values.text(name).to_owned();
        let source = FollowSource {
            endpoints: endpoints.map(str::to_owned).collect(),
            cacert: text("follow-cacert"),
            cert: text("follow-cert"),
            key: text("follow-key"),
            user: text("follow-user"),
            password_file: text("follow-password-file"),
            forwards_writes: values.switch("forward-writes"),
        };
        // An unset variable in a script must not yield an empty cluster that accepts writes.
        if source.endpoints.is_empty()
            && (source.forwards_writes
                || source.has_credentials()
                || values.0.get("follow").is_some())
        {
            return invalid("--follow must name the client URLs of the source");
        }
        let compare_interval = values.duration("follow-compare-interval");
        if compare_interval < Duration::from_secs(1) {
            return invalid("--follow-compare-interval must be at least 1s");
        }
        Ok(Self { source: (!source.endpoints.is_empty()).then_some(source), compare_interval })
    }
}
