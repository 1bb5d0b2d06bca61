//! A source whose members are separate stores in memory. Its watches never send an event, so a
//! standby gets all data from snapshots.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use engram_follow::{Backlog, FollowError, Result, SourceDialer, SourceSnapshot, StoreLink};
use futures::stream;
use parking_lot::Mutex;
use prost::Message;
use proto::admin::follow_request::Action;
use proto::admin::{FollowRequest, FollowResponse, FollowSource, FollowState};
use proto::etcdserverpb as pb;
use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::mvccpb::{Event, KeyValue};
use raft_proto::log::command::Request;
use raft_proto::log::{Batch, Command, SourceRow};
use services::codec::FittedCodec;
use store::engine::Memory;
use store::{LogId, Reader, Response, ResponseMode, Revision, StorageError, Store, StoreOptions};
use tokio::sync::watch;
use tonic::Status;
use tonic::body::Body;
use tonic::server::Grpc;
use tower::service_fn;

const CLUSTER_ID: u64 = 0xe7cd;
/// The duration of a snapshot's download.
const DOWNLOAD: Duration = Duration::from_secs(3);

/// A state machine without a log.
pub(crate) struct MemoryStore {
    store: Mutex<(Store, Arc<Memory>)>,
    pub(crate) backlog: Arc<Backlog>,
    pub(crate) batches: watch::Sender<()>,
}

impl MemoryStore {
    pub(crate) fn new() -> Self {
        let engine = Arc::new(Memory::new());
        let store = Store::open(engine.clone(), StoreOptions::default()).expect("it is empty");
        let (backlog, batches) = (Arc::default(), watch::Sender::new(()));
        Self { store: Mutex::new((store, engine)), backlog, batches }
    }

    pub(crate) fn wipe(&self) {
        *self.store.lock() = Self::new().store.into_inner();
    }

    pub(crate) fn reader(&self) -> Reader {
        self.store.lock().0.reader()
    }

    /// Returns the state that a restart would find.
    pub(crate) fn reopen(&self) -> Reader {
        let engine = self.store.lock().1.clone();
        Store::open(engine, StoreOptions::default()).expect("the state is sound").reader()
    }

    /// Removes some of the rows that a compaction has superseded.
    pub(crate) fn remove_rows(&self, steps: usize) {
        (0..steps).for_each(|_| _ = self.store.lock().0.compact_step(2).expect("memory works"));
    }

    pub(crate) fn apply(&self, request: Request) -> Result {
        self.execute(request).map(drop)
    }

    fn execute(&self, request: Request) -> Result<Response> {
        let store = &mut self.store.lock().0;
        let at = LogId { term: 1, index: store.position().index + 1 };
        let commands = vec![Command { header: None, request: Some(request) }];
        let batch = Batch { state_machine_version: 1, commands };
        let mut applied = store.apply(at, &batch, ResponseMode::Skip).expect("memory works");
        self.backlog.push(&applied.events);
        self.batches.send_replace(());
        applied.outcomes.remove(0).result.map_err(|error| error.0.into())
    }

    pub(crate) fn delete(&self, key: &str) {
        let request = pb::DeleteRangeRequest { key: key.to_owned().into(), ..Default::default() };
        self.apply(Request::DeleteRange(request)).expect("the store accepts writes");
    }

    pub(crate) fn put(&self, key: &str, bytes: usize) {
        let (key, value) = (key.to_owned().into(), vec![7; bytes].into());
        let put = pb::PutRequest { key, value, ..Default::default() };
        self.apply(Request::Put(put)).expect("the store accepts writes");
    }

    /// Compacts the store at its current revision.
    pub(crate) fn compact(&self) {
        let request =
            pb::CompactionRequest { revision: self.reader().revision().0, physical: false };
        self.apply(Request::Compaction(request)).expect("the revision is new");
    }
}

/// The way in which a member of the source treats a new connection.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Condition {
    Healthy,
    Stopped,
    Unreachable,
    Paused,
    RejectsLogin,
    /// The member has come back as a cluster of its own.
    OtherCluster,
}

