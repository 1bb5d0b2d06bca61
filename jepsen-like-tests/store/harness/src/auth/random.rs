//! The random part of the authentication comparison. Users are added and deleted, gain and lose
//! permissions, and make requests with their current or former permissions.

use proto::etcdserverpb as pb;
use proto::etcdserverpb::request_op::Request as Op;
use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;

use super::script::{add, add_without_password, delete, grant, put, range, revoke};
use super::step::{USERS, password};
use super::{AuthCall, AuthStep, CallerKind};

const ROLES: [&str; 4] = ["root", "r1", "r2", "r3"];
const KEYS: [&str; 6] = ["a", "b", "c", "d", "e", "f"];
/// The key ranges to grant. Their start keys are distinct, because etcd does not define the order
/// of a role's permissions with the same key.
const GRANTS: [(&str, &str); 5] = [("a", ""), ("b", "d"), ("c", ""), ("d", "f"), ("e", "\0")];

/// A generator for the random steps of one run.
pub(super) struct StepGenerator {
    source: ChaCha8Rng,
    members: usize,
    /// The number of steps since root last logged in. Root logs in again regularly, so that the run
    /// does not degrade into authentication errors.
    since_login: u32,
}

impl StepGenerator {
    pub(super) fn new(source: ChaCha8Rng, members: usize) -> Self {
        StepGenerator { source, members, since_login: 0 }
    }

    /// Generates the next step.
    pub(super) fn step(&mut self) -> AuthStep {
        let member = self.below(self.members);
        self.since_login += 1;
        if self.since_login > 12 {
            self.since_login = 0;
            let call = AuthCall::Authenticate("root", password("root"));
            return AuthStep { caller: CallerKind::Anonymous, member, call };
        }
        let (caller, call) = match self.below(10) {
            0..=2 => (self.administrator(), self.administration()),
            3 => (self.anybody(), self.maintenance()),
            4 => (CallerKind::Anonymous, self.login()),
            5 => (self.anybody(), self.lease()),
            _ => (self.anybody(), self.data()),
        };
        AuthStep { caller, member, call }
    }

    fn below(&mut self, bound: usize) -> usize {
        self.source.random_range(0..bound)
    }

    fn one<T: Copy>(&mut self, of: &[T]) -> T {
        of[self.below(of.len())]
    }

    fn anybody(&mut self) -> CallerKind {
        match self.below(12) {
            0 => CallerKind::Anonymous,
            1 => CallerKind::Forged,
            2 => CallerKind::User("root"),
            _ => CallerKind::User(self.one(&USERS)),
        }
    }

    fn administrator(&mut self) -> CallerKind {
        if self.below(8) == 0 { self.anybody() } else { CallerKind::User("root") }
    }

    fn login(&mut self) -> AuthCall {
        let user = self.one(&USERS);
        let wrong = self.below(6) == 0;
        AuthCall::Authenticate(user, if wrong { "wrong".to_owned() } else { password(user) })
    }

    fn administration(&mut self) -> AuthCall {
        let (user, role) = (self.one(&USERS), self.one(&ROLES));
        let (key, range_end) = self.one(&GRANTS);
        match self.below(20) {
            0 | 1 => add(user),
            2 if user != "root" => add_without_password(user),
            3 if user != "root" => AuthCall::UserDelete(user),
            4 => self.change(user),
            5..=7 if role != "root" || user == "root" => AuthCall::UserGrantRole(user, role),
            8 if user != "root" => AuthCall::UserRevokeRole(user, role),
            9 | 10 => AuthCall::RoleAdd(role),
            11 if role != "root" => AuthCall::RoleDelete(role),
            12..=14 => {
                let kind = i32::try_from(self.below(3)).unwrap_or(0);
                grant(role, kind, key, range_end)
            }
            15 => revoke(role, key, range_end),
            16 => AuthCall::UserGet(user),
            17 => AuthCall::RoleGet(role),
            18 if self.below(2) == 0 => AuthCall::UserList,
            18 => AuthCall::RoleList,
            19 if self.below(4) == 0 => AuthCall::AuthDisable,
            _ => AuthCall::AuthEnable,
        }
    }

