//! Gives a member of a cluster with a source the same access to it that `ctl` would have.
//!
//! Certificates and the password are read for each new connection, so that they can be replaced.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bbolt::etcd::HistoryChange;
use bbolt::{BboltError, Database};
use follow::{FollowError, SourceDialer, SourceSnapshot, StoreLink};
use prost::Message as _;
use proto::admin::FollowSource;
use proto::archive::AuthStatus;
use proto::etcdserverpb::SnapshotResponse;
use proto::mvccpb::event::EventType;
use proto::mvccpb::{Event, KeyValue};
use raft_proto::log::{MirroredUsers, SourceRow};
use tokio::io::{AsyncWriteExt as _, BufWriter};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use crate::ToolError;
use crate::ctl::ScrapedMetrics;
use crate::wire::{self, Credentials, DialOptions, Login, Wire, tls};

const PAGE_TIMEOUT: Duration = Duration::from_secs(5);
const SNAPSHOT_PART_TIMEOUT: Duration = Duration::from_secs(120);
const ROWS_QUEUED_MAX: usize = 64;

/// Returns the access to sources. Snapshots are kept in `scratch`.
///
/// *Errors*: an endpoint or a file of the member's own `source` is unusable.
pub fn source_dialer(
    source: Option<&FollowSource>,
    scratch: &Path,
) -> Result<Box<dyn SourceDialer>, ToolError> {
    if let Some(source) = source {
        let (dialing, _) = (dialing(source)?, login(source)?);
        source.endpoints.iter().try_for_each(|endpoint| dialing.address(endpoint).map(drop))?;
    }
    Ok(Box::new(RemoteSource { scratch: scratch.to_owned() }))
}

fn dialing(source: &FollowSource) -> Result<DialOptions, ToolError> {
    let [cacert, cert, key] =
        [&source.cacert, &source.cert, &source.key].map(|it| (!it.is_empty()).then(|| it.into()));
    let files = tls::Files { cacert, cert, key, ..tls::Files::default() };
    let tls = files.has_any_file().then(|| files.config()).transpose()?;
    Ok(DialOptions {
        tls_by_default: tls.is_some(),
        tls,
        keepalive: Some((Duration::from_secs(10), Duration::from_secs(10))),
        reconnects: false,
        ..DialOptions::default()
    })
}

fn login(source: &FollowSource) -> Result<Login, ToolError> {
    let FollowSource { user, password_file, .. } = source;
    if user.is_empty() {
        return Ok(Login::Anonymous);
    }
    let text = std::fs::read_to_string(password_file)
        .map_err(|error| ToolError::Usage(format!("cannot read {password_file}: {error}")))?;
    let password = text.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']).to_owned();
    Ok(Login::Password { user: user.clone(), password })
}

struct RemoteSource {
    scratch: PathBuf,
}

impl RemoteSource {
    async fn download(&self, link: &StoreLink) -> follow::Result<File> {
        let link = link.with_timeout(SNAPSHOT_PART_TIMEOUT);
        let mut parts = link
            .open::<(), SnapshotResponse>("Maintenance/Snapshot", tokio_stream::once(()))
            .await?;
        let file = tempfile::tempfile_in(&self.scratch).map_err(unusable)?;
        let (mut file, mut is_first) =
            (BufWriter::with_capacity(1 << 20, tokio::fs::File::from_std(file)), true);
        while let Some(part) = link.guard(parts.message()).await? {
            if std::mem::take(&mut is_first) {
                archive::check_free_space(&self.scratch, part.remaining_bytes).map_err(unusable)?;
            }
            file.write_all(&part.blob).await.map_err(unusable)?;
        }
        file.flush().await.map_err(unusable)?;
        Ok(file.into_inner().into_std().await)
    }
}

#[tonic::async_trait]
impl SourceDialer for RemoteSource {
    async fn connect(&self, endpoint: &str) -> std::io::Result<()> {
        let address = DialOptions::default().address(endpoint).map_err(std::io::Error::other)?;
        wire::open(&address, None).await.map(drop)
    }

    async fn dial(&self, source: &FollowSource, endpoint: &str) -> follow::Result<StoreLink> {
        let channel = dialing(source)?.channel(endpoint).await?;
        let credentials = Credentials::log_in(&login(source)?, &channel).await?;
        Ok(StoreLink::new(Wire::new(channel, credentials)))
    }

