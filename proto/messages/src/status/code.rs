//! gRPC's status codes, without a gRPC library.
//!
//! Invariant: the numbers are gRPC's, so a code converts to any library's by its number.
//!
//! Must not know: which error has which code.

/// A gRPC status code; `code as i32` is the number on the wire.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[repr(i32)]
pub enum Code {
    /// The call succeeded.
    Ok = 0,
    /// The caller canceled the call.
    Cancelled = 1,
    /// An error without a code.
    Unknown = 2,
    /// The request can never succeed.
    InvalidArgument = 3,
    /// The deadline expired before the call finished.
    DeadlineExceeded = 4,
    /// The requested entity does not exist.
    NotFound = 5,
    /// The entity to create already exists.
    AlreadyExists = 6,
    /// The caller is authenticated but lacks permission.
    PermissionDenied = 7,
    /// A limit or quota is used up.
    ResourceExhausted = 8,
    /// The system is not in a state that allows the operation.
    FailedPrecondition = 9,
    /// The call was aborted because it conflicted with another call.
    Aborted = 10,
    /// An argument is outside the valid range.
    OutOfRange = 11,
    /// The server does not implement the call.
    Unimplemented = 12,
    /// An invariant does not hold.
    Internal = 13,
    /// The service is temporarily unavailable; a retry may help.
    Unavailable = 14,
    /// Data is lost or damaged.
    DataLoss = 15,
    /// The caller is not authenticated.
    Unauthenticated = 16,
}