/// A change of the rows of a snapshot.
pub(crate) type Damage = fn(&mut Vec<Option<SourceRow>>);

pub(crate) struct MockSource {
    pub(crate) members: Vec<MemoryStore>,
    pub(crate) conditions: Mutex<Vec<Condition>>,
    /// Alters each snapshot. A row that becomes `None` cannot be read.
    pub(crate) damage: Mutex<Damage>,
    pub(crate) alarms: Mutex<Vec<pb::AlarmMember>>,
    /// The source's own record of moves, if it is an Engram.
    pub(crate) state: Mutex<Option<FollowState>>,
    /// If set, the next transaction fails at once, but takes effect after this time.
    pub(crate) next_txn_delay: Mutex<Option<Duration>>,
    /// Whether another client sends the next transaction first.
    pub(crate) is_next_txn_overtaken: Mutex<bool>,
    /// If set, the next call fails with this error.
    pub(crate) next_error: Mutex<Option<Status>>,
    /// The time that a call takes.
    pub(crate) round_trip: Mutex<Duration>,
    /// Each transaction takes up to this many milliseconds more, so that others overtake it.
    pub(crate) jitter_ms: AtomicU64,
    pub(crate) has_v2_keys: AtomicBool,
    /// The members that were called, with the methods.
    pub(crate) calls: Mutex<Vec<(usize, String)>>,
    transactions: AtomicU64,
}

impl MockSource {
    /// Creates members that all have the key `precious`.
    pub(crate) fn new(size: usize) -> Arc<Self> {
        let members = Vec::from_iter((0..size).map(|_| MemoryStore::new()));
        members.iter().for_each(|member| member.put("precious", 1));
        let conditions = Mutex::new(vec![Condition::Healthy; size]);
        let intact: Damage = |_| ();
        Arc::new(Self {
            members,
            conditions,
            damage: Mutex::new(intact),
            alarms: Mutex::default(),
            state: Mutex::default(),
            next_txn_delay: Mutex::default(),
            is_next_txn_overtaken: Mutex::default(),
            next_error: Mutex::default(),
            round_trip: Mutex::default(),
            jitter_ms: 0.into(),
            has_v2_keys: false.into(),
            calls: Mutex::default(),
            transactions: 0.into(),
        })
    }

    pub(crate) fn dialer(self: &Arc<Self>) -> Box<dyn SourceDialer> {
        Box::new(MockDialer { source: Arc::clone(self) })
    }

    /// Carries a call to a member, and its response back. The call cannot be taken back.
    async fn carry(self: Arc<Self>, at: usize, call: http::Request<Body>) -> http::Response<Body> {
        let (round_trip, method) = (*self.round_trip.lock(), call.uri().path().to_owned());
        let mut jitter_ms = 0;
        if method.ends_with("/Txn") {
            let number = self.transactions.fetch_add(1, Ordering::Relaxed);
            let scattered = BuildHasherDefault::<DefaultHasher>::new().hash_one(number);
            jitter_ms = scattered % (self.jitter_ms.load(Ordering::Relaxed) + 1);
        }
        self.calls.lock().push((at, method));
        if round_trip.is_zero() {
            return self.serve(at, call).await;
        }
        let response = tokio::spawn(async move {
            pass(round_trip / 2 + Duration::from_millis(jitter_ms)).await;
            let response = self.serve(at, call).await;
            pass(round_trip / 2).await;
            response
        });
        response.await.expect("the mock works")
    }

    fn serve_txn(
        self: &Arc<Self>,
        at: usize,
        txn: pb::TxnRequest,
    ) -> tonic::Result<proto::spliced::TxnResponse> {
        store::validate::check_txn(&txn, 128).expect("etcd accepts it by default");
        let delay = self.next_txn_delay.lock().take();
        if let Some(delay) = delay {
            let source = Arc::clone(self);
            tokio::spawn(async move {
                pass(delay).await;
                source.serve_txn(at, txn)
            });
            return Err(Status::unavailable("the connection broke"));
        }
        if std::mem::take(&mut *self.is_next_txn_overtaken.lock()) {
            self.serve_txn(at, txn.clone())?;
        }
        let member = &self.members[at];
        let Ok(Response::Txn(response)) = member.execute(Request::Txn(txn)) else {
            panic!("the store rejects the transaction");
        };
        let revision = member.reader().revision().0;
        let header = Some(pb::ResponseHeader { revision, ..Default::default() });
        Ok(proto::spliced::TxnResponse { header, ..response })
    }

