//! A cluster of one member that follows the mock source. Its tests run with paused time.

use std::sync::Arc;
use std::time::Duration;

use engram_follow::{Follower, FollowerSettings, LocalMember, Result};
use parking_lot::Mutex;
use proto::admin::follow_request::Action;
use proto::admin::{FollowRequest, FollowSource, FollowState};
use proto::etcdserverpb::RangeRequest;
use raft_proto::log::StateMachineVersion;
use raft_proto::log::command::Request;
use raft_proto::log::mirror::Part;
use store::limits::SUCCESSION_VERSION;
use store::{HashKv, Revision};
use tokio::sync::watch;

use crate::source::{MemoryStore, MockSource, pass};

pub(crate) const QUOTA_BYTES: usize = 100_000;

pub(crate) struct Standby {
    pub(crate) store: Arc<MemoryStore>,
    /// All problems that the status has shown.
    pub(crate) problems: Arc<Mutex<Vec<String>>>,
    pub(crate) follower: Follower,
}

impl Standby {
    /// Creates a standby of the source's first members, and lets it copy the source.
    pub(crate) async fn seeded(source: &Arc<MockSource>, members: usize) -> Self {
        let endpoints = (0..members).map(|at| at.to_string()).collect();
        let settings = FollowerSettings {
            cluster_id: 1 << 40,
            source: Some(FollowSource { endpoints, forwards_writes: true, ..Default::default() }),
            compare_interval: Duration::from_secs(600),
            election_timeout: Duration::from_secs(1),
            request_timeout: Duration::from_secs(7),
        };
        let store = Arc::new(MemoryStore::new());
        let raise = StateMachineVersion { version: SUCCESSION_VERSION };
        store.apply(Request::StateMachineVersion(raise)).expect("this release has the version");
        let problems = Arc::default();
        let member = OnlyMember {
            problems: Arc::clone(&problems),
            store: Arc::clone(&store),
            state_changes: watch::Sender::new(0),
        };
        let follower =
            Follower::new(settings, store.reader(), Arc::clone(&store.backlog), Box::new(member));
        follower.set_dialer(source.dialer());
        let standby = Self { store, problems, follower };
        standby.run().await;
        assert!(standby.has("precious"), "{:?}", standby.state());
        standby
    }

    /// Runs the background tasks for twenty seconds.
    pub(crate) async fn run(&self) {
        drop(tokio::time::timeout(Duration::from_secs(20), self.follower.run()).await);
    }

    /// Runs `steps` beside the background tasks.
    pub(crate) async fn run_with<T>(&self, steps: impl Future<Output = T>) -> T {
        let steps = tokio::time::timeout(Duration::from_secs(300), steps);
        tokio::select! {
            biased;
            () = self.follower.run() => panic!("the move has ended"),
            result = steps => result.expect("in time"),
        }
    }

    /// Runs the background tasks until a condition holds.
    pub(crate) async fn run_until(&self, holds: impl Fn() -> bool) {
        let wait = async {
            while !holds() {
                pass(Duration::from_millis(10)).await;
            }
        };
        self.run_with(wait).await;
    }

    /// Checks that this cluster has the history of the source's first member, and no alarm.
    pub(crate) fn assert_equals(&self, source: &MockSource) {
        let hash = |it: store::Reader| it.hash_kv(Revision(0)).expect("memory works");
        assert_eq!(self.state().alarm, "");
        assert_eq!(hash(self.store.reader()), hash(source.members[0].reader()));
        assert_eq!(hash(self.store.reopen()), hash(source.members[0].reader()));
    }

    /// Runs a command, and returns the message of its error.
    pub(crate) async fn command(
        &self,
        action: Action,
        force: bool,
    ) -> std::result::Result<(), String> {
        let request = FollowRequest { action: action.into(), force, ..Default::default() };
        self.follower.command(request, 0).await.map(drop).map_err(|error| error.to_string())
    }

    /// Raises the alarm, as another member would.
    pub(crate) fn raise_alarm(&self) {
        let state = self.state();
        let next = FollowState { sequence: state.sequence + 1, alarm: "diverged".into(), ..state };
        self.store.apply(Request::Follow(Box::new(next))).expect("the state is current");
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
        self.store.batches.subscribe()
    }

    fn state_changes(&self) -> watch::Receiver<u64> {
        self.state_changes.subscribe()
    }

    async fn read_index(&self) -> Result {
        Ok(())
    }

    async fn propose(&self, request: Request) -> Result {
        if let Request::Mirror(mirror) = &request
            && let Some(Part::Stage(_) | Part::Install(_)) = mirror.part
        {
            // The import takes long enough for the other tasks to see it unfinished.
            pass(Duration::from_secs(1)).await;
        }
        let result = self.store.apply(request);
        self.problems.lock().extend(self.store.reader().follow_state().report.map(|it| it.problem));
        self.state_changes.send_replace(0);
        result
    }

    fn has_space_for(&self, state_bytes: u64, _: u64) -> bool {
        state_bytes < QUOTA_BYTES as u64
    }

    async fn hash(&self, revision: Revision) -> Result<HashKv> {
        Ok(self.store.reader().hash_kv(revision)?)
    }
}
