//! Checks the open watches of a stream against each state of their users' permissions.
//!
//! Invariants: once this member knows that a user has lost read permission, the watch sends no more
//! events and is cancelled with etcd's error as the reason; an expired or revoked token does not
//! cancel the watches created with it. This is stricter than etcd, which checks only when a watch
//! is created. Must not know: events, and how the hub keeps watches.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use parking_lot::Mutex;
use proto::etcdserverpb::WatchCreateRequest;
use proto::spliced::WatchResponse;
use proto::status::EtcdError;
use store::Reader;
use store::auth::{AuthState, Call, ROOT};
use tokio::task::JoinSet;

use super::status::status;
use super::watch::NO_WATCH;
use crate::member::Member;
use crate::member::auth::AuthCursor;

/// The smallest possible key. Compat: in a watch request, an empty key stands for this key.
const FIRST_KEY: &[u8] = b"\0";

/// The user who owns a watch, and the position up to which its permissions have been checked. It is
/// set once the watch is authorized. The name may be empty while authentication is off.
pub(crate) type WatchOwner = Arc<OnceLock<(Arc<str>, Mutex<AuthCursor>)>>;

/// The key range and the owner of a watch.
pub(crate) struct WatchedRange {
    key: Bytes,
    range_end: Bytes,
    owner: WatchOwner,
    /// The first error of a check. A later grant, or a new user of the same name, does not undo it.
    lost: OnceLock<EtcdError>,
}

impl WatchedRange {
    /// Returns the range of a create request, and the cell in which its owner will be recorded.
    pub(crate) fn from_request(create: &WatchCreateRequest) -> (Self, WatchOwner) {
        let owner = WatchOwner::default();
        let key = match create.key.is_empty() {
            true => Bytes::from_static(FIRST_KEY),
            false => create.key.clone(),
        };
        let range_end = create.range_end.clone();
        (WatchedRange { key, range_end, owner: Arc::clone(&owner), lost: OnceLock::new() }, owner)
    }

    /// Returns the error if the owner has lacked the permission at any time since the watch began.
    pub(crate) fn permission_error(&self, reader: &Reader) -> Option<EtcdError> {
        let check = |state: &AuthState, username: &str| {
            if let Err(error) = state.permit_watch(username, &self.key, &self.range_end) {
                self.lost.get_or_init(|| error);
            }
        };
        match self.owner.get() {
            Some((username, cursor)) => cursor.lock().advance(|state| check(state, username)),
            None => check(&reader.auth(), ""),
        }
        self.lost.get().copied()
    }

    /// Returns whether a snapshot may have hidden a loss from [`Self::permission_error`]. The root
    /// user cannot lose a permission.
    pub(crate) fn may_have_missed_loss(&self) -> bool {
        let owner = self.owner.get().filter(|_| self.lost.get().is_none());
        owner.is_some_and(|(username, cursor)| **username != *ROOT && cursor.lock().has_gap())
    }
}

/// Returns the error that ends a stream which may have missed a loss. Its code makes clients resume
/// their watches, which are then authorized again.
pub(crate) fn missed_changes_status() -> tonic::Status {
    tonic::Status::unavailable("the member has skipped changes of permissions: repeat the request")
}

/// Runs `check` after each change of permissions, until the returned task is dropped. This frees
/// the old states of users and roles while a client does not read, and its stream is not polled.
pub(crate) fn check_on_auth_changes(
    member: &Member,
    check: impl Fn(&Reader) + Send + 'static,
) -> JoinSet<()> {
    let mut changes = member.auth_changes();
    let reader = member.reader().clone();
    JoinSet::from_iter([raft::tasks::adopt(async move {
        while changes.changed().await.is_ok() {
            check(&reader);
        }
    })])
}

/// Returns the call to authorize for a watch request. Compat: the range is checked as requested,
/// except that an empty key becomes the smallest key.
pub(crate) fn watch_call(create: &WatchCreateRequest) -> Call<'_> {
    let key: &[u8] = if create.key.is_empty() { FIRST_KEY } else { &create.key };
    Call::Watch { key, range_end: &create.range_end }
}

/// Tracks the watches of one stream, and withholds the events of watches whose users have lost
/// permission.
#[derive(Default)]
pub(crate) struct WatchGuard {
    /// The requested watches that the hub has not confirmed yet. The hub responds in the same
    /// order.
    requested: VecDeque<WatchedRange>,
    open: HashMap<i64, WatchedRange>,
    /// The watches that have lost permission and whose cancellation has not been sent yet.
    ending: HashMap<i64, EtcdError>,
}

impl WatchGuard {
    /// Records that a watch was requested.
    pub(crate) fn on_requested(&mut self, watched: WatchedRange) {
        self.requested.push_back(watched);
    }

