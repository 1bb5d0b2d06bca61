//! Constructors for the kinds of watch response.
//!
//! Invariant: the header contains only the revision. The server fills in the IDs and the term.

use proto::etcdserverpb::ResponseHeader;
use proto::spliced::{EncodedEvents, WatchResponse};
use store::Revision;

/// The watch ID that means no watcher, or all watchers of a stream. Source: etcd.
pub(crate) const NO_WATCHER: i64 = -1;

fn empty(watch_id: i64, revision: Revision) -> WatchResponse {
    let header = Some(ResponseHeader { revision: revision.0, ..ResponseHeader::default() });
    WatchResponse { header, watch_id, ..WatchResponse::default() }
}

/// Returns the response that confirms a new watcher.
pub(crate) fn created(watch_id: i64, revision: Revision) -> WatchResponse {
    WatchResponse { created: true, ..empty(watch_id, revision) }
}

/// Returns the response to a rejected create request.
pub(crate) fn rejected(reason: String, revision: Revision) -> WatchResponse {
    WatchResponse {
        created: true,
        canceled: true,
        cancel_reason: reason,
        ..empty(NO_WATCHER, revision)
    }
}

/// Returns the response for a watcher that its client or the server has canceled.
pub(crate) fn canceled(watch_id: i64, revision: Revision) -> WatchResponse {
    WatchResponse { canceled: true, ..empty(watch_id, revision) }
}

/// Returns the response that cancels a watcher whose next revision is compacted. Compat: etcd sends
/// no reason, and header revision 0.
pub(crate) fn compacted(watch_id: i64, compact_revision: Revision) -> WatchResponse {
    WatchResponse {
        canceled: true,
        compact_revision: compact_revision.0,
        ..empty(watch_id, Revision(0))
    }
}

/// Returns a progress notification, which means that all events up to `revision` have been sent.
pub(crate) fn progress(watch_id: i64, revision: Revision) -> WatchResponse {
    empty(watch_id, revision)
}

/// Returns a response with events for a watcher.
pub(crate) fn events(
    watch_id: i64,
    revision: Revision,
    fragment: bool,
    events: EncodedEvents,
) -> WatchResponse {
    WatchResponse { fragment, events, ..empty(watch_id, revision) }
}
