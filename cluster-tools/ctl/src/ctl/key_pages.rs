//! Reads a range of keys page by page. Must not know: how the keys are used.

use proto::etcdserverpb::{RangeRequest, RangeResponse};
use services::etcdserverpb::kv_client::KvClient;
use tonic::Status;

use crate::wire::Wire;

/// The pages of a range, in the order of their keys. Even an empty range has one page.
pub(super) struct KeyPages {
    client: KvClient<Wire>,
    /// The first key of the next page, or `None` after the last page.
    pub(super) cursor: Option<Vec<u8>>,
    end: Vec<u8>,
    limit: i64,
}

impl KeyPages {
    pub(super) fn new(client: KvClient<Wire>, first: Vec<u8>, end: Vec<u8>, limit: i64) -> Self {
        Self { client, cursor: Some(first), end, limit }
    }

    /// Reads the next page at a revision. Revision 0 means the latest.
    pub(super) async fn next(&mut self, revision: i64) -> Result<Option<RangeResponse>, Status> {
        let Some(key) = self.cursor.clone() else { return Ok(None) };
        let request = RangeRequest {
            key: key.into(),
            range_end: self.end.clone().into(),
            limit: self.limit,
            revision,
            ..RangeRequest::default()
        };
        let page = self.client.range(request).await?.into_inner();
        self.cursor = page.kvs.last().filter(|_| page.more).map(|kv| [&kv.key[..], &[0]].concat());
        Ok(Some(page))
    }
}
