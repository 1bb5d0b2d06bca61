//! Opens a watch stream to an endpoint and converts its responses to batches of changes.
//!
//! Invariants: a stream carries one watch, so that a progress report is about that watch alone; the
//! first error ends it, and an endpoint that falls silent is such an error.
//!
//! Must not know: how errors are handled; the cache reopens the watch.

use futures::{FutureExt as _, Stream, StreamExt as _, stream};
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{
    StatusRequest, WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
};
use proto::key_range::prefix_end;
use proto::{metadata, status};
use services::etcdserverpb::maintenance_client::MaintenanceClient;
use services::etcdserverpb::watch_client::WatchClient;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::MetadataValue;
use tonic::{Request, Status};

use super::calls::{Calls, SILENT, read_error};
use super::endpoints::GrpcService;
use super::messages::KeyPrefix;
use super::monitor::EndpointState;
use crate::storage::{ChangeBatch, Revision, StorageError, StorageWatch, WatchFrom};

/// The capacity of the request queue: the create request and one progress request. When the queue
/// is full, another progress request is not needed.
const REQUESTS_MAX: usize = 2;
const RESPONSE_BYTES_MAX: usize = 1 << 30;
const CLOSED: &str = "the watch was closed by the store";

pub(super) async fn open(
    calls: &Calls,
    keys: KeyPrefix,
    watch: WatchFrom<'_>,
) -> Result<StorageWatch, StorageError> {
    let (sender, requests) = mpsc::channel(REQUESTS_MAX);
    let create = RequestUnion::CreateRequest(create(&keys, watch));
    drop(sender.try_send(WatchRequest { request_union: Some(create) }));
    let mut request = Request::new(ReceiverStream::new(requests));
    let on = MetadataValue::from_static(metadata::REQUIRE_LEADER_ON);
    request.metadata_mut().insert(metadata::REQUIRE_LEADER, on);

    let (picked, deadline) = calls.pick();
    let client = WatchClient::new(picked.service.clone());
    let mut client = client.max_decoding_message_size(RESPONSE_BYTES_MAX);
    let opening = async {
        tokio::join!(client.watch(request), has_reliable_progress(picked.service.clone()))
    };
    let silent =
        || picked.wait_until_degraded(EndpointState::Silent).map(|()| Status::unavailable(SILENT));
    let opened = async {
        tokio::select! {
            opened = opening => opened,
            status = silent() => (Err(status), false),
        }
    };
    let error = match tokio::time::timeout(deadline, opened).await {
        Ok((Ok(response), progress_is_reliable)) => {
            // The final `Err` is needed because `select` outlasts the stream that ends first.
            let closed = stream::iter([Err(Status::unavailable(CLOSED))]);
            let responses = response.into_inner().chain(closed);
            let batches = batches(stream::select(responses, silent().map(Err).into_stream()), keys);
            let request_progress = move || drop(sender.try_send(progress()));
            let watching = StorageWatch::new(batches.boxed(), request_progress);
            return Ok(if progress_is_reliable { watching } else { watching.without_progress() });
        }
        Ok((Err(status), _)) => read_error(&status),
        Err(_) => StorageError::unavailable("the watch was not opened in time"),
    };
    calls.report_failure(&picked);
    Err(error)
}

/// Returns whether the server's progress reports for a watch are reliable.
///
/// *Source*: an etcd before 3.4.31 or 3.5.13 may report progress before it has sent the changes;
/// kube-apiserver checks the version, too (`feature_support_checker.go`).
async fn has_reliable_progress(service: GrpcService) -> bool {
    let status = MaintenanceClient::new(service).status(StatusRequest {}).await;
    match status {
        Ok(response) => version_has_reliable_progress(&response.into_inner().version),
        Err(error) => {
            tracing::debug!(%error, "the store does not report its version");
            false
        }
    }
}

fn version_has_reliable_progress(version: &str) -> bool {
    let mut numbers = version.split(['.', '-', '+']).map(str::parse::<u32>);
    let [Some(Ok(major)), Some(Ok(minor)), Some(Ok(patch))] =
        [numbers.next(), numbers.next(), numbers.next()]
    else {
        return false;
    };
    let version = (major, minor, patch);
    version >= (3, 5, 13) || ((3, 4, 31)..(3, 5, 0)).contains(&version)
}

fn create(keys: &KeyPrefix, watch: WatchFrom<'_>) -> WatchCreateRequest {
    let key = keys.full(watch.prefix);
    WatchCreateRequest {
        range_end: prefix_end(&key).into(),
        key,
        start_revision: watch.revision.signed(),
        progress_notify: true,
        ..WatchCreateRequest::default()
    }
}

fn progress() -> WatchRequest {
    WatchRequest { request_union: Some(RequestUnion::ProgressRequest(WatchProgressRequest {})) }
}

fn batches(
    responses: impl Stream<Item = Result<WatchResponse, Status>> + Send + Unpin + 'static,
    keys: KeyPrefix,
) -> impl Stream<Item = Result<ChangeBatch, StorageError>> + Send + 'static {
    stream::unfold(Some((responses, keys)), |open| async move {
        let (mut responses, keys) = open?;
        loop {
            let batch = match responses.next().await {
                Some(Ok(response)) => batch(response, &keys),
                Some(Err(status)) => Some(Err(read_error(&status))),
                None => Some(Err(StorageError::unavailable(CLOSED))),
            };
            match batch {
                None => {}
                Some(Ok(batch)) => return Some((Ok(batch), Some((responses, keys)))),
                Some(Err(error)) => return Some((Err(error), None)),
            }
        }
    })
}

/// Converts a watch response to a batch. Returns `None` for the response that confirms the watch's
/// creation.
fn batch(response: WatchResponse, keys: &KeyPrefix) -> Option<Result<ChangeBatch, StorageError>> {
    if response.canceled || response.compact_revision != 0 {
        return Some(Err(canceled(&response)));
    }
    if response.created {
        return None;
    }
    // Only a response without events reports progress: other responses may carry a revision whose
    // events are still to come.
    let revision = response.header.map_or(0, |header| header.revision);
    let progress = response.events.is_empty().then(|| Revision::from_signed(revision));
    let changes = response.events.into_iter().filter_map(|event| keys.change(event)).collect();
    Some(Ok(ChangeBatch { changes, progress }))
}

fn canceled(response: &WatchResponse) -> StorageError {
    if response.compact_revision != 0 || response.cancel_reason == status::WATCH_COMPACTED {
        return StorageError::Compacted {
            compacted: Revision::from_signed(response.compact_revision),
        };
    }
    StorageError::unavailable(format!("the watch was canceled: {}", response.cancel_reason))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_is_not_requested_from_old_etcd_versions() {
        for right in ["3.4.31", "3.5.13", "3.5.13+vendor", "3.6.0-rc.1", "3.7.3", "4.0.0"] {
            assert!(version_has_reliable_progress(right), "{right}");
        }
        for wrong in ["3.3.27", "3.4.30", "3.5.0", "3.5.12", "", "3.6", "x.y.z"] {
            assert!(!version_has_reliable_progress(wrong), "{wrong}");
        }
    }
}