    fn serve_follow(&self, request: FollowRequest) -> tonic::Result<FollowResponse> {
        let mut state = self.state.lock();
        let state = state.as_mut().ok_or_else(|| Status::unimplemented("unknown service"))?;
        if request.action() == Action::SetSuccessor {
            state.successor_id = request.successor_id;
        }
        let state = Some(state.clone());
        Ok(FollowResponse { state, records_successor: true, ..Default::default() })
    }

    fn serve_alarm(&self, request: pb::AlarmRequest) -> Vec<pb::AlarmMember> {
        let named = pb::AlarmMember { member_id: request.member_id, alarm: request.alarm };
        let mut alarms = self.alarms.lock();
        alarms.retain(|alarm| *alarm != named);
        alarms.extend((request.action() == AlarmAction::Activate).then_some(named));
        alarms.clone()
    }

    async fn serve(self: &Arc<Self>, at: usize, call: http::Request<Body>) -> http::Response<Body> {
        let condition = self.conditions.lock()[at];
        if !matches!(condition, Condition::Healthy | Condition::OtherCluster) {
            return Status::unavailable("the connection broke").into_http();
        }
        let error = self.next_error.lock().take();
        if let Some(error) = error {
            return error.into_http();
        }
        let reader = self.members[at].reader();
        let header = Some(pb::ResponseHeader {
            cluster_id: CLUSTER_ID + u64::from(condition == Condition::OtherCluster),
            member_id: at as u64 + 1,
            revision: reader.revision().0,
            raft_term: 1,
        });
        match call.uri().path().trim_start_matches("/etcdserverpb.") {
            "KV/Range" => {
                let range = move |request| match reader.range(&request) {
                    Ok(response) => Ok(proto::spliced::RangeResponse { header, ..response }),
                    Err(error) => {
                        let error = error.to_etcd_error().expect("memory works");
                        Err(Status::out_of_range(error.message()))
                    }
                };
                respond_with(call, range).await
            }
            // A put takes effect, but its response is lost.
            "KV/Put" => {
                let apply = |put| self.members[at].apply(Request::Put(put));
                respond_with(call, |put| apply(put).map_err(|_| Status::internal(""))).await;
                std::future::pending().await
            }
            "KV/Txn" => respond_with(call, |txn| self.serve_txn(at, txn)).await,
            "KV/Compact" => {
                let compact = |request| {
                    let compacted = self.members[at].apply(Request::Compaction(request));
                    compacted.map_err(|error| Status::out_of_range(error.to_string()))
                };
                respond_with(call, compact).await
            }
            "/engram.admin.Admin/Follow" => respond_with(call, |it| self.serve_follow(it)).await,
            "Maintenance/HashKV" => {
                let own = reader.hash_kv(Revision(0)).expect("memory works");
                let (compact_revision, hash_revision) =
                    (own.compact_revision.0, own.hash_revision.0);
                let hash = own.hash;
                respond(call, pb::HashKvResponse { header, hash, compact_revision, hash_revision })
                    .await
            }
            "Maintenance/Alarm" => {
                let serve = |it| Ok(pb::AlarmResponse { header, alarms: self.serve_alarm(it) });
                respond_with(call, serve).await
            }
            "Cluster/MemberList" => {
                let voter =
                    |id| pb::Member { id, name: format!("m{}", id - 1), ..Default::default() };
                let members = (1..=self.members.len() as u64).map(voter).collect();
                respond(call, pb::MemberListResponse { header, members }).await
            }
            "Watch/Watch" => {
                let silent = service_fn(|_: tonic::Request<()>| {
                    std::future::ready(Ok(tonic::Response::new(stream::pending())))
                });
                Grpc::new(FittedCodec::<(), ()>::default()).server_streaming(silent, call).await
            }
            _ => respond(call, ()).await,
        }
    }
}