    /// Checks all authorized watches, so that the stream later finds those that have lost
    /// permission.
    pub(crate) fn record_losses(&self, reader: &Reader) {
        let authorized = self.requested.iter().filter(|watched| watched.owner.get().is_some());
        for watched in self.open.values().chain(authorized) {
            watched.permission_error(reader);
        }
    }

    /// Rechecks the permissions of all watches, and returns the IDs of the watches that must be
    /// cancelled.
    pub(crate) fn find_unauthorized(&mut self, reader: &Reader) -> Vec<i64> {
        let lost: Vec<(i64, EtcdError)> = self
            .open
            .iter()
            .filter_map(|(id, watched)| Some((*id, watched.permission_error(reader)?)))
            .filter(|(id, _)| !self.ending.contains_key(id))
            .collect();
        self.ending.extend(lost.iter().copied());
        lost.into_iter().map(|(id, _)| id).collect()
    }

    /// Rechecks one watch, because its user may have lost permission while it was being created.
    pub(crate) fn has_lost_permission(&mut self, reader: &Reader, id: i64) -> bool {
        if self.ending.contains_key(&id) {
            return false;
        }
        let error = self.open.get(&id).and_then(|watched| watched.permission_error(reader));
        error.is_some_and(|error| self.ending.insert(id, error).is_none())
    }

    /// Returns whether the watch with this ID, or else any watch, may have missed a loss.
    pub(crate) fn may_have_missed_loss(&self, id: Option<i64>) -> bool {
        match id {
            Some(id) => self.open.get(&id).is_some_and(WatchedRange::may_have_missed_loss),
            None => self.open.values().any(WatchedRange::may_have_missed_loss),
        }
    }

    /// Tracks a response from the hub and returns it if it may be sent. For a watch that has lost
    /// permission, only the cancellation is sent.
    pub(crate) fn filter(&mut self, mut response: WatchResponse) -> Option<WatchResponse> {
        if response.created {
            let watched = self.requested.pop_front();
            if let (Some(watched), false) = (watched, response.canceled) {
                self.open.insert(response.watch_id, watched);
            }
            return Some(response);
        }
        if response.canceled {
            self.open.remove(&response.watch_id);
            if let Some(error) = self.ending.remove(&response.watch_id) {
                response.cancel_reason = go_status_text(&status(error));
            }
            return Some(response);
        }
        // A progress notification covers all watches, so it is dropped while events of any watch
        // are withheld.
        let covers_all = response.watch_id == NO_WATCH && !self.ending.is_empty();
        let is_withheld = covers_all || self.ending.contains_key(&response.watch_id);
        (!is_withheld).then_some(response)
    }
}

/// Formats a status as Go prints it. etcd uses this text as the cancel reason of a watch.
pub(crate) fn go_status_text(status: &tonic::Status) -> String {
    format!("rpc error: code = {:?} desc = {}", status.code(), status.message())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn watch_response(watch_id: i64, created: bool, canceled: bool) -> WatchResponse {
        WatchResponse { watch_id, created, canceled, ..WatchResponse::default() }
    }

    #[test]
    fn the_guard_tracks_open_watches_from_created_and_canceled_responses() {
        let mut guard = WatchGuard::default();
        for key in ["a", "b", "c"] {
            let create = WatchCreateRequest { key: key.into(), ..Default::default() };
            guard.on_requested(WatchedRange::from_request(&create).0);
        }
        guard.filter(watch_response(-1, true, true)).expect("passes");
        guard.filter(watch_response(0, true, false)).expect("passes");
        guard.filter(watch_response(-1, true, true)).expect("passes");
        assert_eq!(guard.open.len(), 1);
        assert_eq!(guard.open[&0].key, "b");
        guard.filter(watch_response(0, false, true)).expect("passes");
        assert!(guard.open.is_empty());
    }

    #[test]
    fn a_watch_that_lost_permission_sends_only_its_cancellation() {
        let mut guard = WatchGuard::default();
        guard.on_requested(WatchedRange::from_request(&WatchCreateRequest::default()).0);
        guard.filter(watch_response(7, true, false)).expect("passes");
        guard.ending.insert(7, EtcdError::PermissionDenied);
        assert_eq!(guard.filter(watch_response(7, false, false)), None);
        assert!(guard.filter(watch_response(8, false, false)).is_some());
        assert_eq!(guard.filter(watch_response(NO_WATCH, false, false)), None);
        let end = guard.filter(watch_response(7, false, true)).expect("passes");
        let reason = "rpc error: code = PermissionDenied desc = etcdserver: permission denied";
        assert_eq!(end.cancel_reason, reason);
    }
}
