//! Generates complete turns (caller, target member and request) covering every RPC.
//!
//! Requests on keys, leases and watches come from the [`Generator`]; the rest are generated here
//! and in `users`.
//!
//! Invariants: the same seed, plan and responses give the same turns. Members are identified by
//! number; see `super::names`. A conversation with authentication off never creates a user `root`,
//! so authentication cannot be enabled.
//!
//! Must not know: how turns are sent or compared.

use std::collections::VecDeque;

use bytes::Bytes;
use prost::Message as _;
use proto::etcdserverpb as pb;
use proto::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, ProclaimRequest, ResignRequest,
};
use proto::v3lockpb::{LockRequest, LockResponse, UnlockRequest};
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

use super::call::{ADDED, DiffCall, MEMBER};
use super::caller::{CallerKind, USERS, password};
use super::generate::{ConversationPosition, DiffStep, Generator, Move, WaiterPlace};
use super::users;

/// The settings of a conversation: cluster size, authentication and protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConversationPlan {
    /// The number of members in each cluster: 1 or 3.
    pub members: usize,
    /// Whether authentication is on.
    pub auth: bool,
    /// Whether requests use the JSON gateway instead of gRPC.
    pub json: bool,
    /// Whether only key, lease and watch requests are generated.
    pub keys_only: bool,
    /// Whether every turn is printed with its response.
    pub trace: bool,
}

/// One step, with its caller and the member that receives it.
#[derive(Debug, Clone)]
pub struct Turn {
    /// The credentials with which the request is sent.
    pub caller: CallerKind,
    /// The number of the member that receives the request.
    pub member: usize,
    /// The request to send.
    pub step: DiffStep,
}

/// Generates random turns from a seed.
#[derive(Debug)]
pub struct TurnGenerator {
    plan: ConversationPlan,
    generator: Generator,
    pub(super) random: ChaCha8Rng,
    /// The fixed steps to send before the next random step.
    next: VecDeque<(CallerKind, DiffStep)>,
    auth_enabled: bool,
    alarms: Vec<(u64, i32)>,
    locks: Vec<Bytes>,
    leaders: Vec<LeaderKey>,
    /// The peer URL of the added member, while that member exists.
    added: Option<String>,
    urls_drawn: u32,
}

/// The names of the locks and elections that requests use.
const QUEUES: [&str; 3] = ["lock", "elect", "f"];

impl TurnGenerator {
    /// Creates a turn generator with this seed.
    #[must_use]
    pub fn new(seed: u64, plan: ConversationPlan) -> Self {
        let next = if plan.auth { users::prelude() } else { VecDeque::new() };
        Self {
            plan,
            generator: Generator::new(seed),
            // Use a different seed than the step generator, or both would produce the same numbers.
            random: ChaCha8Rng::seed_from_u64(seed ^ 0x7a1c),
            next,
            auth_enabled: false,
            alarms: Vec::new(),
            locks: Vec::new(),
            leaders: Vec::new(),
            added: None,
            urls_drawn: 0,
        }
    }

    /// Returns whether every turn is printed.
    #[must_use]
    pub fn traces(&self) -> bool {
        self.plan.trace
    }

    /// Generates the next turn.
    pub fn turn(&mut self, at: ConversationPosition) -> Turn {
        if self.plan.keys_only {
            let member = self.below(self.plan.members);
            return Turn { caller: CallerKind::Anonymous, member, step: self.generator.step(at) };
        }
        let member = self.below(self.plan.members);
        let (caller, step) = match self.next.pop_front() {
            Some(next) => next,
            None => self.drawn(at),
        };
        Turn { caller, member, step }
    }

    fn drawn(&mut self, at: ConversationPosition) -> (CallerKind, DiffStep) {
        if !self.alarms.is_empty() && self.one_in(4) {
            return (CallerKind::User("root"), self.disarm());
        }
        if self.plan.auth && !self.auth_enabled && self.one_in(10) {
            return (CallerKind::Anonymous, users::enable());
        }
        match self.below(100) {
            0..60 => {
                let mut step = self.generator.step(at);
                if self.plan.auth {
                    fix_inverted_ranges(&mut step);
                }
                let caller = self.caller_for(&step);
                (caller, step)
            }
            60..70 => (self.any_caller(), self.coordination()),
            70..75 => (self.administrator(), self.members()),
            75..83 => (self.administrator(), self.maintenance()),
            83..88 => (self.any_caller(), self.watch_once()),
            88..92 => (CallerKind::Anonymous, self.login()),
            _ => {
                let with_root = self.plan.auth;
                (self.administrator(), users::administration(self, with_root))
            }
        }
    }

    pub(super) fn below(&mut self, bound: usize) -> usize {
        self.random.random_range(0..bound)
    }

