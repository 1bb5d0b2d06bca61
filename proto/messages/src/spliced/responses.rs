//! The responses of the KV service, with already encoded key-values.
//!
//! Invariant: fields, numbers and presence equal those of the plain types in
//! [`crate::etcdserverpb`]; only `KeyValue` is replaced by [`EncodedKeyValue`].
//!
//! Must not know: how a response is computed.

use super::EncodedKeyValue;
use crate::etcdserverpb::ResponseHeader;

/// The form of [`crate::etcdserverpb::RangeResponse`] with already encoded key-values.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct RangeResponse {
    /// The response header, with the responding member and its revision.
    #[prost(message, optional, tag = "1")]
    pub header: Option<ResponseHeader>,
    /// The key-values in the requested order; empty if only the count was requested.
    #[prost(message, repeated, tag = "2")]
    pub kvs: Vec<EncodedKeyValue>,
    /// Whether the range has more keys than the request's limit.
    #[prost(bool, tag = "3")]
    pub more: bool,
    /// The total number of keys in the range, regardless of the limit.
    #[prost(int64, tag = "4")]
    pub count: i64,
}

/// The form of [`crate::etcdserverpb::RangeStreamResponse`] with already encoded key-values.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct RangeStreamResponse {
    /// One chunk of the result. All chunks merged equal the response of a plain Range.
    #[prost(message, optional, tag = "1")]
    pub range_response: Option<RangeResponse>,
}

/// The form of [`crate::etcdserverpb::PutResponse`] with an already encoded key-value.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct PutResponse {
    /// The response header, with the responding member and its revision.
    #[prost(message, optional, tag = "1")]
    pub header: Option<ResponseHeader>,
    /// The key-value before the put, if it was requested and existed.
    #[prost(message, optional, tag = "2")]
    pub prev_kv: Option<EncodedKeyValue>,
}

/// The form of [`crate::etcdserverpb::DeleteRangeResponse`] with already encoded key-values.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct DeleteRangeResponse {
    /// The response header, with the responding member and its revision.
    #[prost(message, optional, tag = "1")]
    pub header: Option<ResponseHeader>,
    /// How many keys were deleted.
    #[prost(int64, tag = "2")]
    pub deleted: i64,
    /// The deleted key-values in key order, if they were requested.
    #[prost(message, repeated, tag = "3")]
    pub prev_kvs: Vec<EncodedKeyValue>,
}

/// The form of [`crate::etcdserverpb::TxnResponse`] with already encoded key-values.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct TxnResponse {
    /// The response header, with the responding member and its revision.
    #[prost(message, optional, tag = "1")]
    pub header: Option<ResponseHeader>,
    /// Whether all comparisons were true, so that the success branch ran.
    #[prost(bool, tag = "2")]
    pub succeeded: bool,
    /// One response per operation of the branch that ran.
    #[prost(message, repeated, tag = "3")]
    pub responses: Vec<ResponseOp>,
}

/// The form of [`crate::etcdserverpb::ResponseOp`] with already encoded key-values.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct ResponseOp {
    /// The response to the operation.
    #[prost(oneof = "response_op::Response", tags = "1, 2, 3, 4")]
    pub response: Option<response_op::Response>,
}

/// The oneof of [`ResponseOp`].
pub mod response_op {
    /// The form of [`crate::etcdserverpb::response_op::Response`] with already encoded key-values.
    #[derive(Clone, PartialEq, Eq, Hash, prost::Oneof)]
    pub enum Response {
        /// The response to a range operation.
        #[prost(message, tag = "1")]
        ResponseRange(super::RangeResponse),
        /// The response to a put operation.
        #[prost(message, tag = "2")]
        ResponsePut(super::PutResponse),
        /// The response to a delete operation.
        #[prost(message, tag = "3")]
        ResponseDeleteRange(super::DeleteRangeResponse),
        /// The response to a nested transaction.
        #[prost(message, tag = "4")]
        ResponseTxn(super::TxnResponse),
    }
}

impl From<response_op::Response> for ResponseOp {
    fn from(response: response_op::Response) -> Self {
        Self { response: Some(response) }
    }
}

impl From<RangeResponse> for RangeStreamResponse {
    fn from(range_response: RangeResponse) -> Self {
        Self { range_response: Some(range_response) }
    }
}
