//! Converts the errors of a member to gRPC statuses.

use proto::status::EtcdError;
use tonic::{Code, Status};

use crate::member::error::ServeError;

/// Converts an error from etcd's error table to a gRPC status.
pub(crate) fn status(error: EtcdError) -> Status {
    Status::new(Code::from_i32(error.code() as i32), error.message())
}

impl From<ServeError> for Status {
    fn from(error: ServeError) -> Self {
        match error {
            ServeError::Etcd(error) => status(error),
            ServeError::Unknown(text) => Status::unknown(text),
            ServeError::Unimplemented(text) => Status::unimplemented(text),
            ServeError::Precondition(text) => Status::failed_precondition(text),
            ServeError::Source(text) => Status::unavailable(text),
            ServeError::Storage(text) => Status::internal(text),
        }
    }
}

#[cfg(test)]
mod tests {
    use raft::ProposeError;

    use super::*;

    #[test]
    fn every_etcd_error_keeps_its_grpc_code_and_message() {
        for error in EtcdError::ALL {
            let actual = Status::from(ServeError::from(*error));
            assert_eq!(actual.code() as i32, error.code() as i32, "{error}");
            assert_eq!(actual.message(), error.message());
        }
    }

    #[test]
    fn failed_proposals_return_the_same_errors_as_etcd() {
        let rows = [
            (ProposeError::NoLeader, Code::Unavailable, "etcdserver: no leader"),
            (
                ProposeError::TooManyRequests,
                Code::ResourceExhausted,
                "etcdserver: too many requests",
            ),
            (ProposeError::TooLarge, Code::InvalidArgument, "etcdserver: request is too large"),
            (ProposeError::TimedOut, Code::Unavailable, "etcdserver: request timed out"),
            (ProposeError::Stopped, Code::Unavailable, "etcdserver: server stopped"),
        ];
        for (error, code, text) in rows {
            let actual = Status::from(ServeError::from(error));
            assert_eq!((actual.code(), actual.message()), (code, text));
        }
    }
}
