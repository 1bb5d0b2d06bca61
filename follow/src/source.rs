//! Chooses a member of the source, and shares linearizable reads among the callers.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use futures::stream::BoxStream;
use proto::etcdserverpb::ResponseHeader;
use proto::log::{MirroredUsers, SourceRow};
use tokio::sync::Mutex;
use tonic::Status;

use crate::error::Result;
use crate::link::StoreLink;

/// The access to the source.
#[tonic::async_trait]
pub trait SourceDialer: Send + Sync {
    /// Returns the client URLs. There is at least one.
    fn endpoints(&self) -> &[String];
    /// Connects to an endpoint, and logs in.
    async fn dial(&self, endpoint: &str) -> Result<StoreLink>;
    /// Downloads a snapshot.
    async fn snapshot(&self, link: &StoreLink) -> Result<SourceSnapshot>;
    /// Returns the sums of metrics at an endpoint. Each is given by its name and by a label, and is
    /// grouped by the values of that label.
    async fn metrics(
        &self,
        endpoint: &str,
        wanted: [(&str, &str); 3],
    ) -> Result<[BTreeMap<String, f64>; 3]>;
}

/// The state of the source at one revision, without its leases.
pub struct SourceSnapshot {
    /// The compacted revision, or -1.
    pub compacted: i64,
    /// The revision to which a restore has last raised the source, or 0.
    pub restored_at: i64,
    /// The users, with the hashes of their passwords.
    pub users: MirroredUsers,
    /// The history in order.
    pub rows: BoxStream<'static, Result<SourceRow>>,
}

pub(crate) struct SourceCluster {
    pub(crate) dialer: Box<dyn SourceDialer>,
    timeout: Duration,
    link: Mutex<Option<StoreLink>>,
    next_endpoint: AtomicUsize,
    reads_started: AtomicU64,
    /// The number and the result of the last linearizable read.
    last_read: Mutex<(u64, ResponseHeader)>,
}

impl SourceCluster {
    pub(crate) fn new(dialer: Box<dyn SourceDialer>, timeout: Duration) -> Self {
        Self {
            dialer,
            timeout,
            link: Mutex::default(),
            next_endpoint: 0.into(),
            reads_started: 0.into(),
            last_read: Mutex::default(),
        }
    }

    /// Returns the current link, or a new one to the next member that has a quorum.
    pub(crate) async fn link(&self) -> Result<StoreLink> {
        let mut current = self.link.lock().await;
        if let Some(link) = current.as_ref().filter(|link| !link.is_broken()) {
            return Ok(link.clone());
        }
        *current = None;
        let endpoints = self.dialer.endpoints();
        let mut untried = endpoints.len();
        loop {
            let next = self.next_endpoint.fetch_add(1, Ordering::Relaxed);
            match self.dial(&endpoints[next % endpoints.len()]).await {
                Ok((link, _)) => return Ok(current.insert(link).clone()),
                Err(error) if untried == 1 => return Err(error),
                Err(_) => untried -= 1,
            }
        }
    }

    pub(crate) async fn dial(&self, endpoint: &str) -> Result<(StoreLink, ResponseHeader)> {
        let link = tokio::time::timeout(self.timeout, self.dialer.dial(endpoint)).await;
        let link =
            link.map_err(|_| Status::unavailable(format!("{endpoint} does not respond")))??;
        let link = link.with_timeout(self.timeout);
        let header = link.header().await?;
        Ok((link, header))
    }

    /// Returns the header of a linearizable read that began after this call.
    pub(crate) async fn header(&self) -> Result<ResponseHeader> {
        let earlier = self.reads_started.load(Ordering::SeqCst);
        let mut last = self.last_read.lock().await;
        if last.0 <= earlier {
            let number = self.reads_started.fetch_add(1, Ordering::SeqCst) + 1;
            *last = (number, self.link().await?.header().await?);
        }
        Ok(last.1)
    }
}
