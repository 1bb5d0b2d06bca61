//! A client with which the member calls its own services on behalf of a caller.
//!
//! Invariant: each request carries the caller's metadata and identity. Must not know: the purpose
//! of the keys.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use proto::etcdserverpb::{
    DeleteRangeRequest, LeaseGrantRequest, RangeRequest, ResponseHeader, TxnRequest,
    WatchCreateRequest,
};
use proto::mvccpb::{Event, KeyValue};
use proto::spliced;
use proto::status::EtcdError;
use services::etcdserverpb::kv_server::Kv as _;
use services::etcdserverpb::lease_server::Lease as _;
use tokio::task::JoinSet;
use tonic::metadata::MetadataMap;
use tonic::{Extensions, Request, Status};

use crate::api::services::status::status;
use crate::api::services::stream_end::StreamEnd;
use crate::api::services::watch_guard::{
    WatchedRange, check_on_auth_changes, missed_changes_status, watch_call,
};
use crate::api::services::{KvService, LeaseService};
use crate::member::Member;
use crate::member::auth::Caller;

/// The TTL of the lease that is granted to a caller without one. *Units*: seconds. *Source*: etcd's
/// default session TTL.
const SESSION_TTL_S: i64 = 60;

/// Calls the member's own services with a caller's credentials. Clones act for the same caller.
#[derive(Clone)]
pub(crate) struct OwnClient {
    member: Arc<Member>,
    metadata: MetadataMap,
    extensions: Extensions,
}

/// The first key of a range, and the response header of the read.
pub(crate) struct FirstKey {
    pub(crate) header: ResponseHeader,
    pub(crate) first: Option<KeyValue>,
}

impl OwnClient {
    /// Creates a client for the caller of `request`, and returns it together with the request's
    /// message.
    pub(crate) fn from_request<T>(member: &Arc<Member>, request: Request<T>) -> (Self, T) {
        let (metadata, extensions, message) = request.into_parts();
        (Self { member: Arc::clone(member), metadata, extensions }, message)
    }

    /// Returns the conditions that end a waiting call: the member stops, or the caller requires a
    /// leader and there is none.
    pub(crate) fn end(&self) -> StreamEnd {
        StreamEnd::new(&self.member, &self.metadata)
    }

    fn build_request<T>(&self, message: T) -> Request<T> {
        Request::from_parts(self.metadata.clone(), self.extensions.clone(), message)
    }

    /// Returns the lease for a caller's session: `lease` if it is set, or else a new one-minute
    /// lease that is not renewed.
    pub(crate) async fn session(&self, lease: i64) -> Result<i64, Status> {
        if lease != 0 {
            return Ok(lease);
        }
        let grant = LeaseGrantRequest { id: 0, ttl: SESSION_TTL_S };
        let granted =
            LeaseService(Arc::clone(&self.member)).lease_grant(self.build_request(grant)).await?;
        Ok(granted.into_inner().id)
    }

    pub(crate) async fn txn(&self, request: TxnRequest) -> Result<spliced::TxnResponse, Status> {
        let response = KvService(Arc::clone(&self.member)).txn(self.build_request(request)).await?;
        Ok(response.into_inner())
    }

    /// Deletes one key and returns the response header.
    pub(crate) async fn delete(&self, key: Bytes) -> Result<Option<ResponseHeader>, Status> {
        let request = DeleteRangeRequest { key, ..Default::default() };
        let response =
            KvService(Arc::clone(&self.member)).delete_range(self.build_request(request)).await?;
        Ok(response.into_inner().header)
    }

    /// Reads the first key of a range, linearizably.
    pub(crate) async fn first(&self, request: RangeRequest) -> Result<FirstKey, Status> {
        let response =
            KvService(Arc::clone(&self.member)).read(self.build_request(request)).await?;
        Ok(FirstKey {
            first: response.kvs.first().map(decode_key_value).transpose()?,
            header: response.header.unwrap_or_default(),
        })
    }

    /// Watches a range, starting at revision `from`. Order: the caller has already read the range,
    /// so its permission was checked.
    pub(crate) async fn watch(&self, key: Bytes, range_end: Bytes, from: i64) -> OwnWatch {
        let (control, output) = self.member.hub().open_stream();
        let request =
            WatchCreateRequest { key, range_end, start_revision: from, ..Default::default() };
        let (watched, owner) = WatchedRange::from_request(&request);
        let caller = self.extensions.get().cloned().unwrap_or(Caller::anonymous());
        if let Ok(identity) = self.member.authorize(&caller, watch_call(&request)).await {
            // The owner is set only here. Without an owner, the first event is rejected.
            let _first = owner.set((caller.owner(identity), self.member.auth_cursor().into()));
        }
        control.create(request).await;
        let watched = Arc::new(watched);
        OwnWatch {
            member: Arc::clone(&self.member),
            output,
            watched: Arc::clone(&watched),
            _checks: check_on_auth_changes(&self.member, move |now| {
                _ = watched.permission_error(now)
            }),
            waiting: VecDeque::new(),
        }
    }
}

/// Decodes a key-value pair that the store returned in encoded form.
pub(crate) fn decode_key_value(kv: &spliced::EncodedKeyValue) -> Result<KeyValue, Status> {
    kv.decode().map_err(|error| Status::internal(format!("a stored key does not decode: {error}")))
}

/// A watch on one range that yields its events one at a time.
pub(crate) struct OwnWatch {
    member: Arc<Member>,
    output: watch::WatchOutput,
    /// The watched range, which is checked against the caller's read permission for each event.
    watched: Arc<WatchedRange>,
    _checks: JoinSet<()>,
    waiting: VecDeque<(ResponseHeader, Event)>,
}

impl OwnWatch {
    /// Returns the next event and the header of the watch response that carried it.
    ///
    /// *Errors*: the start revision was compacted, the history cannot be read, or the caller has
    /// lost read permission. *Cancellation*: safe to drop and call again.
    pub(crate) async fn next(&mut self) -> Result<(ResponseHeader, Event), Status> {
        loop {
            if let Some(event) = self.waiting.pop_front() {
                if let Some(rejection) = self.watched.permission_error(self.member.reader()) {
                    return Err(status(rejection));
                }
                if self.watched.may_have_missed_loss() {
                    return Err(missed_changes_status());
                }
                return Ok(event);
            }
            let response = self.output.next().await;
            let response = response.ok_or_else(|| status(EtcdError::WatchCanceled))?;
            if response.compact_revision != 0 {
                return Err(status(EtcdError::Compacted));
            }
            if response.canceled {
                return Err(status(EtcdError::WatchCanceled));
            }
            let revision = response.header.as_ref().map_or(0, |header| header.revision);
            let header = ResponseHeader { revision, ..self.member.header_without_revision() };
            let events = response.events.decode();
            let events = events.map_err(|error| Status::internal(error.to_string()))?;
            self.waiting.extend(events.into_iter().map(|event| (header, event)));
        }
    }
}
