//! Sends invalid requests about users, members, compaction, hashes, snapshots, leadership, locks
//! and elections, and checks the exact response of both servers.
//!
//! Invariants: the cases build on one another and run on two fresh members. A rejected request
//! leaves keys, leases, members, users and roles unchanged.
//!
//! Must not know: how a server decides.

use anyhow::{Context as _, Result};
use proto::authpb::Permission;
use proto::etcdserverpb as pb;
use proto::{v3electionpb, v3lockpb};
use services::etcdserverpb::auth_client::AuthClient;
use services::etcdserverpb::cluster_client::ClusterClient;
use services::etcdserverpb::kv_client::KvClient;
use services::etcdserverpb::lease_client::LeaseClient;
use services::etcdserverpb::maintenance_client::MaintenanceClient;
use services::v3electionpb::election_client::ElectionClient;
use services::v3lockpb::lock_client::LockClient;
use tonic::Status;
use tonic::transport::Channel;

use super::BadInputOutcome;
use crate::process::dial;

/// An administrative request to send to both servers.
#[derive(Debug, Clone, Copy)]
enum AdminRequest {
    Enable,
    AddUser(&'static str),
    DeleteUser(&'static str),
    AddRole(&'static str),
    DeleteRole(&'static str),
    /// Grants a role read permission on a key range.
    Grant(&'static str, &'static str, &'static str),
    /// Grants a role to a user.
    GrantRole(&'static str, &'static str),
    AddMember(&'static str, bool),
    AddOwnUrl,
    Remove(MemberChoice),
    Promote(MemberChoice),
    Update(MemberChoice, &'static str),
    UpdateToOwnUrl(MemberChoice),
    MoveLeader(MemberChoice),
    /// Compacts at this offset from the latest revision.
    Compact(i64),
    CompactAt(i64),
    HashKvAt(i64),
    HashKvAhead(i64),
    DefragmentTwice,
    Lock(&'static str, i64),
    Unlock(&'static str),
    Campaign(&'static str, i64),
    Proclaim,
    Resign,
    ResignNothing,
    Leader(&'static str),
}

/// The member that a request refers to.
#[derive(Debug, Clone, Copy)]
enum MemberChoice {
    Own,
    Learner,
    Unknown,
}

/// The ID of a member that has never existed.
const UNKNOWN_MEMBER_ID: u64 = 0x1234;
/// No server listens at this URL.
const LEARNER_URL: &str = "http://127.0.0.1:1";

/// A test case: its row number, its name, the request, and the response expected from both servers.
type AdminCase = (u8, &'static str, AdminRequest, &'static str);

const OK: &str = "ok";
const NOT_FOUND: &str = "NotFound: etcdserver: member not found";
const NO_LEASE: &str = "Unknown: etcdserver: requested lease not found";
const BAD_TRANSFEREE: &str = "FailedPrecondition: etcdserver: bad leader transferee";
const COMPACTED: &str = "OutOfRange: etcdserver: mvcc: required revision has been compacted";
const FUTURE: &str = "OutOfRange: etcdserver: mvcc: required revision is a future revision";

const CASES: &[AdminCase] = &[
    (
        27,
        "enabling authentication without the root user",
        AdminRequest::Enable,
        "FailedPrecondition: etcdserver: root user does not exist",
    ),
    (27, "adding the root user", AdminRequest::AddUser("root"), OK),
    (
        27,
        "enabling authentication while root lacks the root role",
        AdminRequest::Enable,
        "FailedPrecondition: etcdserver: root user does not have root role",
    ),
    (
        27,
        "adding an existing user",
        AdminRequest::AddUser("root"),
        "FailedPrecondition: etcdserver: user name already exists",
    ),
    (
        27,
        "a user without a name",
        AdminRequest::AddUser(""),
        "InvalidArgument: etcdserver: user name is empty",
    ),
    (27, "adding a role", AdminRequest::AddRole("r"), OK),
    (
        27,
        "adding an existing role",
        AdminRequest::AddRole("r"),
        "FailedPrecondition: etcdserver: role name already exists",
    ),
    (
        27,
        "a role without a name",
        AdminRequest::AddRole(""),
        "InvalidArgument: etcdserver: role name is empty",
    ),
    (
        27,
        "granting a range that ends before its key",
        AdminRequest::Grant("r", "b", "a"),
        "InvalidArgument: etcdserver: invalid auth management",
    ),
    (
        27,
        "granting a range that ends at its key",
        AdminRequest::Grant("r", "b", "b"),
        "InvalidArgument: etcdserver: invalid auth management",
    ),
    (
        27,
        "granting a permission to an unknown role",
        AdminRequest::Grant("none", "a", ""),
        "FailedPrecondition: etcdserver: role name not found",
    ),
    (
        27,
        "granting an unknown role to a user",
        AdminRequest::GrantRole("root", "none"),
        "FailedPrecondition: etcdserver: role name not found",
    ),
    (
        27,
        "granting a role to an unknown user",
        AdminRequest::GrantRole("none", "r"),
        "FailedPrecondition: etcdserver: user name not found",
    ),
    (
        27,
        "deleting an unknown user",
        AdminRequest::DeleteUser("none"),
        "FailedPrecondition: etcdserver: user name not found",
    ),
    (
        27,
        "deleting an unknown role",
        AdminRequest::DeleteRole("none"),
        "FailedPrecondition: etcdserver: role name not found",
    ),
    (
        28,
        "a member with no URL",
        AdminRequest::AddMember("", false),
        "InvalidArgument: etcdserver: given member URLs are invalid",
    ),
    (
        28,
        "a member with an invalid URL",
        AdminRequest::AddMember("nonsense", false),
        "InvalidArgument: etcdserver: given member URLs are invalid",
    ),
    (
        28,
        "a member with a path in its URL",
        AdminRequest::AddMember("http://127.0.0.1:1/x", false),
        "InvalidArgument: etcdserver: given member URLs are invalid",
    ),
    (
        28,
        "adding a member with another member's URL",
        AdminRequest::AddOwnUrl,
        "FailedPrecondition: etcdserver: Peer URLs already exists",
    ),
    (
        28,
        "promoting a voter",
        AdminRequest::Promote(MemberChoice::Own),
        "FailedPrecondition: etcdserver: can only promote a learner member",
    ),
    (28, "promoting an unknown member", AdminRequest::Promote(MemberChoice::Unknown), NOT_FOUND),
    (28, "removing an unknown member", AdminRequest::Remove(MemberChoice::Unknown), NOT_FOUND),
    (
        28,
        "updating an unknown member",
        AdminRequest::Update(MemberChoice::Unknown, LEARNER_URL),
        NOT_FOUND,
    ),
    (28, "adding a learner", AdminRequest::AddMember(LEARNER_URL, true), OK),
    (
        28,
        "promoting a learner that is not running",
        AdminRequest::Promote(MemberChoice::Learner),
        "FailedPrecondition: etcdserver: can only promote a learner member which is in sync with leader",
    ),
    (
        28,
        "updating a learner to another member's URL",
        AdminRequest::UpdateToOwnUrl(MemberChoice::Learner),
        "FailedPrecondition: etcdserver: Peer URLs already exists",
    ),
    (
        28,
        "one learner too many",
        AdminRequest::AddMember("http://127.0.0.1:2", true),
        "FailedPrecondition: etcdserver: too many learner members in cluster",
    ),
    (
        33,
        "moving the leadership to a learner",
        AdminRequest::MoveLeader(MemberChoice::Learner),
        BAD_TRANSFEREE,
    ),
    (
        33,
        "moving the leadership to an unknown member",
        AdminRequest::MoveLeader(MemberChoice::Unknown),
        BAD_TRANSFEREE,
    ),
    (28, "removing the learner", AdminRequest::Remove(MemberChoice::Learner), OK),
    (28, "removing a member twice", AdminRequest::Remove(MemberChoice::Learner), NOT_FOUND),
    (29, "compaction beyond the newest revision", AdminRequest::Compact(1), FUTURE),
    (29, "compaction at the newest revision", AdminRequest::Compact(0), OK),
    (29, "compaction twice", AdminRequest::Compact(0), COMPACTED),
    (29, "compaction at revision 0", AdminRequest::CompactAt(0), COMPACTED),
    (30, "a hash of a compacted revision", AdminRequest::HashKvAt(3), COMPACTED),
    (30, "a hash of a future revision", AdminRequest::HashKvAhead(1000), FUTURE),
    (32, "two defragmentations at once", AdminRequest::DefragmentTwice, OK),
    (34, "a lock with an unknown lease", AdminRequest::Lock("l", 4711), NO_LEASE),
    (34, "unlocking an unknown key", AdminRequest::Unlock("nothing"), OK),
    (34, "a campaign with an unknown lease", AdminRequest::Campaign("e", 4711), NO_LEASE),
    (34, "winning an election", AdminRequest::Campaign("e", 78), OK),
    (34, "a resignation", AdminRequest::Resign, OK),
    (34, "resigning twice", AdminRequest::Resign, OK),
    (
        34,
        "a proclamation by a former leader",
        AdminRequest::Proclaim,
        "Unknown: election: not leader",
    ),
    (
        34,
        "resigning without a leader key",
        AdminRequest::ResignNothing,
        "Unknown: \"leader\" field must be provided",
    ),
    (
        34,
        "the leader of an unknown election",
        AdminRequest::Leader("nobody"),
        "Unknown: election: no leader",
    ),
];

/// The clients and state for sending the requests to one server.
struct AdminSide {
    name: &'static str,
    auth: AuthClient<Channel>,
    cluster: ClusterClient<Channel>,
    kv: KvClient<Channel>,
    lease: LeaseClient<Channel>,
    maintenance: MaintenanceClient<Channel>,
    lock: LockClient<Channel>,
    election: ElectionClient<Channel>,
    own: pb::Member,
    learner: u64,
    leader: Option<v3electionpb::LeaderKey>,
}

/// Runs all cases against both servers.
pub(super) async fn run(etcd: &str, engram: &str, outcome: &mut BadInputOutcome) -> Result<()> {
    let mut sides =
        [AdminSide::open("etcd", etcd).await?, AdminSide::open("engram", engram).await?];
    for side in &mut sides {
        for value in ["1", "2", "3"] {
            let put = pb::PutRequest { key: "a".into(), value: value.into(), ..Default::default() };
            side.kv.put(put).await?;
        }
        side.lease.lease_grant(pb::LeaseGrantRequest { id: 78, ttl: 6000 }).await?;
    }
    for (row, name, request, expected) in CASES {
        for side in &mut sides {
            let before = side.state().await?;
            let reply = side.send(*request).await;
            let reply = reply.map_or_else(|error| error_text(&error), |()| OK.to_owned());
            let unchanged = *expected == OK || side.state().await? == before;
            let result = if reply != *expected {
                Err(format!("{}: expected {expected}, got {reply}", side.name))
            } else if unchanged {
                Ok(())
            } else {
                Err(format!("{}: the rejected request changed the state", side.name))
            };
            outcome.check(*row, name, result);
        }
    }
    for side in &mut sides {
        let result = side.cancelled_snapshots().await;
        let result = result.map_err(|error| format!("{}: {error:#}", side.name));
        outcome.check(31, "twenty aborted snapshot downloads", result);
    }
    Ok(())
}

fn error_text(status: &Status) -> String {
    format!("{:?}: {}", status.code(), status.message())
}

impl AdminSide {
    async fn open(name: &'static str, url: &str) -> Result<Self> {
        let channel = dial(url).await?;
        let mut cluster = ClusterClient::new(channel.clone());
        let list = cluster.member_list(pb::MemberListRequest::default()).await?.into_inner();
        Ok(AdminSide {
            name,
            auth: AuthClient::new(channel.clone()),
            cluster,
            kv: KvClient::new(channel.clone()),
            lease: LeaseClient::new(channel.clone()),
            maintenance: MaintenanceClient::new(channel.clone()),
            lock: LockClient::new(channel.clone()),
            election: ElectionClient::new(channel),
            own: list.members.into_iter().next().context("a member list without a member")?,
            learner: 0,
            leader: None,
        })
    }

    /// Returns a text summary of the server's keys, leases, members, users and roles.
    async fn state(&mut self) -> Result<String> {
        let hash = self.maintenance.hash_kv(pb::HashKvRequest::default()).await?.into_inner();
        let leases = self.lease.lease_leases(pb::LeaseLeasesRequest {}).await?.into_inner();
        let list = self.cluster.member_list(pb::MemberListRequest::default()).await?.into_inner();
        let users = self.auth.user_list(pb::AuthUserListRequest {}).await?.into_inner();
        let roles = self.auth.role_list(pb::AuthRoleListRequest {}).await?.into_inner();
        let status = self.auth.auth_status(pb::AuthStatusRequest {}).await?.into_inner();
        Ok(format!(
            "{} {} {:?} {:?} {:?} {:?} {}",
            hash.hash,
            hash.hash_revision,
            leases.leases,
            list.members,
            users.users,
            roles.roles,
            status.auth_revision
        ))
    }

    fn id(&self, choice: MemberChoice) -> u64 {
        match choice {
            MemberChoice::Own => self.own.id,
            MemberChoice::Learner => self.learner,
            MemberChoice::Unknown => UNKNOWN_MEMBER_ID,
        }
    }

    async fn revision(&mut self) -> Result<i64, Status> {
        let response = self.kv.range(pb::RangeRequest { key: "a".into(), ..Default::default() });
        Ok(response.await?.into_inner().header.map_or(0, |header| header.revision))
    }

    async fn send(&mut self, request: AdminRequest) -> Result<(), Status> {
        match request {
            AdminRequest::Enable
            | AdminRequest::AddUser(_)
            | AdminRequest::DeleteUser(_)
            | AdminRequest::AddRole(_)
            | AdminRequest::DeleteRole(_)
            | AdminRequest::Grant(..)
            | AdminRequest::GrantRole(..) => self.send_auth(request).await,
            AdminRequest::AddMember(..)
            | AdminRequest::AddOwnUrl
            | AdminRequest::Remove(_)
            | AdminRequest::Promote(_)
            | AdminRequest::Update(..)
            | AdminRequest::UpdateToOwnUrl(_) => self.send_cluster(request).await,
            AdminRequest::Lock(..)
            | AdminRequest::Unlock(_)
            | AdminRequest::Campaign(..)
            | AdminRequest::Proclaim
            | AdminRequest::Resign
            | AdminRequest::ResignNothing
            | AdminRequest::Leader(_) => self.send_coordination(request).await,
            _ => self.send_maintenance(request).await,
        }
    }

    async fn send_auth(&mut self, request: AdminRequest) -> Result<(), Status> {
        let text = str::to_owned;
        match request {
            AdminRequest::Enable => self.auth.auth_enable(pb::AuthEnableRequest {}).await.map(drop),
            AdminRequest::AddUser(name) => {
                let password = if name.is_empty() { String::new() } else { text("a password") };
                let add =
                    pb::AuthUserAddRequest { name: text(name), password, ..Default::default() };
                self.auth.user_add(add).await.map(drop)
            }
            AdminRequest::DeleteUser(name) => {
                let delete = pb::AuthUserDeleteRequest { name: text(name) };
                self.auth.user_delete(delete).await.map(drop)
            }
            AdminRequest::AddRole(name) => {
                self.auth.role_add(pb::AuthRoleAddRequest { name: text(name) }).await.map(drop)
            }
            AdminRequest::DeleteRole(name) => {
                let delete = pb::AuthRoleDeleteRequest { role: text(name) };
                self.auth.role_delete(delete).await.map(drop)
            }
            AdminRequest::Grant(role, key, range_end) => {
                let (key, range_end) = (key.into(), range_end.into());
                let perm = Some(Permission { perm_type: 0, key, range_end });
                let grant = pb::AuthRoleGrantPermissionRequest { name: text(role), perm };
                self.auth.role_grant_permission(grant).await.map(drop)
            }
            AdminRequest::GrantRole(user, role) => {
                let grant = pb::AuthUserGrantRoleRequest { user: text(user), role: text(role) };
                self.auth.user_grant_role(grant).await.map(drop)
            }
            other => Err(Status::unknown(format!("{other:?} belongs to another service"))),
        }
    }

    async fn send_cluster(&mut self, request: AdminRequest) -> Result<(), Status> {
        let own_urls = self.own.peer_urls.clone();
        match request {
            AdminRequest::AddMember(url, is_learner) => {
                let peer_urls = if url.is_empty() { Vec::new() } else { vec![url.to_owned()] };
                let add = pb::MemberAddRequest { peer_urls, is_learner };
                let added = self.cluster.member_add(add).await?.into_inner();
                self.learner = added.member.map_or(0, |member| member.id);
                Ok(())
            }
            AdminRequest::AddOwnUrl => {
                let add = pb::MemberAddRequest { peer_urls: own_urls, is_learner: false };
                self.cluster.member_add(add).await.map(drop)
            }
            AdminRequest::Remove(choice) => {
                let remove = pb::MemberRemoveRequest { id: self.id(choice) };
                self.cluster.member_remove(remove).await.map(drop)
            }
            AdminRequest::Promote(choice) => {
                let promote = pb::MemberPromoteRequest { id: self.id(choice) };
                self.cluster.member_promote(promote).await.map(drop)
            }
            AdminRequest::Update(choice, url) => {
                let update = pb::MemberUpdateRequest {
                    id: self.id(choice),
                    peer_urls: vec![url.to_owned()],
                };
                self.cluster.member_update(update).await.map(drop)
            }
            AdminRequest::UpdateToOwnUrl(choice) => {
                let update = pb::MemberUpdateRequest { id: self.id(choice), peer_urls: own_urls };
                self.cluster.member_update(update).await.map(drop)
            }
            other => Err(Status::unknown(format!("{other:?} belongs to another service"))),
        }
    }

    async fn send_maintenance(&mut self, request: AdminRequest) -> Result<(), Status> {
        match request {
            AdminRequest::MoveLeader(choice) => {
                let move_to = pb::MoveLeaderRequest { target_id: self.id(choice) };
                self.maintenance.move_leader(move_to).await.map(drop)
            }
            AdminRequest::Compact(ahead) => {
                let revision = self.revision().await? + ahead;
                let compact = pb::CompactionRequest { revision, physical: true };
                self.kv.compact(compact).await.map(drop)
            }
            AdminRequest::CompactAt(revision) => {
                let compact = pb::CompactionRequest { revision, physical: false };
                self.kv.compact(compact).await.map(drop)
            }
            AdminRequest::HashKvAt(revision) => {
                self.maintenance.hash_kv(pb::HashKvRequest { revision }).await.map(drop)
            }
            AdminRequest::HashKvAhead(ahead) => {
                let revision = self.revision().await? + ahead;
                self.maintenance.hash_kv(pb::HashKvRequest { revision }).await.map(drop)
            }
            AdminRequest::DefragmentTwice => {
                let (mut one, mut two) = (self.maintenance.clone(), self.maintenance.clone());
                let (one, two) = tokio::join!(
                    one.defragment(pb::DefragmentRequest {}),
                    two.defragment(pb::DefragmentRequest {})
                );
                one.and(two).map(drop)
            }
            other => Err(Status::unknown(format!("{other:?} belongs to another service"))),
        }
    }

    async fn send_coordination(&mut self, request: AdminRequest) -> Result<(), Status> {
        let leader = || self.leader.clone();
        match request {
            AdminRequest::Lock(name, lease) => {
                let lock = v3lockpb::LockRequest { name: name.into(), lease };
                self.lock.lock(lock).await.map(drop)
            }
            AdminRequest::Unlock(key) => {
                let unlock = v3lockpb::UnlockRequest { key: key.into() };
                self.lock.unlock(unlock).await.map(drop)
            }
            AdminRequest::Campaign(name, lease) => {
                let (name, value) = (name.into(), "x".into());
                let campaign = v3electionpb::CampaignRequest { name, lease, value };
                let won = self.election.campaign(campaign).await?.into_inner();
                self.leader = won.leader;
                Ok(())
            }
            AdminRequest::Proclaim => {
                let proclaim =
                    v3electionpb::ProclaimRequest { leader: leader(), value: "y".into() };
                self.election.proclaim(proclaim).await.map(drop)
            }
            AdminRequest::Resign => {
                let resign = v3electionpb::ResignRequest { leader: leader() };
                self.election.resign(resign).await.map(drop)
            }
            AdminRequest::ResignNothing => {
                let resign = v3electionpb::ResignRequest { leader: None };
                self.election.resign(resign).await.map(drop)
            }
            AdminRequest::Leader(name) => {
                let request = v3electionpb::LeaderRequest { name: name.into() };
                self.election.leader(request).await.map(drop)
            }
            other => Err(Status::unknown(format!("{other:?} belongs to another service"))),
        }
    }

    /// Starts and abandons more snapshots than may run concurrently, then checks that a further
    /// snapshot completes.
    async fn cancelled_snapshots(&mut self) -> Result<()> {
        for _ in 0..20 {
            let mut pieces = self.maintenance.snapshot(pb::SnapshotRequest {}).await?.into_inner();
            pieces.message().await?.context("the first chunk")?;
        }
        let mut pieces = self.maintenance.snapshot(pb::SnapshotRequest {}).await?.into_inner();
        let (mut bytes, mut remaining) = (0, 0);
        while let Some(piece) = pieces.message().await? {
            bytes += piece.blob.len();
            remaining = piece.remaining_bytes;
        }
        anyhow::ensure!(remaining == 0 && bytes > 8192, "{bytes} bytes, {remaining} remain");
        Ok(())
    }
}