    pub(super) fn one_in(&mut self, count: usize) -> bool {
        self.below(count) == 0
    }

    pub(super) fn pick<T: Copy>(&mut self, of: &[T]) -> T {
        of[self.below(of.len())]
    }

    fn any_caller(&mut self) -> CallerKind {
        if !self.plan.auth {
            return if self.one_in(30) { CallerKind::Forged } else { CallerKind::Anonymous };
        }
        match self.below(24) {
            0 => CallerKind::Anonymous,
            1 => CallerKind::Forged,
            2 => CallerKind::Stale(self.pick(&USERS)),
            3..12 => CallerKind::User("root"),
            _ => CallerKind::User(self.pick(&USERS)),
        }
    }

    fn administrator(&mut self) -> CallerKind {
        if self.plan.auth && !self.one_in(6) { CallerKind::User("root") } else { self.any_caller() }
    }

    fn caller_for(&mut self, step: &DiffStep) -> CallerKind {
        match step {
            DiffStep::Compact(_) | DiffStep::HashKv(_) => self.administrator(),
            _ => self.any_caller(),
        }
    }

    fn login(&mut self) -> DiffStep {
        let user = self.pick(&USERS);
        let wrong = self.one_in(6);
        DiffStep::Login(user, if wrong { "wrong".to_owned() } else { password(user) })
    }

    fn watch_once(&mut self) -> DiffStep {
        let key = self.pick(&["a", "b", "d", "h", "lock"]);
        let create = pb::WatchCreateRequest {
            key: key.into(),
            range_end: self.pick(&["", "", "z", "\0"]).into(),
            start_revision: self.pick(&[0, 0, 0, 1, -1]),
            progress_notify: self.one_in(3),
            ..Default::default()
        };
        let union = Some(pb::watch_request::RequestUnion::CreateRequest(create));
        let request = pb::WatchRequest { request_union: union };
        DiffStep::Other(DiffCall::new("etcdserverpb.Watch/Watch", &request))
    }

    fn lease(&mut self) -> i64 {
        self.pick(&[1, 2, 3, 4, 5, 6, 7, 8, 9999])
    }

    fn coordination(&mut self) -> DiffStep {
        let name = self.pick(&QUEUES);
        let lease = self.lease();
        let queue = format!("{name}/").into_bytes();
        let place = WaiterPlace { queue, key: format!("{name}/{lease:x}").into_bytes() };
        match self.below(12) {
            0..3 => {
                let request = LockRequest { name: name.into(), lease };
                DiffStep::Queue(DiffCall::new("v3lockpb.Lock/Lock", &request), place)
            }
            3 => {
                let key = match self.below(self.locks.len() + 1) {
                    0 => Bytes::from_static(b"lock/nobody"),
                    number => self.locks[number - 1].clone(),
                };
                DiffStep::Other(DiffCall::new("v3lockpb.Lock/Unlock", &UnlockRequest { key }))
            }
            4..7 => {
                let value = self.pick(&["one", "two", ""]).into();
                let request = CampaignRequest { name: name.into(), lease, value };
                DiffStep::Queue(DiffCall::new("v3electionpb.Election/Campaign", &request), place)
            }
            7 | 8 => {
                let value = self.pick(&["three", "four"]).into();
                let request = ProclaimRequest { leader: self.leader(), value };
                DiffStep::Other(DiffCall::new("v3electionpb.Election/Proclaim", &request))
            }
            9 => {
                let request = ResignRequest { leader: self.leader() };
                DiffStep::Other(DiffCall::new("v3electionpb.Election/Resign", &request))
            }
            10 => {
                let request = LeaderRequest { name: name.into() };
                DiffStep::Other(DiffCall::new("v3electionpb.Election/Leader", &request))
            }
            _ => DiffStep::Observe(LeaderRequest { name: name.into() }),
        }
    }

    /// Picks the key of a current or former election leader, or `None`.
    fn leader(&mut self) -> Option<LeaderKey> {
        let newest = self.leaders.len().checked_sub(1)?;
        match self.below(10) {
            0 => None,
            1..4 => {
                let number = self.below(newest + 1);
                self.leaders.get(number).cloned()
            }
            _ => self.leaders.last().cloned(),
        }
    }

    /// Returns a peer URL for a member that is never started.
    ///
    /// Compat: the URL is new each time. etcd derives a member ID from the URLs and the current
    /// second, so a member that is added again in the second of its removal would be mistaken for
    /// the removed member.
    fn peer_url(&mut self) -> String {
        self.urls_drawn += 1;
        format!("http://127.0.0.1:{}", self.urls_drawn)
    }

