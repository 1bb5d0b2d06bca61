//! One step of a conversation, and the call that it is.
//!
//! Must not know: how steps are drawn or sent.

use proto::etcdserverpb::{
    AuthenticateRequest, CompactionRequest, DeleteRangeRequest, HashKvRequest, LeaseGrantRequest,
    LeaseKeepAliveRequest, LeaseLeasesRequest, LeaseRevokeRequest, LeaseTimeToLiveRequest,
    PutRequest, RangeRequest, TxnRequest, WatchCreateRequest,
};
use proto::v3electionpb::LeaderRequest;

use super::call::DiffCall;

/// One step of the conversation.
#[derive(Debug, Clone)]
pub enum DiffStep {
    /// `KV.Range`.
    Range(RangeRequest),
    /// `KV.Put`.
    Put(PutRequest),
    /// `KV.DeleteRange`.
    Delete(DeleteRangeRequest),
    /// `KV.Txn`.
    Txn(TxnRequest),
    /// `KV.Compact`.
    Compact(CompactionRequest),
    /// `Lease.LeaseGrant`.
    Grant(LeaseGrantRequest),
    /// `Lease.LeaseRevoke`.
    Revoke(LeaseRevokeRequest),
    /// `Lease.LeaseTimeToLive`.
    TimeToLive(LeaseTimeToLiveRequest),
    /// `Lease.LeaseLeases`.
    Leases,
    /// One renewal on a stream of its own.
    KeepAlive(i64),
    /// A watch on the stream with this number.
    Watch(usize, WatchCreateRequest),
    /// Cancels a watch on the stream with this number.
    Cancel(usize, i64),
    /// `Maintenance.HashKV`, at a quiet point.
    HashKv(i64),
    /// `KV.RangeStream`, its pieces merged.
    RangeStream(RangeRequest),
    /// Any other call.
    Other(DiffCall),
    /// A call that may wait until those before it in its queue are gone: the queue's name, and
    /// the place that the call takes.
    Queue(DiffCall, WaiterPlace),
    /// `Election.Observe`, if the election has a leader.
    Observe(LeaderRequest),
    /// `Auth.Authenticate` of a user with a password.
    Login(&'static str, String),
    /// `Maintenance.MoveLeader`.
    MoveLeader(Move),
}

/// A place in the queue of a lock or an election.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WaiterPlace {
    /// What the keys of the whole queue begin with.
    pub queue: Vec<u8>,
    /// The key of this place.
    pub key: Vec<u8>,
}

/// Who is asked to move the leader, and to whom.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Move {
    /// A member that does not lead.
    NotLeading,
    /// The leader, to itself.
    ToItself,
    /// The leader, to a member that does not exist.
    ToNobody,
    /// The leader, to the learner that was added last.
    ToLearner,
    /// The leader, to the member after it.
    ToNext,
}

impl DiffStep {
    /// The one call that the step consists of; `None` where it is more, or a stream.
    #[must_use]
    pub fn call(&self) -> Option<DiffCall> {
        Some(match self {
            DiffStep::Range(request) => DiffCall::new("etcdserverpb.KV/Range", request),
            DiffStep::Put(request) => DiffCall::new("etcdserverpb.KV/Put", request),
            DiffStep::Delete(request) => DiffCall::new("etcdserverpb.KV/DeleteRange", request),
            DiffStep::Txn(request) => DiffCall::new("etcdserverpb.KV/Txn", request),
            DiffStep::Compact(request) => DiffCall::new("etcdserverpb.KV/Compact", request),
            DiffStep::RangeStream(request) => DiffCall::new("etcdserverpb.KV/RangeStream", request),
            DiffStep::Grant(request) => DiffCall::new("etcdserverpb.Lease/LeaseGrant", request),
            DiffStep::Revoke(request) => DiffCall::new("etcdserverpb.Lease/LeaseRevoke", request),
            DiffStep::TimeToLive(request) => {
                DiffCall::new("etcdserverpb.Lease/LeaseTimeToLive", request)
            }
            DiffStep::Leases => {
                DiffCall::new("etcdserverpb.Lease/LeaseLeases", &LeaseLeasesRequest {})
            }
            DiffStep::KeepAlive(id) => {
                let request = LeaseKeepAliveRequest { id: *id };
                DiffCall::new("etcdserverpb.Lease/LeaseKeepAlive", &request)
            }
            DiffStep::HashKv(revision) => {
                let request = HashKvRequest { revision: *revision };
                DiffCall::new("etcdserverpb.Maintenance/HashKV", &request)
            }
            DiffStep::Observe(request) => DiffCall::new("v3electionpb.Election/Observe", request),
            DiffStep::Login(name, password) => {
                let (name, password) = ((*name).to_owned(), password.clone());
                let request = AuthenticateRequest { name, password };
                DiffCall::new("etcdserverpb.Auth/Authenticate", &request)
            }
            DiffStep::Other(call) | DiffStep::Queue(call, _) => call.clone(),
            DiffStep::Watch(..) | DiffStep::Cancel(..) | DiffStep::MoveLeader(_) => return None,
        })
    }

    /// The RPC it makes.
    #[must_use]
    pub fn rpc(&self) -> &'static str {
        match self {
            DiffStep::Watch(..) | DiffStep::Cancel(..) => "etcdserverpb.Watch/Watch",
            DiffStep::MoveLeader(_) => "etcdserverpb.Maintenance/MoveLeader",
            other => other.call().map_or("", |call| call.rpc),
        }
    }
}
