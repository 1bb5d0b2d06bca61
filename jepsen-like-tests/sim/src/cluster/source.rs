//! A second simulated cluster that the first one follows, and the links to it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use bytes::Bytes;
use follow::{FollowError, SourceDialer, SourceSnapshot, StoreLink};
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use http_body_util::{BodyStream, StreamBody};
use parking_lot::Mutex;
use prost::Message as _;
use proto::admin::FollowSource;
use proto::archive::AuthStatus;
use proto::etcdserverpb::HashKvResponse;
use proto::mvccpb::{Event, KeyValue};
use raft_proto::log::{MirroredUsers, SourceRow};
use services::admin::admin_client::AdminClient;
use store::StorageError;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http;
use tower::ServiceExt as _;

use super::{SimCluster, SimProcess};
use crate::clock;
use crate::features::Feature;
use crate::observer::Observer;
use crate::plan::SimPlan;
use crate::random::Dice;
use crate::schedule::SimService;
use crate::world::SimWorld;

pub(super) const FLAGS: &str = "--follow=0,1,2,3 --forward-writes --follow-compare-interval=3s \
    --follow-user=root --follow-password-file=unused";

pub(crate) struct SimSource {
    pub(crate) cluster: Arc<SimCluster>,
    pub(crate) plan: SimPlan,
    /// Whether users are also changed at the source. That soon ends the way back.
    pub(crate) changes_users: bool,
    /// The share of requests, and of responses, that are lost.
    pub(crate) lost_per_mille: AtomicU32,
    /// Whether all calls and streams to the source fail.
    pub(crate) is_cut: AtomicBool,
    /// The members of the following cluster whose calls to the source fail.
    pub(crate) cut_members: Mutex<BTreeSet<usize>>,
    /// Whether the source lacks the Admin service, and so accepts all writes after a switch.
    pub(crate) is_etcd: bool,
    /// Whether the snapshots that are requested now break off before their last row.
    pub(crate) breaks_downloads: AtomicBool,
    /// A member that reports the hashes of another history, as a diverged member of etcd does.
    pub(crate) odd_member: Mutex<Option<usize>>,
    dice: Mutex<Dice>,
}

impl SimSource {
    pub(super) fn new(world: &SimWorld, plan: &SimPlan) -> Arc<Self> {
        let mut own = SimWorld::new(!world.seed, None, world.trace.clone());
        own.features = world.features.clone();
        own.is_source = true;
        own.findings = world.findings.clone();
        own.features.remove(&Feature::Repairs);
        let mut dice = world.dice("kind of the source");
        let is_etcd = dice.chance(400);
        let plan = SimPlan {
            moves: false,
            distance_max_ms: 0,
            members: 3,
            joiners: 1,
            has_spare: false,
            ..plan.clone()
        };
        Arc::new(Self {
            cluster: Arc::new(SimCluster::new(&Arc::new(own), &plan)),
            lost_per_mille: 0.into(),
            is_cut: false.into(),
            breaks_downloads: false.into(),
            cut_members: Mutex::default(),
            is_etcd,
            changes_users: world.has(Feature::Users) && !is_etcd && dice.chance(500),
            plan,
            odd_member: Mutex::default(),
            dice: Mutex::new(world.dice("links to the source")),
        })
    }

    pub(super) fn dialer(self: &Arc<Self>, caller: &Arc<Observer>) -> Box<dyn SourceDialer> {
        Box::new(SimDialer { source: Arc::clone(self), caller: Arc::clone(caller) })
    }

    fn is_cut_from(&self, follower: &Observer) -> bool {
        self.is_cut.load(Ordering::Relaxed)
            || self.cut_members.lock().contains(&follower.process.member)
    }

    /// Carries a message. It can arrive after its sender has died.
    async fn carry(
        &self,
        from: &Observer,
        to: &Observer,
        follower: &Observer,
    ) -> Result<(), &'static str> {
        let lost_per_mille = self.lost_per_mille.load(Ordering::Relaxed);
        let is_lost = from.is_dead() || self.dice.lock().chance(lost_per_mille);
        let is_late = self.dice.lock().chance(lost_per_mille);
        let latency = self.dice.lock().millis(1, if is_late { 2_500 } else { 3 });
        clock::pass(latency).await;
        let is_lost = is_lost || to.is_dead() || self.is_cut_from(follower);
        if is_lost { Err("the connection broke") } else { Ok(()) }
    }

    /// Carries the messages of a response from a process of the source.
    fn carry_body(
        self: Arc<Self>,
        body: Body,
        [from, to]: [Arc<Observer>; 2],
        is_hash: bool,
    ) -> Body {
        Body::new(StreamBody::new(BodyStream::new(body).map(move |frame| {
            if self.is_cut_from(&to) {
                return Err(Status::unavailable("the connection broke"));
            }
            let is_odd = is_hash && *self.odd_member.lock() == Some(from.process.member);
            Ok(frame?.map_data(|message| if is_odd { alter_hash(&message) } else { message }))
        })))
    }

    /// Returns rows that take a while to read, and that may break off.
    fn download(&self, rows: Vec<SourceRow>) -> RowReader {
        let mut dice = self.dice.lock();
        let longest_ms = *dice.pick(&[0, 50, 1_500]);
        let (delay, first_late) = (dice.millis(0, longest_ms), dice.below(rows.len().max(1)));
        let breaks = self.breaks_downloads.load(Ordering::Relaxed);
        Box::new(move || {
            let (early, late) = rows.split_at(first_late);
            let late = match breaks {
                true => vec![Err(FollowError::UnusableSnapshot("it breaks off".to_owned()))],
                false => late.iter().cloned().map(Ok).collect(),
            };
            let late = stream::once(async move {
                clock::pass(delay).await;
                stream::iter(late)
            });
            stream::iter(early.to_vec()).map(Ok).chain(late.flatten()).boxed()
        })
    }
}

