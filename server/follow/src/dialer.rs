//! The seam through which a member reaches other clusters.

use std::collections::BTreeMap;
use std::io;

use proto::admin::FollowSource;

use crate::error::Result;
use crate::link::StoreLink;
use crate::snapshot::SourceSnapshot;

/// The access to other clusters.
#[tonic::async_trait]
pub trait SourceDialer: Send + Sync {
    /// Opens a connection to an endpoint and closes it, without TLS, a login or a call.
    async fn connect(&self, endpoint: &str) -> io::Result<()>;
    /// Connects to an endpoint, and logs in. The link must never connect again.
    async fn dial(&self, source: &FollowSource, endpoint: &str) -> Result<StoreLink>;
    /// Downloads a snapshot.
    async fn snapshot(&self, link: &StoreLink) -> Result<SourceSnapshot>;
    /// Returns the sums of metrics at an endpoint. Each is given by its name and by a label, and is
    /// grouped by the values of that label.
    async fn metrics(
        &self,
        source: &FollowSource,
        endpoint: &str,
        wanted: [(&str, &str); 3],
    ) -> Result<[BTreeMap<String, f64>; 3]>;
    /// Returns whether an endpoint serves keys through etcd's v2 API.
    async fn has_v2_keys(&self, source: &FollowSource, endpoint: &str) -> Result<bool>;
}
