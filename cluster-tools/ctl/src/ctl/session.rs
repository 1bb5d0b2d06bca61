//! `lock` and `elect`, built on a lease that is kept alive and a queue of keys ordered by create
//! revision.
//!
//! The recipe is etcd's (client/v3/concurrency): each waiter creates a key `NAME/LEASE`; the key
//! with the lowest create revision holds the lock or is the leader; every other waiter watches its
//! predecessor.
//!
//! Invariant: on every clean exit the key is deleted and the lease is revoked. Such a lock does not
//! guarantee mutual exclusion by itself: the protected resource must use ETCD_LOCK_REV as a fencing
//! token.

use clap::Args;
use proto::etcdserverpb as pb;
use proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::response_op::Response;
use proto::key_range::prefix_end;
use proto::mvccpb::event::EventType;
use services::etcdserverpb::lease_client::LeaseClient;
use tokio::signal::unix::{SignalKind, signal};

use super::global::Global;
use super::lease::Renewal;
use super::watch_stream::ResumingWatch;
use super::{kv, process};
use crate::ToolError;
use crate::catalogue::Id;

/// Options of `lock`.
#[derive(Debug, Args)]
pub(crate) struct Lock {
    /// The lock's name.
    name: String,
    /// The session's TTL: the lock is released this many seconds after this process dies.
    #[arg(long, default_value_t = 10)]
    ttl: i64,
    /// A command to run while the lock is held. ETCD_LOCK_KEY and ETCD_LOCK_REV are set in its
    /// environment.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    exec: Vec<String>,
}

/// Options of `elect`.
#[derive(Debug, Args)]
pub(crate) struct Elect {
    /// The election's name.
    name: String,
    /// The value to publish as the leader. Required unless --listen is given.
    #[arg(required_unless_present = "listen", conflicts_with = "listen")]
    proposal: Option<String>,
    /// Print the current leader and every change of leader.
    #[arg(short, long)]
    listen: bool,
}

/// The default time to live of etcd's sessions, in seconds.
const ELECTION_TTL_S: i64 = 60;

/// A waiter's position in the queue: its key and that key's create revision.
struct QueuePosition {
    key: Vec<u8>,
    revision: i64,
}

struct Session<'a> {
    global: &'a Global,
    lease: i64,
}

pub(crate) async fn lock(global: &Global, lock: Lock) -> Result<(), ToolError> {
    let while_locked = async |session: &Session<'_>, position: &QueuePosition| {
        if lock.exec.is_empty() {
            session.show(&position.key).await?;
            return std::future::pending().await;
        }
        let key = String::from_utf8_lossy(&position.key).into_owned();
        let variables = [("ETCD_LOCK_KEY", key), ("ETCD_LOCK_REV", position.revision.to_string())];
        process::run(&lock.exec, &variables).await
    };
    in_session(global, &lock.name, Vec::new(), lock.ttl, while_locked).await
}

pub(crate) async fn elect(global: &Global, elect: Elect) -> Result<(), ToolError> {
    let Some(proposal) = elect.proposal else { return observe(global, &elect.name).await };
    let while_leader = async |session: &Session<'_>, position: &QueuePosition| {
        session.show(&position.key).await?;
        std::future::pending().await
    };
    in_session(global, &elect.name, proposal.into_bytes(), ELECTION_TTL_S, while_leader).await
}

