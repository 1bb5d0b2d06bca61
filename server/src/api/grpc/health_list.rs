//! Implements `grpc.health.v1.Health/List`, which reports the status of the whole server. The gRPC
//! health crate does not have this RPC yet.
//!
//! Must not know: the member's state. Over gRPC, etcd also reports healthy whenever it responds.

use bytes::Bytes;
use http::{HeaderMap, Response};
use tonic::body::Body;

use super::unary;

/// A frame with the message `{statuses: {"": {status: SERVING}}}`.
const SERVING: &[u8] = &[0, 0, 0, 0, 8, 0x0a, 6, 0x0a, 0, 0x12, 2, 0x08, 1];
/// A frame with the message `{statuses: {"": {status: NOT_SERVING}}}`.
const NOT_SERVING: &[u8] = &[0, 0, 0, 0, 8, 0x0a, 6, 0x0a, 0, 0x12, 2, 0x08, 2];

/// Returns the response to a `Health/List` call.
pub(super) fn list(serves: bool) -> Response<Body> {
    let message = if serves { SERVING } else { NOT_SERVING };
    unary::build_response(HeaderMap::new(), Bytes::from_static(message))
}