    fn members(&mut self) -> DiffStep {
        let url = self.peer_url();
        DiffStep::Other(match self.below(12) {
            0..3 => {
                let request = pb::MemberListRequest { linearizable: self.one_in(2) };
                DiffCall::new("etcdserverpb.Cluster/MemberList", &request)
            }
            3..6 => {
                let peer_urls = match self.below(8) {
                    0 => Vec::new(),
                    1 => vec!["nonsense".to_owned()],
                    2 => vec![url.replace("127.0.0.1", "localhost"), url],
                    // Includes a URL that is already in use, if a member was added.
                    3 | 4 => self.added.iter().cloned().chain([url]).collect(),
                    _ => vec![url],
                };
                let request = pb::MemberAddRequest { peer_urls, is_learner: true };
                DiffCall::new("etcdserverpb.Cluster/MemberAdd", &request)
            }
            6 | 7 => {
                let id = self.pick(&[ADDED, ADDED, ADDED, 12_345]);
                DiffCall::new("etcdserverpb.Cluster/MemberRemove", &pb::MemberRemoveRequest { id })
            }
            8 | 9 => {
                let id = self.pick(&[ADDED, ADDED, 12_345]);
                let request = pb::MemberUpdateRequest { id, peer_urls: vec![url] };
                DiffCall::new("etcdserverpb.Cluster/MemberUpdate", &request)
            }
            _ => {
                let id = self.pick(&[ADDED, ADDED, MEMBER, 12_345]);
                DiffCall::new(
                    "etcdserverpb.Cluster/MemberPromote",
                    &pb::MemberPromoteRequest { id },
                )
            }
        })
    }

    fn maintenance(&mut self) -> DiffStep {
        let bare = |rpc| DiffStep::Other(DiffCall { rpc, request: Bytes::new() });
        match self.below(20) {
            0..4 => bare("etcdserverpb.Maintenance/Status"),
            4..7 => self.alarm(),
            7 | 8 => bare("etcdserverpb.Maintenance/Defragment"),
            9 => bare("etcdserverpb.Maintenance/Hash"),
            10 | 11 => bare("etcdserverpb.Maintenance/Snapshot"),
            12..14 => self.downgrade(),
            14 => bare("etcdserverpb.Auth/AuthStatus"),
            15 => bare("grpc.health.v1.Health/Check"),
            _ => DiffStep::MoveLeader(self.pick(&[
                Move::NotLeading,
                Move::ToItself,
                Move::ToNobody,
                Move::ToLearner,
                Move::ToNext,
            ])),
        }
    }

    fn alarm(&mut self) -> DiffStep {
        let member_id = self.pick(&[0, MEMBER, 12_345]);
        let (action, alarm) = match self.below(12) {
            0 => (1, 1),
            1 if self.one_in(3) => (1, 2),
            2 | 3 => (2, self.pick(&[1, 2])),
            // Compat: never send an unknown alarm action; see `MASKS`.
            4 => (self.pick(&[0, 1, 2]), self.pick(&[0, 9])),
            _ => (0, self.pick(&[0, 1, 2])),
        };
        let request = pb::AlarmRequest { action, member_id, alarm };
        DiffStep::Other(DiffCall::new("etcdserverpb.Maintenance/Alarm", &request))
    }

    fn disarm(&mut self) -> DiffStep {
        let number = self.below(self.alarms.len());
        let (member_id, alarm) = self.alarms[number];
        let request = pb::AlarmRequest { action: 2, member_id, alarm };
        DiffStep::Other(DiffCall::new("etcdserverpb.Maintenance/Alarm", &request))
    }

    /// Generates a downgrade request that never starts a downgrade, because etcd would then change
    /// versions at an unpredictable time.
    fn downgrade(&mut self) -> DiffStep {
        let (action, versions): (_, &[&str]) = match self.below(4) {
            0 => (1, &["3.5.0", "x", "", "3.8.0"]),
            1 => (2, &["", "3.6.0"]),
            _ => (0, &["3.6.0", "3.6", "3.7.0", "3.5.0", "4.0.0", "x", "", "3.6.0-rc.1"]),
        };
        let version = self.pick(versions).to_owned();
        let request = pb::DowngradeRequest { action, version };
        DiffStep::Other(DiffCall::new("etcdserverpb.Maintenance/Downgrade", &request))
    }

