//! Wire-identical forms of etcd's hot-path responses, whose key-values are already encoded.
//!
//! A stored value is one encoded `mvccpb.KeyValue`. These types carry those bytes to the socket:
//! encoding a response copies them without decoding them.
//!
//! Invariants: every type encodes to the same bytes as its plain counterpart in
//! [`crate::etcdserverpb`] with the same content (property-tested), and decodes the counterpart's
//! encoding. Code that supplies bytes must guarantee that they are one canonically encoded message:
//! ascending field numbers, defaults omitted.
//!
//! Must not know: where the bytes come from.

mod key_value;
mod range_pieces;
mod responses;
mod watch_response;

pub use key_value::{EncodedKeyValue, KeyValueView};
pub use range_pieces::RangePieces;
pub use responses::{
    DeleteRangeResponse, PutResponse, RangeResponse, RangeStreamResponse, ResponseOp, TxnResponse,
    response_op,
};
pub use watch_response::{EncodedEvents, EncodedEventsBuilder, WatchResponse};