    async fn snapshot(&self, link: &StoreLink) -> follow::Result<SourceSnapshot> {
        let file = self.download(link).await?;
        tokio::task::spawn_blocking(|| read_snapshot(file))
            .await
            .map_err(unusable)?
            .map_err(unusable)
    }

    async fn metrics(
        &self,
        source: &FollowSource,
        endpoint: &str,
        wanted: [(&str, &str); 3],
    ) -> follow::Result<[BTreeMap<String, f64>; 3]> {
        let page = wire::get(&dialing(source)?, endpoint, "/metrics", PAGE_TIMEOUT).await?;
        let metrics = ScrapedMetrics::parse(&page.body);
        Ok(wanted.map(|(name, label)| {
            let mut sums = BTreeMap::new();
            for series in metrics.series(name) {
                *sums.entry(series.label(label).unwrap_or_default().to_owned()).or_default() +=
                    series.value;
            }
            sums
        }))
    }

    /// Compat: the root of the v2 keys exists whenever that API is enabled.
    async fn has_v2_keys(&self, source: &FollowSource, endpoint: &str) -> follow::Result<bool> {
        let page =
            wire::get_if_present(&dialing(source)?, endpoint, "/v2/keys/", PAGE_TIMEOUT).await?;
        let Some(page) = page else { return Ok(false) };
        let root: serde_json::Value = serde_json::from_str(&page.body)
            .map_err(|error| Status::unavailable(format!("{endpoint}/v2/keys: {error}")))?;
        Ok(root["node"]["nodes"].as_array().is_some_and(|keys| !keys.is_empty()))
    }
}

fn read_snapshot(file: File) -> Result<SourceSnapshot, BboltError> {
    bbolt::check_trailer(&file)?;
    let database = Database::open(file)?;
    let contents = bbolt::etcd::contents(&database)?;
    let mut restored_at = 0;
    bbolt::etcd::each_change::<_, BboltError>(&database, &mut |change| {
        restored_at = if change.value.is_empty() { change.main } else { restored_at };
        Ok(())
    })?;
    let database = Arc::new(database);
    let status =
        Some(AuthStatus { enabled: contents.auth_enabled, revision: contents.auth_revision });
    Ok(SourceSnapshot {
        restored_at,
        compacted: contents.compacted().unwrap_or(-1),
        users: MirroredUsers {
            users: contents.users,
            roles: contents.roles,
            status,
            replaces: None,
        },
        read_rows: Box::new(move || Box::pin(read_rows(Arc::clone(&database)))),
    })
}

fn read_rows(database: Arc<Database<File>>) -> ReceiverStream<follow::Result<SourceRow>> {
    let (sender, rows) = tokio::sync::mpsc::channel(ROWS_QUEUED_MAX);
    tokio::task::spawn_blocking(move || {
        let sent = bbolt::etcd::each_change::<_, tower::BoxError>(&*database, &mut |change| {
            Ok(sender.blocking_send(Ok(to_row(change)?))?)
        });
        if let Err(error) = sent {
            drop(sender.blocking_send(Err(unusable(error))));
        }
    });
    ReceiverStream::new(rows)
}

fn to_row(change: HistoryChange<'_>) -> Result<SourceRow, tower::BoxError> {
    let kv = KeyValue { mod_revision: change.main, ..KeyValue::decode(change.value)? };
    let kind = if change.tombstone { EventType::Delete } else { EventType::Put };
    let event = Event { r#type: kind.into(), kv: Some(kv), prev_kv: None };
    Ok(SourceRow { event: Some(event), sub_revision: change.sub.try_into()? })
}

fn unusable(error: impl std::fmt::Display) -> FollowError {
    FollowError::UnusableSnapshot(error.to_string())
}

impl From<ToolError> for FollowError {
    fn from(error: ToolError) -> Self {
        Status::unavailable(error.to_string()).into()
    }
}

impl From<FollowError> for ToolError {
    fn from(error: FollowError) -> Self {
        match error {
            FollowError::Source(status) => status.into(),
            other => Status::failed_precondition(other.to_string()).into(),
        }
    }
}