async fn respond<R: Message + Clone + 'static>(
    call: http::Request<Body>,
    response: R,
) -> http::Response<Body> {
    respond_with(call, move |(): ()| Ok(response.clone())).await
}

async fn respond_with<Q: Message + Default + 'static, R: Message + 'static>(
    call: http::Request<Body>,
    handle: impl Fn(Q) -> tonic::Result<R> + Send,
) -> http::Response<Body> {
    let service = service_fn(move |request: tonic::Request<Q>| {
        std::future::ready(handle(request.into_inner()).map(tonic::Response::new))
    });
    Grpc::new(FittedCodec::<R, Q>::default()).unary(service, call).await
}

struct MockDialer {
    source: Arc<MockSource>,
}

impl MockDialer {
    fn condition(&self, endpoint: &str) -> Condition {
        self.source.conditions.lock()[number(endpoint)]
    }
}

#[tonic::async_trait]
impl SourceDialer for MockDialer {
    async fn connect(&self, endpoint: &str) -> io::Result<()> {
        match self.condition(endpoint) {
            Condition::Stopped => Err(ErrorKind::ConnectionRefused.into()),
            Condition::Unreachable => std::future::pending().await,
            _ => Ok(()),
        }
    }

    async fn dial(&self, _: &FollowSource, endpoint: &str) -> Result<StoreLink> {
        match self.condition(endpoint) {
            Condition::Healthy | Condition::OtherCluster => {}
            Condition::Stopped => return Err(Status::unavailable("connection refused").into()),
            Condition::RejectsLogin => return Err(Status::unknown("authentication failed").into()),
            Condition::Unreachable | Condition::Paused => std::future::pending().await,
        }
        let (source, at) = (Arc::clone(&self.source), number(endpoint));
        Ok(StoreLink::new(service_fn(move |call: http::Request<Body>| {
            let source = Arc::clone(&source);
            async move { Ok::<_, Infallible>(source.carry(at, call).await) }
        })))
    }

    /// Reads the first member, which is the one that a new standby connects to.
    async fn snapshot(&self, _: &StoreLink) -> Result<SourceSnapshot> {
        pass(DOWNLOAD).await;
        let mut rows = Vec::new();
        let head = self.source.members[0].reader().export::<StorageError>(&mut |name, row| {
            let number = |at| i64::from_be_bytes(name[at..at + 8].try_into().expect("8 bytes"));
            let kv = KeyValue { mod_revision: number(0), ..KeyValue::decode(row).expect("a row") };
            let event = Event { r#type: (kv.version == 0).into(), kv: Some(kv), prev_kv: None };
            rows.push(Some(SourceRow { event: Some(event), sub_revision: number(9) as u32 }));
            Ok(())
        });
        (*self.source.damage.lock())(&mut rows);
        Ok(SourceSnapshot {
            compacted: head.expect("memory works").compacted.0,
            restored_at: 0,
            users: Default::default(),
            read_rows: Box::new(move || {
                let unreadable = || FollowError::UnusableSnapshot("a page is damaged".to_owned());
                Box::pin(stream::iter(Vec::from_iter(
                    rows.iter().map(|row| row.clone().ok_or_else(unreadable)),
                )))
            }),
        })
    }

    async fn metrics(
        &self,
        _: &FollowSource,
        _: &str,
        _: [(&str, &str); 3],
    ) -> Result<[BTreeMap<String, f64>; 3]> {
        Err(FollowError::Rejected("the mock serves no metrics".to_owned()))
    }

    async fn has_v2_keys(&self, _: &FollowSource, _: &str) -> Result<bool> {
        Ok(self.source.has_v2_keys.load(Ordering::Relaxed))
    }
}

/// Lets virtual time pass.
pub(crate) async fn pass(span: Duration) {
    tokio::time::sleep(span).await;
}

fn number(endpoint: &str) -> usize {
    endpoint.parse().expect("a number")
}
