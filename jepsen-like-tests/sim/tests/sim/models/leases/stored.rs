//! The replicated state of the model's lease. The real store applies each command to it.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock};

use parking_lot::Mutex;
use proto::etcdserverpb::{
    LeaseCheckpoint, LeaseCheckpointRequest, LeaseGrantRequest, LeaseRevokeRequest,
};
use raft_proto::log::command::Request;
use raft_proto::log::{Batch, Command, CommandHeader, StateMachineVersion};
use server::decisions::Fence;
use store::engine::Memory;
use store::limits::STATE_MACHINE_VERSION;
use store::{LeaseId, LogId, ResponseMode, Store, StoreOptions};

pub(super) const LEASE: LeaseId = LeaseId(1);
/// The shortest TTL at which a second leader's checkpoint can matter before the first deadline.
pub(super) const TTL_S: i64 = 4;

/// The lease as the store holds it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct StoredLease {
    /// The log index of the latest grant. Only grants count, because fences depend on nothing else.
    pub(super) granted_index: u64,
    /// The checkpoint, which is 0 for the full TTL, or `None` if the lease was revoked.
    pub(super) remaining_ttl_s: Option<i64>,
}

/// A command that a leader proposes on its own behalf.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum LeaseCommand {
    Revoke(Fence),
    Checkpoint(Fence, i64),
}

type CachedResults = HashMap<(StoredLease, u64, LeaseCommand), Option<StoredLease>>;

impl StoredLease {
    /// Returns the lease after an entry of `term`, or `None` if the store rejects the command.
    pub(super) fn apply(self, term: u64, command: LeaseCommand) -> Option<Self> {
        static RESULTS: LazyLock<Mutex<CachedResults>> = LazyLock::new(Mutex::default);
        let key = (self, term, command);
        *RESULTS.lock().entry(key).or_insert_with(|| self.apply_in_store(term, command))
    }

    fn apply_in_store(self, term: u64, command: LeaseCommand) -> Option<Self> {
        let opened = Store::open(Arc::new(Memory::new()), StoreOptions::default());
        let mut store = opened.expect("the engine is empty");
        let mut apply = |index, header: CommandHeader, requests: Vec<Request>| {
            let wrap = |request| Command { header: Some(header.clone()), request: Some(request) };
            let commands = requests.into_iter().map(wrap).collect();
            let batch = Batch { state_machine_version: STATE_MACHINE_VERSION, commands };
            let applied = store.apply(LogId { term, index }, &batch, ResponseMode::Materialise);
            applied.expect("the engine has no faults").outcomes.iter().all(|it| it.result.is_ok())
        };
        let revoke = || Request::LeaseRevoke(LeaseRevokeRequest { id: LEASE.0 });
        let checkpoint = |remaining_ttl| {
            let checkpoints = vec![LeaseCheckpoint { id: LEASE.0, remaining_ttl }];
            Request::LeaseCheckpoint(LeaseCheckpointRequest { checkpoints })
        };
        for index in 1..self.granted_index {
            apply(index, CommandHeader::default(), Vec::new());
        }
        let setup = vec![
            Request::StateMachineVersion(StateMachineVersion { version: STATE_MACHINE_VERSION }),
            Request::LeaseGrant(LeaseGrantRequest { id: LEASE.0, ttl: TTL_S }),
            self.remaining_ttl_s.map_or_else(revoke, checkpoint),
        ];
        assert!(apply(self.granted_index, CommandHeader::default(), setup));
        let (Fence { term: fence_term, index: fence_index }, request) = match command {
            LeaseCommand::Revoke(fence) => (fence, revoke()),
            LeaseCommand::Checkpoint(fence, remaining) => (fence, checkpoint(remaining)),
        };
        let header = CommandHeader { fence_term, fence_index, ..CommandHeader::default() };
        let is_accepted = apply(self.granted_index + 1, header, vec![request]);
        let remaining_ttl_s = store.reader().lease(LEASE).map(|lease| lease.remaining_ttl_s);
        is_accepted.then_some(Self { remaining_ttl_s, ..self })
    }
}