    /// Updates the generator's state from a response on which both servers agreed.
    pub fn record_response(&mut self, step: &DiffStep, message: Option<&Bytes>) {
        let (Some(call), Some(message)) = (step.call(), message) else { return };
        match call.rpc {
            "etcdserverpb.Auth/AuthEnable" => {
                self.auth_enabled = true;
                for user in USERS {
                    self.next
                        .push_back((CallerKind::Anonymous, DiffStep::Login(user, password(user))));
                }
            }
            "etcdserverpb.Cluster/MemberAdd" => {
                let requested = pb::MemberAddRequest::decode(call.request).unwrap_or_default();
                self.added = requested.peer_urls.into_iter().next();
            }
            "etcdserverpb.Cluster/MemberUpdate" => {
                let requested = pb::MemberUpdateRequest::decode(call.request).unwrap_or_default();
                self.added = requested.peer_urls.into_iter().next();
            }
            "etcdserverpb.Cluster/MemberRemove" => self.added = None,
            "etcdserverpb.Auth/AuthDisable" => self.auth_enabled = false,
            // Log in as root again: its previous token is rejected after the change, and root sends
            // most requests.
            "etcdserverpb.Auth/UserChangePassword" => {
                self.next
                    .push_back((CallerKind::Anonymous, DiffStep::Login("root", password("root"))));
            }
            "v3lockpb.Lock/Lock" => {
                let lock = LockResponse::decode(message.clone()).unwrap_or_default();
                self.locks.push(lock.key);
            }
            "v3electionpb.Election/Campaign" => {
                let won = CampaignResponse::decode(message.clone()).unwrap_or_default();
                self.leaders.extend(won.leader);
            }
            "etcdserverpb.Maintenance/Alarm" => {
                let requested = pb::AlarmRequest::decode(call.request).unwrap_or_default();
                let alarm = (requested.member_id, requested.alarm);
                match requested.action {
                    1 => self.alarms.push(alarm),
                    2 => self.alarms.retain(|raised| *raised != alarm),
                    _ => {}
                }
            }
            _ => {}
        }
    }
}

/// Clears range ends that do not sort after their key. Compat: whether etcd authorizes such a range
/// is arbitrary; see `MASKS`.
fn fix_inverted_ranges(step: &mut DiffStep) {
    match step {
        DiffStep::Range(range) | DiffStep::RangeStream(range) => {
            fix_inverted_range(&range.key, &mut range.range_end)
        }
        DiffStep::Delete(delete) => fix_inverted_range(&delete.key, &mut delete.range_end),
        DiffStep::Txn(txn) => fix_inverted_txn_ranges(txn),
        _ => {}
    }
}

fn fix_inverted_txn_ranges(txn: &mut pb::TxnRequest) {
    use pb::request_op::Request;
    for compare in &mut txn.compare {
        fix_inverted_range(&compare.key, &mut compare.range_end);
    }
    for operation in txn.success.iter_mut().chain(&mut txn.failure) {
        match &mut operation.request {
            Some(Request::RequestRange(range)) => {
                fix_inverted_range(&range.key, &mut range.range_end)
            }
            Some(Request::RequestDeleteRange(delete)) => {
                fix_inverted_range(&delete.key, &mut delete.range_end);
            }
            Some(Request::RequestTxn(nested)) => fix_inverted_txn_ranges(nested),
            _ => {}
        }
    }
}

fn fix_inverted_range(key: &Bytes, range_end: &mut Bytes) {
    if range_end.as_ref() != [0] && *range_end <= *key {
        *range_end = Bytes::new();
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::diff::call::rpcs;

    /// The RPCs that no conversation calls, each with the reason.
    const NEVER: &[(&str, &str)] = &[];

    fn drawn(plan: ConversationPlan) -> BTreeSet<String> {
        let mut turns = TurnGenerator::new(super::super::STANDARD_SEED, plan);
        let at = ConversationPosition { revision: 40, compacted: 10 };
        (0..super::super::STANDARD_REQUESTS).map(|_| turns.turn(at).step.rpc().to_owned()).collect()
    }

    #[test]
    fn default_run_calls_every_rpc() {
        let mut requested = BTreeSet::new();
        for auth in [false, true] {
            let plan =
                ConversationPlan { members: 3, auth, json: false, keys_only: false, trace: false };
            requested.extend(drawn(plan));
        }
        let never = |rpc: &str| NEVER.iter().any(|(known, _)| *known == rpc);
        let missed: Vec<_> =
            rpcs().into_iter().filter(|rpc| !requested.contains(rpc) && !never(rpc)).collect();
        assert!(missed.is_empty(), "no turn calls {missed:?}");
    }

    #[test]
    fn same_seed_generates_the_same_turns() {
        let draw = |seed| {
            let plan = ConversationPlan {
                members: 3,
                auth: true,
                json: false,
                keys_only: false,
                trace: false,
            };
            let mut turns = TurnGenerator::new(seed, plan);
            let at = ConversationPosition { revision: 40, compacted: 10 };
            (0..300).map(|_| format!("{:?}", turns.turn(at))).collect::<Vec<_>>()
        };
        assert_eq!(draw(7), draw(7));
        assert_ne!(draw(7), draw(8));
    }
}