    /// Builds a password change that sets the same password again, because root would otherwise be
    /// locked out for the rest of the run.
    fn change(&mut self, user: &'static str) -> AuthCall {
        AuthCall::UserChangePassword(pb::AuthUserChangePasswordRequest {
            name: user.to_owned(),
            password: password(user),
            ..Default::default()
        })
    }

    fn maintenance(&mut self) -> AuthCall {
        match self.below(9) {
            0 => AuthCall::Status,
            1 => AuthCall::MemberList,
            2 => AuthCall::MemberRemove,
            3 => AuthCall::Alarm(pb::AlarmRequest::default()),
            4 => AuthCall::Alarm(pb::AlarmRequest { action: 2, member_id: 0, alarm: 1 }),
            5 => AuthCall::Compact(1),
            6 => AuthCall::MoveLeader,
            7 => AuthCall::AuthStatus,
            _ => AuthCall::HashKv,
        }
    }

    fn lease(&mut self) -> AuthCall {
        let id = i64::try_from(self.below(4)).unwrap_or(0) + 100;
        match self.below(6) {
            0 | 1 => AuthCall::LeaseGrant(id),
            2 => AuthCall::LeaseRevoke(id),
            3 => AuthCall::LeaseKeepAlive(id),
            4 => AuthCall::LeaseTimeToLive(id, self.below(2) == 0),
            _ => AuthCall::LeaseLeases,
        }
    }

    fn data(&mut self) -> AuthCall {
        let (key, range_end) = self.span();
        match self.below(8) {
            0 | 1 => AuthCall::Range(range(key, range_end)),
            2 => AuthCall::RangeStream(range(key, range_end)),
            3 | 4 => AuthCall::Put(self.put(key)),
            5 => {
                let prev_kv = self.below(2) == 0;
                AuthCall::Delete(pb::DeleteRangeRequest { prev_kv, ..delete(key, range_end) })
            }
            6 => AuthCall::Txn(self.txn(0)),
            _ => AuthCall::Watch(pb::WatchCreateRequest {
                key: key.into(),
                range_end: range_end.into(),
                ..Default::default()
            }),
        }
    }

    fn span(&mut self) -> (&'static str, &'static str) {
        let key = self.one(&KEYS);
        let range_end = match self.below(6) {
            0 => "\0",
            1 | 2 => self.one(&KEYS),
            _ => "",
        };
        (key, range_end)
    }

    fn put(&mut self, key: &str) -> pb::PutRequest {
        let lease = match self.below(3) {
            0 => i64::try_from(self.below(4)).unwrap_or(0) + 100,
            _ => 0,
        };
        pb::PutRequest { lease, prev_kv: self.below(3) == 0, ..put(key) }
    }

    fn txn(&mut self, depth: usize) -> pb::TxnRequest {
        let mut list = Vec::new();
        for _ in 0..self.below(3) {
            let (key, range_end) = self.span();
            let operation = match self.below(5) {
                0 | 1 => Op::RequestRange(range(key, range_end)),
                2 => Op::RequestPut(self.put(key)),
                3 => Op::RequestDeleteRange(delete(key, range_end)),
                _ if depth < 3 => Op::RequestTxn(self.txn(depth + 1)),
                _ => Op::RequestRange(range(key, range_end)),
            };
            list.push(pb::RequestOp { request: Some(operation) });
        }
        let compare = match self.below(3) {
            0 => vec![pb::Compare { key: self.one(&KEYS).into(), ..Default::default() }],
            _ => Vec::new(),
        };
        match self.below(2) {
            0 => pb::TxnRequest { compare, success: list, ..Default::default() },
            _ => pb::TxnRequest { compare, failure: list, ..Default::default() },
        }
    }
}
