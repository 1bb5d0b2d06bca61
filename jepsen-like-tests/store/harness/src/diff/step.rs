//! One step of a conversation, and the gRPC call that it makes.
//!
//! Must not know: how steps are generated or sent.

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
    /// One lease keep-alive, sent on its own stream.
    KeepAlive(i64),
    /// Creates a watch on the stream with this number.
    Watch(usize, WatchCreateRequest),
    /// Cancels a watch on the stream with this number.
    Cancel(usize, i64),
    /// `Maintenance.HashKV`, sent after the watches have caught up.
    HashKv(i64),
    /// `KV.RangeStream`, with its chunks merged.
    RangeStream(RangeRequest),
    /// Any other call.
    Other(DiffCall),
    /// A Lock or Campaign call that may wait for earlier waiters, with its position in the queue.
    Queue(DiffCall, WaiterPlace),
    /// `Election.Observe`, if the election has a leader.
    Observe(LeaderRequest),
    /// `Auth.Authenticate` of a user with a password.
    Login(&'static str, String),
    /// `Maintenance.MoveLeader`.
    MoveLeader(Move),
}

/// A waiter's position in the queue of a lock or an election.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WaiterPlace {
    /// The key prefix shared by all waiters in the queue.
    pub queue: Vec<u8>,
    /// This waiter's key.
    pub key: Vec<u8>,
}

/// The recipient and the target of a MoveLeader request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Move {
    /// The request is sent to a member that is not the leader.
    NotLeading,
    /// Transfers the leadership to the leader itself.
    ToItself,
    /// Transfers the leadership to a member that does not exist.
    ToNobody,
    /// Transfers the leadership to the learner that was added last.
    ToLearner,
    /// Transfers the leadership to the next member.
    ToNext,
}

impl DiffStep {
    /// Returns the step's single call, or `None` if the step needs several calls or a watch stream.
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

    /// Returns the name of the RPC that the step calls.
    #[must_use]
    pub fn rpc(&self) -> &'static str {
        match self {
            DiffStep::Watch(..) | DiffStep::Cancel(..) => "etcdserverpb.Watch/Watch",
            DiffStep::MoveLeader(_) => "etcdserverpb.Maintenance/MoveLeader",
            other => other.call().map_or("", |call| call.rpc),
        }
    }
}
