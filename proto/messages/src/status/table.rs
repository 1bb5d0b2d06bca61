//! The rows of etcd's error table.
//!
//! Invariants: those of the parent module. The tests contain a second, independently written copy
//! of the table.
//!
//! Must not know: where an error arises.

use super::Code;

/// Generates the error enum and its three lookup functions from one list of rows.
macro_rules! table {
    ($($(#[doc = $doc:literal])+ $name:ident, $code:ident, $message:literal;)+) => {
        /// An error of etcd's API.
        #[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
        pub enum EtcdError {
            $($(#[doc = $doc])+ $name,)+
        }

        impl EtcdError {
            /// Every error, in the order of the table.
            pub const ALL: &[Self] = &[$(Self::$name,)+];

            /// Returns the error's gRPC status code.
            #[must_use]
            pub const fn code(self) -> Code {
                match self {
                    $(Self::$name => Code::$code,)+
                }
            }

            /// Returns the exact message by which clients identify the error.
            #[must_use]
            pub const fn message(self) -> &'static str {
                match self {
                    $(Self::$name => concat!("etcdserver: ", $message),)+
                }
            }

            /// Returns the error with exactly this message, if there is one.
            #[must_use]
            pub fn from_message(message: &str) -> Option<Self> {
                match message.strip_prefix("etcdserver: ")? {
                    $($message => Some(Self::$name),)+
                    _ => None,
                }
            }
        }
    };
}

table! {
    /// The request needs a key but has none.
    EmptyKey, InvalidArgument, "key is not provided";
    /// The key that `ignore_value` or `ignore_lease` refers to does not exist, or an operation is
    /// empty.
    KeyNotFound, InvalidArgument, "key not found";
    /// A put sets both `ignore_value` and a value.
    ValueProvided, InvalidArgument, "value is provided";
    /// A put sets both `ignore_lease` and a lease.
    LeaseProvided, InvalidArgument, "lease is provided";
    /// A transaction has more operations than the member allows.
    TooManyOps, InvalidArgument, "too many operations in txn request";
    /// One branch of a transaction writes a key twice.
    DuplicateKey, InvalidArgument, "duplicate key given in txn request";
    /// The client API version in the gRPC metadata is invalid.
    InvalidClientApiVersion, InvalidArgument, "invalid client api version";
    /// A range request has an unknown sort order or sort target.
    InvalidSortOption, InvalidArgument, "invalid sort option";
    /// The requested revision is older than the compacted revision.
    Compacted, OutOfRange, "mvcc: required revision has been compacted";
    /// The requested revision is newer than the current revision.
    FutureRevision, OutOfRange, "mvcc: required revision is a future revision";
    /// The space quota is used up.
    NoSpace, ResourceExhausted, "mvcc: database space exceeded";
    /// The lease does not exist.
    LeaseNotFound, NotFound, "requested lease not found";
    /// The requested lease ID is already in use.
    LeaseExists, FailedPrecondition, "lease already exists";
    /// The requested lease TTL exceeds 9,000,000,000 seconds.
    LeaseTtlTooLarge, OutOfRange, "too large lease TTL";
    /// The server canceled the watch.
    WatchCanceled, Cancelled, "watch canceled";
    /// The member ID is already in use.
    MemberExists, FailedPrecondition, "member ID already exist";
    /// A peer URL belongs to another member.
    PeerUrlExists, FailedPrecondition, "Peer URLs already exists";
    /// The membership change would leave too few started members.
    MemberNotEnoughStarted, FailedPrecondition,
        "re-configuration failed due to not enough started members";
    /// A peer URL is invalid.
    MemberBadUrls, InvalidArgument, "given member URLs are invalid";
    /// The member does not exist.
    MemberNotFound, NotFound, "member not found";
    /// Only a learner can be promoted.
    MemberNotLearner, FailedPrecondition, "can only promote a learner member";
    /// The learner lags too far behind to be promoted.
    LearnerNotReady, FailedPrecondition,
        "can only promote a learner member which is in sync with leader";
    /// The cluster already has the maximum number of learners.
    TooManyLearners, FailedPrecondition, "too many learner members in cluster";
    /// The request is meant for another cluster.
    ClusterIdMismatch, FailedPrecondition, "cluster ID mismatch";
    /// The request exceeds the size limit.
    RequestTooLarge, InvalidArgument, "request is too large";
    /// Too many proposals are waiting to be committed or applied; retry later.
    TooManyRequests, ResourceExhausted, "too many requests";
    /// Authentication needs the user `root`.
    RootUserNotExist, FailedPrecondition, "root user does not exist";
    /// Authentication needs the user `root` to have the role `root`.
    RootRoleNotExist, FailedPrecondition, "root user does not have root role";
    /// The user already exists.
    UserAlreadyExists, FailedPrecondition, "user name already exists";
    /// The user name is empty.
    UserEmpty, InvalidArgument, "user name is empty";
    /// The user does not exist.
    UserNotFound, FailedPrecondition, "user name not found";
    /// The role already exists.
    RoleAlreadyExists, FailedPrecondition, "role name already exists";
    /// The role does not exist.
    RoleNotFound, FailedPrecondition, "role name not found";
    /// The role name is empty.
    RoleEmpty, InvalidArgument, "role name is empty";
    /// The user name or password is wrong.
    AuthFailed, InvalidArgument, "authentication failed, invalid user ID or password";
    /// A request to grant a permission does not specify the permission.
    PermissionNotGiven, InvalidArgument, "permission not given";
    /// The user lacks permission for the request.
    PermissionDenied, PermissionDenied, "permission denied";
    /// The user does not have the role.
    RoleNotGranted, FailedPrecondition, "role is not granted to the user";
    /// The role does not have the permission.
    PermissionNotGranted, FailedPrecondition, "permission is not granted to the role";
    /// Authentication is off.
    AuthNotEnabled, FailedPrecondition, "authentication is not enabled";
    /// The token is unknown or has expired; authenticate again.
    InvalidAuthToken, Unauthenticated, "invalid auth token";
    /// The change would lock all users out.
    InvalidAuthMgmt, InvalidArgument, "invalid auth management";
    /// Users or roles have changed since the token was issued; authenticate again.
    AuthOldRevision, InvalidArgument, "revision of auth store is old";
    /// No leader is known; a retry helps.
    NoLeader, Unavailable, "no leader";
    /// The member is not the leader.
    NotLeader, FailedPrecondition, "not leader";
    /// The leader changed while the request was under way.
    LeaderChanged, Unavailable, "leader changed";
    /// The cluster version does not support the request yet.
    NotCapable, FailedPrecondition, "not capable";
    /// The member is shutting down.
    Stopped, Unavailable, "server stopped";
    /// The request timed out, so its outcome is unknown.
    Timeout, Unavailable, "request timed out";
    /// The request timed out, probably because the leader was lost. Its outcome is unknown.
    TimeoutDueToLeaderFail, Unavailable,
        "request timed out, possibly due to previous leader failure";
    /// The request timed out, probably because of the network. Its outcome is unknown.
    TimeoutDueToConnectionLost, Unavailable, "request timed out, possibly due to connection lost";
    /// This member applies entries too slowly to respond in time.
    TimeoutWaitAppliedIndex, Unavailable,
        "request timed out, waiting for the applied index took too long";
    /// A membership change was rejected because a quorum has not been connected for long enough.
    Unhealthy, Unavailable, "unhealthy cluster";
    /// A member has corrupt data, so writes are rejected.
    Corrupt, DataLoss, "corrupt cluster";
    /// A learner does not serve this kind of request.
    NotSupportedForLearner, FailedPrecondition, "rpc not supported for learner";
    /// The named member cannot become the leader.
    BadLeaderTransferee, FailedPrecondition, "bad leader transferee";
    /// The target version of a downgrade is malformed.
    WrongDowngradeVersionFormat, InvalidArgument, "wrong downgrade target version format";
    /// The target of a downgrade is not exactly one minor version lower.
    InvalidDowngradeTargetVersion, InvalidArgument, "invalid downgrade target version";
    /// The cluster version is not known yet.
    ClusterVersionUnavailable, FailedPrecondition, "cluster version not found during downgrade";
    /// A downgrade is under way.
    DowngradeInProcess, FailedPrecondition, "cluster has a downgrade job in progress";
    /// There is no downgrade to cancel.
    NoInflightDowngrade, FailedPrecondition, "no inflight downgrade job";
    /// The caller canceled the request.
    Canceled, Cancelled, "request canceled";
    /// The caller's deadline passed.
    DeadlineExceeded, DeadlineExceeded, "context deadline exceeded";
    /// Engram only: the write would exceed the quota of a prefix.
    PrefixQuotaExceeded, ResourceExhausted, "prefix quota exceeded";
    /// Engram only: the call has waited too long for its rate limit.
    RateLimitExceeded, ResourceExhausted, "rate limit exceeded";
    /// Engram only: an operator has blocked the user or the address.
    ClientBlocked, PermissionDenied, "client is blocked";
    /// Engram only: there is no such limit or quota to remove.
    LimitNotFound, NotFound, "limit or quota not found";
    /// Engram only: no further limit or quota can be added.
    TooManyLimits, FailedPrecondition, "at most 256 limits and 256 quotas are allowed";
    /// Engram only: measuring the prefix would pause writes for too long.
    PrefixTooLarge, FailedPrecondition, "a new quota cannot cover more than a million keys";
    /// Engram only: the cluster is a standby.
    NotPrimary, FailedPrecondition,
        "this cluster follows another one, and accepts no writes";
    /// Engram only: a cluster that followed this one has become the primary.
    FormerPrimary, FailedPrecondition,
        "another cluster has taken over from this one; see `engram ctl follow status`";
    /// Engram only: the copy of the source is incomplete.
    Seeding, Unavailable,
        "this cluster is still copying its source; see `engram ctl follow status`";
    /// Engram only: the command was made for an earlier state of a move.
    FollowStateChanged, FailedPrecondition,
        "another step of the move came first; try again";
    /// Engram only: the copied changes do not continue the history.
    HistoryDiffers, FailedPrecondition,
        "the changes of the source do not fit the data of this cluster";
}

impl std::fmt::Display for EtcdError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.message())
    }
}

impl std::error::Error for EtcdError {}
