//! Converts peer errors to gRPC status codes and back.
//!
//! Invariant: a call is reported as not handled only if that is certain. Must not know: which call
//! failed.

use std::error::Error;

use raft::PeerError;
use tonic::{Code, Status};

use crate::connect::ConnectError;

/// Converts a handler's error to the gRPC status that is sent to the caller.
pub(crate) fn to_status(error: PeerError) -> Status {
    let text = error.to_string();
    match error {
        PeerError::Identity(_) => Status::failed_precondition(text),
        PeerError::Rejected(_) => Status::aborted(text),
        // Release 0.3.0 takes this code for a lost response, and tries again.
        PeerError::Damaged(_) => Status::data_loss(text),
        PeerError::Unreachable(_) | PeerError::NoResponse(_) => Status::unknown(text),
    }
}

/// Converts the gRPC status of a failed call to a peer error.
pub(crate) fn from_status(status: &Status) -> PeerError {
    if is_connect_error(status) {
        return PeerError::Unreachable(status.message().to_owned());
    }
    match status.code() {
        Code::FailedPrecondition => PeerError::Identity(status.message().to_owned()),
        Code::Aborted | Code::Unimplemented => PeerError::Rejected(status.message().to_owned()),
        Code::DataLoss => PeerError::Damaged(status.message().to_owned()),
        _ => PeerError::NoResponse(status.message().to_owned()),
    }
}

fn is_connect_error(status: &Status) -> bool {
    let mut cause: Option<&(dyn Error + 'static)> = status.source();
    while let Some(error) = cause {
        if error.is::<ConnectError>() {
            return true;
        }
        cause = error.source();
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejection_of_a_damaged_snapshot_keeps_its_type_on_the_wire() {
        let status = to_status(PeerError::Damaged("a bad block".to_owned()));
        assert!(matches!(from_status(&status), PeerError::Damaged(_)));
    }
}
