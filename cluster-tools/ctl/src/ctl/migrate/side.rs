//! A client for the source or the target cluster, with the requests that a migration sends to
//! either.

use follow::StoreLink;
use proto::etcdserverpb as pb;
use proto::key_range::prefix_end;
use services::etcdserverpb::kv_client::KvClient;
use services::etcdserverpb::maintenance_client::MaintenanceClient;
use tonic::Status;

use crate::ToolError;
use crate::wire::Wire;

/// A connection to the source or the target cluster, through one of its members.
#[derive(Clone)]
pub(crate) struct MigrationSide {
    channel: Wire,
}

/// The range of keys to copy: all keys with a given prefix.
#[derive(Debug, Clone)]
pub(super) struct Prefix {
    from: Vec<u8>,
    /// The exclusive end of the range. A single zero byte means that the range has no end.
    to: Vec<u8>,
}

impl Prefix {
    pub(super) fn new(prefix: &str) -> Self {
        if prefix.is_empty() {
            return Self { from: vec![0], to: vec![0] };
        }
        Self { from: prefix.into(), to: prefix_end(prefix.as_bytes()) }
    }

    pub(super) fn is_everything(&self) -> bool {
        self.from == [0]
    }

    pub(super) fn first(&self) -> Vec<u8> {
        self.from.clone()
    }

    pub(super) fn end(&self) -> Vec<u8> {
        self.to.clone()
    }
}

impl MigrationSide {
    pub(crate) fn new(channel: Wire) -> Self {
        Self { channel }
    }

    pub(super) fn channel(&self) -> Wire {
        self.channel.clone()
    }

    pub(super) fn kv(&self) -> KvClient<Wire> {
        KvClient::new(self.channel()).max_decoding_message_size(usize::MAX)
    }

    pub(super) fn link(&self) -> StoreLink {
        StoreLink::new(self.channel())
    }

    /// Returns the header of a linearizable read, which has the cluster's ID and current revision.
    pub(super) async fn header(&self) -> Result<pb::ResponseHeader, ToolError> {
        let request =
            pb::RangeRequest { key: vec![0].into(), keys_only: true, ..Default::default() };
        Ok(self.kv().range(request).await?.into_inner().header.unwrap_or_default())
    }

    pub(super) async fn count(&self, prefix: &Prefix) -> Result<u64, ToolError> {
        let request = pb::RangeRequest {
            key: prefix.first().into(),
            range_end: prefix.end().into(),
            count_only: true,
            ..Default::default()
        };
        let count = self.kv().range(request).await?.into_inner().count;
        Ok(u64::try_from(count).unwrap_or(0))
    }

    pub(super) async fn hash_kv(&self, revision: i64) -> Result<pb::HashKvResponse, Status> {
        let mut client = MaintenanceClient::new(self.channel());
        Ok(client.hash_kv(pb::HashKvRequest { revision }).await?.into_inner())
    }

    /// Compacts the history and waits until the compacted revisions are physically removed.
    pub(super) async fn compact(&self, revision: i64) -> Result<(), ToolError> {
        let request = pb::CompactionRequest { revision, physical: true };
        Ok(self.kv().compact(request).await.map(drop)?)
    }

    pub(super) async fn write(&self, ops: Vec<pb::RequestOp>) -> Result<i64, ToolError> {
        let request = pb::TxnRequest { success: ops, ..Default::default() };
        let response = self.kv().txn(request).await?.into_inner();
        Ok(response.header.unwrap_or_default().revision)
    }
}

#[cfg(test)]
mod tests {
    use super::Prefix;

    #[test]
    fn prefix_range_ends_at_the_first_key_after_the_prefix() {
        assert_eq!(Prefix::new("a/").end(), b"a0");
        assert_eq!(Prefix::new("").end(), [0]);
        assert!(Prefix::new("").is_everything() && !Prefix::new("a").is_everything());
    }
}
