//! A cluster of one member that follows the mock source. Its tests run with paused time.

use std::sync::Arc;
use std::time::Duration;

use engram_follow::{FollowError, Follower, FollowerSettings, LocalMember, Result, SourceDialer};
use parking_lot::Mutex;
use proto::admin::follow_request::Action;
use proto::admin::{FollowRequest, FollowState};
use proto::etcdserverpb::RangeRequest;
use raft_proto::log::Mirror;
use raft_proto::log::command::Request;
use raft_proto::log::mirror::Part;
use store::{HashKv, Revision};
use tokio::sync::watch;

use crate::source::{MemoryStore, pass};

pub(crate) const QUOTA_BYTES: usize = 100_000;

pub(crate) struct Standby {
    pub(crate) store: Arc<MemoryStore>,
    /// All problems that the status has shown.
    pub(crate) problems: Arc<Mutex<Vec<String>>>,
    pub(crate) follower: Follower,
}

impl Standby {
    /// Creates a standby, and lets it copy its source.
    pub(crate) async fn seeded(dialer: Box<dyn SourceDialer>) -> Self {
        let settings = FollowerSettings {
            cluster_id: 1 << 40,
            has_source: true,
            has_credentials: false,
            forwards_writes: true,
            compare_interval: Duration::from_secs(600),
            election_timeout: Duration::from_secs(1),
            request_timeout: Duration::from_secs(7),
        };
        let store = Arc::new(MemoryStore::new());
        let problems = Arc::default();
        let member = OnlyMember {
            problems: Arc::clone(&problems),
            store: Arc::clone(&store),
            batches: watch::Sender::new(()),
            state_changes: watch::Sender::new(0),
        };
        let follower = Follower::new(settings, store.reader(), Box::new(member));
        follower.set_dialer(dialer);
        let standby = Self { store, problems, follower };
        standby.run().await;
        assert!(standby.has("precious"), "{:?}", standby.state());
        standby
    }

    /// Runs the background tasks for twenty seconds.
    pub(crate) async fn run(&self) {
        drop(tokio::time::timeout(Duration::from_secs(20), self.follower.run()).await);
    }

    /// Runs a command, and returns the message of its error.
    pub(crate) async fn command(
        &self,
        action: Action,
        force: bool,
    ) -> std::result::Result<(), String> {
        let request = FollowRequest { action: action.into(), force };
        self.follower.command(request, 0).await.map(drop).map_err(|error| error.to_string())
    }

    pub(crate) fn state(&self) -> FollowState {
        self.store.reader().follow_state()
    }

    /// Returns whether a client can read a key.
    pub(crate) fn has(&self, key: &str) -> bool {
        let request = RangeRequest { key: key.to_owned().into(), ..Default::default() };
        self.follower.check_readable().is_ok()
            && self.store.reader().range(&request).is_ok_and(|it| it.count == 1)
    }
}

struct OnlyMember {
    problems: Arc<Mutex<Vec<String>>>,
    store: Arc<MemoryStore>,
    batches: watch::Sender<()>,
    state_changes: watch::Sender<u64>,
}

#[tonic::async_trait]
impl LocalMember for OnlyMember {
    fn leader_term(&self) -> Option<u64> {
        Some(1)
    }

    fn has_leader(&self) -> bool {
        true
    }

    fn batches(&self) -> watch::Receiver<()> {
        self.batches.subscribe()
    }

    fn state_changes(&self) -> watch::Receiver<u64> {
        self.state_changes.subscribe()
    }

    async fn read_index(&self) -> Result {
        Ok(())
    }

    async fn propose(&self, request: Request) -> Result {
        if let Request::Mirror(Mirror {
            part: Some(part @ (Part::Kept(_) | Part::Events(_))),
            ..
        }) = &request
        {
            // The import takes long enough for the other tasks to see it unfinished.
            pass(Duration::from_secs(1)).await;
            let in_use_bytes = self.store.reader().sizes().in_use_bytes;
            if !self.has_space_for(in_use_bytes + part.encoded_len() as u64) {
                return Err(FollowError::Rejected("the quota is exceeded".to_owned()));
            }
        }
        let result = self.store.apply(request);
        self.problems.lock().extend(self.store.reader().follow_state().report.map(|it| it.problem));
        self.batches.send_replace(());
        self.state_changes.send_replace(0);
        result
    }

    fn has_space_for(&self, state_bytes: u64) -> bool {
        state_bytes < QUOTA_BYTES as u64
    }

    async fn hash(&self, revision: Revision) -> Result<HashKv> {
        Ok(self.store.reader().hash_kv(revision)?)
    }
}