/// Joins the queue, waits to reach its front, runs `first`, and then leaves the queue.
async fn in_session(
    global: &Global,
    name: &str,
    value: Vec<u8>,
    ttl_s: i64,
    first: impl AsyncFnOnce(&Session<'_>, &QueuePosition) -> Result<(), ToolError>,
) -> Result<(), ToolError> {
    let wire = global.channel().await?;
    let mut leases = LeaseClient::new(wire.clone());
    let grant = pb::LeaseGrantRequest { ttl: ttl_s, id: 0 };
    let lease = leases.lease_grant(grant).await?.into_inner().id;
    let session = Session { global, lease };
    let (mut interrupt, mut terminate) =
        (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    let renewal = Renewal::start(wire, lease).await?;
    let work = async {
        let position = session.enqueue(name, value).await?;
        session.wait(name, &position).await?;
        first(&session, &position).await
    };
    let outcome = tokio::select! {
        result = work => result,
        lost = renewal.keep_renewing() => Err(lost),
        _ = interrupt.recv() => Ok(()),
        _ = terminate.recv() => Ok(()),
    };
    // Reconnect before revoking the lease: the endpoint may have stopped responding since the last
    // renewal, and a write is never retried.
    if global.endpoints.len() > 1
        && let Ok(serving) = global.channel().await
    {
        leases = LeaseClient::new(serving);
    }
    // Revoking the lease deletes the key, which also releases the lock or resigns the leadership.
    let revoked = leases.lease_revoke(pb::LeaseRevokeRequest { id: lease }).await;
    match (outcome, revoked) {
        (Ok(()), Err(status)) => Err(status.into()),
        (outcome, _) => outcome,
    }
}

impl Session<'_> {
    async fn enqueue(&self, name: &str, value: Vec<u8>) -> Result<QueuePosition, ToolError> {
        let key = format!("{name}/{:x}", self.lease).into_bytes();
        let compare = pb::Compare {
            result: CompareResult::Equal as i32,
            target: CompareTarget::Create as i32,
            key: key.clone().into(),
            target_union: Some(TargetUnion::CreateRevision(0)),
            ..pb::Compare::default()
        };
        let put = Request::RequestPut(pb::PutRequest {
            key: key.clone().into(),
            value: value.into(),
            lease: self.lease,
            ..pb::PutRequest::default()
        });
        let get = Request::RequestRange(pb::RangeRequest {
            key: key.clone().into(),
            ..Default::default()
        });
        let request = pb::TxnRequest {
            compare: vec![compare],
            success: vec![pb::RequestOp { request: Some(put) }],
            failure: vec![pb::RequestOp { request: Some(get) }],
        };
        let txn_response = self.global.kv().await?.txn(request).await?.into_inner();
        let found = txn_response.responses.into_iter().find_map(|op| match op.response {
            Some(Response::ResponseRange(range)) => range.kvs.into_iter().next(),
            _ => None,
        });
        let revision = match found {
            Some(kv) => kv.create_revision,
            None => txn_response.header.map_or(0, |header| header.revision),
        };
        Ok(QueuePosition { key, revision })
    }

    /// Waits until no other waiter is ahead in the queue.
    async fn wait(&self, name: &str, position: &QueuePosition) -> Result<(), ToolError> {
        let prefix = format!("{name}/").into_bytes();
        let mut client = self.global.kv().await?;
        loop {
            let request = pb::RangeRequest {
                key: prefix.clone().into(),
                range_end: prefix_end(&prefix).into(),
                max_create_revision: position.revision - 1,
                sort_order: 2,
                sort_target: 2,
                limit: 1,
                ..pb::RangeRequest::default()
            };
            let response = client.range(request).await?.into_inner();
            let Some(predecessor) = response.kvs.into_iter().next() else { break };
            let revision = response.header.map_or(0, |header| header.revision);
            self.wait_for_deletion(predecessor.key, revision + 1).await?;
        }
        // The session's own key may have been deleted while waiting, if its lease expired.
        let own = pb::RangeRequest { key: position.key.clone().into(), ..Default::default() };
        if client.range(own).await?.into_inner().kvs.is_empty() {
            return Err(ToolError::new(Id::SessionLost, "session expired while waiting"));
        }
        Ok(())
    }

    /// Waits until a key is deleted.
    async fn wait_for_deletion(&self, key: bytes::Bytes, from: i64) -> Result<(), ToolError> {
        let create = pb::WatchCreateRequest {
            key,
            start_revision: from,
            ..pb::WatchCreateRequest::default()
        };
        let mut events = ResumingWatch::after_read(self.global, create);
        loop {
            let response = events.next().await?;
            if response.canceled {
                let text = format!("watch was canceled ({})", response.cancel_reason);
                return Err(ToolError::new(Id::WatchCanceled, text));
            }
            if response.events.iter().any(|event| event.r#type == EventType::Delete as i32) {
                return Ok(());
            }
        }
    }

    /// Prints the key that holds the lock or leads.
    async fn show(&self, key: &[u8]) -> Result<(), ToolError> {
        let request = pb::RangeRequest { key: key.to_vec().into(), ..Default::default() };
        let response = self.global.kv().await?.range(request).await?.into_inner();
        if response.kvs.is_empty() {
            return Err(ToolError::new(Id::SessionLost, "lock lost on init"));
        }
        show_pair(self.global, &response)
    }
}

fn show_pair(global: &Global, response: &pb::RangeResponse) -> Result<(), ToolError> {
    let output = &global.output;
    output.show(
        response,
        || kv::range_lines(output, response),
        || kv::range_table(output, response, false, false),
    )
}

/// Prints the current leader of an election, and then every change of leader.
async fn observe(global: &Global, name: &str) -> Result<(), ToolError> {
    let prefix = format!("{name}/").into_bytes();
    let (mut interrupt, mut terminate) =
        (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    let observing = async {
        let mut client = global.kv().await?;
        let mut last_printed = None;
        loop {
            let request = pb::RangeRequest {
                key: prefix.clone().into(),
                range_end: prefix_end(&prefix).into(),
                sort_order: 1,
                sort_target: 2,
                limit: 1,
                ..pb::RangeRequest::default()
            };
            let response = client.range(request).await?.into_inner();
            let revision = response.header.map_or(0, |header| header.revision);
            let leader = response.kvs.first().map(|kv| (kv.key.clone(), kv.mod_revision));
            if leader.is_some() && leader != last_printed {
                let leader_only = pb::RangeResponse { more: false, ..response };
                show_pair(global, &leader_only)?;
            }
            last_printed = leader;
            let create = pb::WatchCreateRequest {
                key: prefix.clone().into(),
                range_end: prefix_end(&prefix).into(),
                start_revision: revision + 1,
                ..pb::WatchCreateRequest::default()
            };
            let mut events = ResumingWatch::after_read(global, create);
            loop {
                let response = events.next().await?;
                if response.canceled {
                    return Err(ToolError::new(Id::WatchCanceled, "elect: observer lost"));
                }
                if !response.events.is_empty() {
                    break;
                }
            }
        }
    };
    tokio::select! {
        result = observing => result,
        _ = interrupt.recv() => Ok(()),
        _ = terminate.recv() => Ok(()),
    }
}
