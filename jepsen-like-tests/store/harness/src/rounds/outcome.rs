//! Translates the error of a write into the promise that it makes about the write's effect.
//!
//! Invariant: an error that is not listed here leaves the outcome unknown. A listed error makes the
//! same promise in etcd and in Engram.
//!
//! # Source
//!
//! The paths are those of etcd 3.7.3, below `server/etcdserver`.
//!
//! - `api/v3rpc/interceptor.go` returns `no leader` before it calls the handler.
//! - `processInternalRaftRequestOnce` in `v3_server.go` returns `too many requests` and `request is
//!   too large` before it proposes, and `raft proposal dropped` if its own Raft node has refused.
//! - `api/v3rpc/key.go` validates a request before it is proposed. `txn` and `apply/auth.go` check
//!   the leases, keys and permissions of a whole transaction before its first write.
//! - `database space exceeded` is not listed: `apply/quota.go` returns it after it has applied the
//!   write that crosses the quota.

use tonic::{Code, Status};

/// The promise that an error makes about a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ErrorOutcome {
    /// The connection was refused, so no server has seen the write.
    NotSent,
    /// The server has not accepted the write, which the client may send again.
    NotAccepted,
    /// The server has rejected the write as wrong.
    Rejected,
    /// The write may have taken effect, or may do so later.
    Unknown,
}

impl ErrorOutcome {
    /// Classifies the error of a `Put`, a `DeleteRange` or a `Txn`.
    pub(crate) fn of(status: &Status) -> Self {
        match (status.code(), status.message()) {
            (Code::Unavailable, "etcdserver: no leader")
            // etcd loses the code of this error in `api/v3rpc/util.go`.
            | (Code::ResourceExhausted | Code::Unknown, "etcdserver: too many requests")
            | (Code::Unknown, "raft proposal dropped") => Self::NotAccepted,
            (
                Code::InvalidArgument,
                "etcdserver: request is too large"
                | "etcdserver: too many operations in txn request"
                | "etcdserver: duplicate key given in txn request"
                | "etcdserver: key not found",
            )
            | (Code::NotFound, "etcdserver: requested lease not found")
            | (Code::PermissionDenied, "etcdserver: permission denied") => Self::Rejected,
            _ if is_connection_refused(status) => Self::NotSent,
            _ => Self::Unknown,
        }
    }
}

fn is_connection_refused(status: &Status) -> bool {
    let causes = std::iter::successors(std::error::Error::source(status), |it| it.source());
    causes
        .filter_map(|cause| cause.downcast_ref::<std::io::Error>())
        .any(|error| error.kind() == std::io::ErrorKind::ConnectionRefused)
}

#[cfg(test)]
mod tests {
    use super::ErrorOutcome::{NotAccepted, Rejected, Unknown};
    use super::*;

    #[test]
    fn only_a_listed_error_with_its_code_promises_that_a_write_has_no_effect() {
        for (code, message, outcome) in [
            (Code::Unavailable, "etcdserver: no leader", NotAccepted),
            (Code::Unknown, "etcdserver: too many requests", NotAccepted),
            (Code::NotFound, "etcdserver: requested lease not found", Rejected),
            (Code::Internal, "etcdserver: no leader", Unknown),
            (Code::Unavailable, "etcdserver: leader changed", Unknown),
            (Code::Unavailable, "etcdserver: request timed out", Unknown),
            (Code::ResourceExhausted, "etcdserver: mvcc: database space exceeded", Unknown),
            (Code::InvalidArgument, "a new message", Unknown),
        ] {
            assert_eq!(ErrorOutcome::of(&Status::new(code, message)), outcome, "{message}");
        }
    }
}
