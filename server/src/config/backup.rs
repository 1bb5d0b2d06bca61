//! The flags of the backup archives. `docs/reference/backup.md` describes them.

use std::str::FromStr;
use std::time::Duration;

use archive::{ArchiveError, ArchiveSettings, ArchiveUrl, PublicKeys};

use super::values::Values;
use super::{ConfigError, guard_credentials};

const SIZE_BYTES_MIN: u64 = 1 << 20;
/// The past is read from the local archive, whose uploads cost nothing.
const LOCAL_UPLOAD_INTERVAL: Duration = Duration::from_secs(1);
/// A longer interval would raise the alert for a backup that is behind.
const UPLOAD_INTERVAL_MAX: Duration = Duration::from_secs(60);

/// The archives that a member writes.
#[derive(Debug, Clone)]
pub struct BackupSettings {
    /// The local archive comes first. The folders for temporary files are not set yet.
    pub archives: Vec<ArchiveSettings>,
    /// `--backup-buffer-bytes`.
    pub buffer_bytes: usize,
}

impl BackupSettings {
    pub(super) fn read(values: &Values<'_>) -> Result<Self, ConfigError> {
        let period = |name| match values.duration(name) {
            period if period < Duration::from_secs(1) => Err(invalid(name, "must be at least 1s")),
            period => Ok(period),
        };
        let size = |name| match values.number(name) {
            ..SIZE_BYTES_MIN => Err(invalid(name, format!("must be at least {SIZE_BYTES_MIN}"))),
            bytes => Ok(bytes),
        };
        let (mut archives, rehearsals) =
            (Vec::<ArchiveSettings>::new(), "backup-rehearsal-interval");
        let public_keys: PublicKeys = parse(values, "backup-public-key")?;
        let upload_interval = period("backup-upload-interval")?;
        if upload_interval > UPLOAD_INTERVAL_MAX {
            return Err(invalid("backup-upload-interval", "must be at most 1m"));
        }
        for (name, limit, is_local) in [
            ("local-backup-dir", "local-backup-max-bytes", true),
            ("backup-url", "backup-max-bytes", false),
        ] {
            if matches!(values.text(name).trim(), "" | "none") {
                continue;
            }
            let url: ArchiveUrl = parse(values, name)?;
            if (is_local && url.folder().is_none()) || archives.iter().any(|it| it.url == url) {
                return Err(invalid("local-backup-dir", "must be a folder of its own"));
            }
            archives.push(ArchiveSettings {
                url,
                is_local,
                public_keys: public_keys.clone(),
                retention: period("backup-retention")?,
                bytes_max: (values.number(limit) > 0).then(|| size(limit)).transpose()?,
                upload_interval: if is_local { LOCAL_UPLOAD_INTERVAL } else { upload_interval },
                snapshot_interval: period("backup-snapshot-interval")?,
                rehearsal_interval: (!values.duration(rehearsals).is_zero())
                    .then(|| period(rehearsals))
                    .transpose()?,
                scratch: Default::default(),
            });
        }
        Ok(Self {
            archives,
            buffer_bytes: size("backup-buffer-bytes")?.try_into().unwrap_or(usize::MAX),
        })
    }
}

fn parse<T: FromStr<Err = ArchiveError>>(
    values: &Values<'_>,
    name: &str,
) -> Result<T, ConfigError> {
    let text = guard_credentials(name, values.text(name)).map_err(|error| invalid(name, error))?;
    text.parse().map_err(|error| invalid(name, error))
}

fn invalid(name: &str, reason: impl std::fmt::Display) -> ConfigError {
    ConfigError::unusable(format!("--{name}: {reason}"))
}
