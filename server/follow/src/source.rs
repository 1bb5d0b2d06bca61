//! Chooses and probes the members of the source, and shares linearizable reads among the callers.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::join_all;
use proto::etcdserverpb::{MemberListResponse, ResponseHeader};
use tokio::sync::Mutex;
use tonic::Status;

use crate::error::{Result, reject};
use crate::link::StoreLink;
use crate::snapshot::SourceSnapshot;

/// The errors which show that nothing listens at an address, or that its machine is gone. A unix
/// socket that does not exist gives `NotFound`.
const DOWN_ERRORS: [ErrorKind; 5] = [
    ErrorKind::ConnectionRefused,
    ErrorKind::HostUnreachable,
    ErrorKind::NetworkUnreachable,
    ErrorKind::TimedOut,
    ErrorKind::NotFound,
];

/// The access to the source.
#[tonic::async_trait]
pub trait SourceDialer: Send + Sync {
    /// Returns the client URLs. There is at least one.
    fn endpoints(&self) -> &[String];
    /// Opens a connection to an endpoint and closes it, without TLS, a login or a call.
    async fn connect(&self, endpoint: &str) -> io::Result<()>;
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

/// A member of the source that has served a linearizable read.
pub(crate) struct SourceMember<'a> {
    pub(crate) endpoint: &'a str,
    pub(crate) link: StoreLink,
    /// The header of that read.
    pub(crate) header: ResponseHeader,
}

/// The result of probing one endpoint of the source.
pub(crate) enum EndpointState {
    /// The address accepts no connection.
    Down,
    /// A member has served a linearizable read.
    Serving,
    /// The read has failed for this reason, which does not show that the member is down.
    MayRun(String),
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

    async fn dial(&self, endpoint: &str) -> Result<(StoreLink, ResponseHeader)> {
        let link = tokio::time::timeout(self.timeout, self.dialer.dial(endpoint)).await;
        let link =
            link.map_err(|_| Status::unavailable(format!("{endpoint} does not respond")))??;
        let link = link.with_timeout(self.timeout);
        let header = link.header().await?;
        Ok((link, header))
    }

    /// Connects once to each member that responds at an endpoint.
    ///
    /// *Errors*: a voter of the source is not among these members.
    pub(crate) async fn dial_members(&self) -> Result<Vec<SourceMember<'_>>> {
        let list: MemberListResponse = self.link().await?.call("Cluster/MemberList", ()).await?;
        let (mut members, mut failures) = (BTreeMap::new(), String::new());
        for endpoint in self.dialer.endpoints() {
            match self.dial(endpoint).await {
                Ok((link, header)) => {
                    members.insert(header.member_id, SourceMember { endpoint, link, header });
                }
                Err(error) => failures += &format!("; {endpoint}: {error}"),
            }
        }
        match list.members.iter().find(|it| !it.is_learner && !members.contains_key(&it.id)) {
            Some(voter) => reject(format!(
                "the source's voter {:?} is down, or --follow lacks it{failures}",
                voter.name
            )),
            None => Ok(members.into_values().collect()),
        }
    }

    /// Returns the state of every endpoint.
    pub(crate) async fn probe_endpoints(&self) -> Vec<(&String, EndpointState)> {
        let endpoints = self.dialer.endpoints();
        let probes = Vec::from_iter(endpoints.iter().map(|endpoint| self.probe(endpoint)));
        endpoints.iter().zip(join_all(probes).await).collect()
    }

    /// Counts only a failure to connect as down. A member that is paused, has no quorum or rejects
    /// the login can accept a write a moment later.
    async fn probe(&self, endpoint: &str) -> EndpointState {
        let connected = tokio::time::timeout(self.timeout, self.dialer.connect(endpoint)).await;
        match connected.unwrap_or_else(|_| Err(ErrorKind::TimedOut.into())) {
            Err(error) if DOWN_ERRORS.contains(&error.kind()) => EndpointState::Down,
            Err(error) => EndpointState::MayRun(error.to_string()),
            Ok(()) => match self.dial(endpoint).await {
                Ok(_) => EndpointState::Serving,
                Err(error) => EndpointState::MayRun(error.to_string()),
            },
        }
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