type RowReader = Box<dyn Fn() -> BoxStream<'static, follow::Result<SourceRow>> + Send + Sync>;

/// Changes the hash in a `HashKV` response, which follows gRPC's flag and length.
fn alter_hash(message: &Bytes) -> Bytes {
    let mut response = HashKvResponse::decode(message.slice(5..)).expect("it is one message");
    response.hash = !response.hash;
    let length = response.encoded_len() as u32;
    [&[0][..], &length.to_be_bytes(), &response.encode_to_vec()].concat().into()
}

impl SimCluster {
    /// Returns the source, if it rejects the writes of its own clients after a switch.
    pub(crate) fn fenced_source(&self) -> Option<&Arc<SimCluster>> {
        self.source.as_deref().filter(|source| !source.is_etcd).map(|source| &source.cluster)
    }
}

impl SimProcess {
    pub(crate) fn admin(&self) -> AdminClient<SimService> {
        AdminClient::new(self.root.clone())
    }
}

#[derive(Clone)]
struct SimDialer {
    source: Arc<SimSource>,
    caller: Arc<Observer>,
}

#[tonic::async_trait]
impl SourceDialer for SimDialer {
    async fn connect(&self, endpoint: &str) -> std::io::Result<()> {
        let process = self.source.cluster.process(endpoint.parse().expect("a number"));
        process.map(drop).ok_or_else(|| std::io::ErrorKind::ConnectionRefused.into())
    }

    async fn dial(&self, _: &FollowSource, endpoint: &str) -> follow::Result<StoreLink> {
        let process = self.source.cluster.process(endpoint.parse().expect("a number"));
        let (process, dialer) =
            (process.ok_or_else(|| Status::unavailable("it is down"))?, self.clone());
        Ok(StoreLink::new(tower::service_fn(move |request: http::Request<Body>| {
            let (Self { source, caller }, process) = (dialer.clone(), Arc::clone(&process));
            // A request that has been sent cannot be taken back.
            let call = tokio::spawn(async move {
                source.carry(&caller, &process.observer, &caller).await?;
                let method = request.uri().path().to_owned();
                let is_hash = method.ends_with("/HashKV");
                let Ok(response) = match method.starts_with("/engram.") {
                    true if source.is_etcd => Ok(Status::unimplemented("").into_http()),
                    _ => process.root.clone().oneshot(request).await,
                };
                if let Some(status) = Status::from_header_map(response.headers()) {
                    let (name, error) = (caller.process, status.message());
                    source.cluster.world.note(format_args!("{name} {method}: {error}"));
                }
                source.carry(&process.observer, &caller, &caller).await?;
                let ends = [Arc::clone(&process.observer), caller];
                Ok(response.map(|body| source.carry_body(body, ends, is_hash)))
            });
            async { call.await.unwrap_or(Err("the call has panicked")) }
        })))
    }

    /// The Snapshot call needs a thread, so this reads the most advanced member instead.
    async fn snapshot(&self, _: &StoreLink) -> follow::Result<SourceSnapshot> {
        let cluster = &self.source.cluster;
        let newest = (0..cluster.size())
            .filter_map(|it| cluster.process(it))
            .max_by_key(|it| it.reader().applied_index());
        let mut rows = Vec::new();
        let head = newest
            .ok_or_else(|| Status::unavailable("it is down"))?
            .reader()
            .export::<StorageError>(&mut |name, row| {
                let number = |at| i64::from_be_bytes(name[at..at + 8].try_into().expect("8 bytes"));
                let kv =
                    KeyValue { mod_revision: number(0), ..KeyValue::decode(row).expect("a row") };
                let event = Event { r#type: (kv.version == 0).into(), kv: Some(kv), prev_kv: None };
                rows.push(SourceRow { event: Some(event), sub_revision: number(9) as u32 });
                Ok(())
            });
        let head = head.map_err(|error| Status::unavailable(error.to_string()))?;
        let users = MirroredUsers {
            users: head.auth.users().cloned().collect(),
            roles: head.auth.roles().cloned().collect(),
            status: Some(AuthStatus {
                enabled: head.auth.enabled(),
                revision: head.auth.revision(),
            }),
            replaces: None,
        };
        Ok(SourceSnapshot {
            compacted: head.compacted.0,
            restored_at: 0,
            users,
            read_rows: self.source.download(rows),
        })
    }

    async fn metrics(
        &self,
        _: &FollowSource,
        _: &str,
        _: [(&str, &str); 3],
    ) -> follow::Result<[BTreeMap<String, f64>; 3]> {
        Err(FollowError::Rejected("the simulation serves no metrics".to_owned()))
    }

    async fn has_v2_keys(&self, _: &FollowSource, _: &str) -> follow::Result<bool> {
        Ok(false)
    }
}
