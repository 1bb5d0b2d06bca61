//! The state that the filters and handlers of one API server share.

use std::sync::Arc;

use api_base::access::authn::Authenticator;
use api_base::access::authz::Authorizers;
use api_base::calls::NodeCaller;
use registry::Registry;
use tokio_util::sync::CancellationToken;

use super::completion::RunningWrites;
use super::documents::Documents;
use super::health::Health;
use super::inflight::InflightLimits;
use super::metrics::ApiMetrics;
use super::runtime_config::RuntimeConfig;
use super::watch_turns::WatchTurns;
use crate::aggregation::Aggregator;
use crate::audit::AuditLog;

/// The components that handle the requests of one API server.
#[derive(Clone)]
pub(crate) struct ApiState {
    pub(crate) registry: Arc<Registry>,
    pub(crate) authenticator: Arc<Authenticator>,
    pub(crate) trust: Option<Arc<super::ClientTrust>>,
    pub(crate) authorizers: Arc<Authorizers>,
    pub(crate) aggregator: Arc<Aggregator>,
    pub(crate) nodes: Arc<NodeCaller>,
    /// The discovery and OpenAPI documents.
    pub(crate) documents: Arc<Documents>,
    pub(crate) large: Arc<super::LargeRequests>,
    pub(crate) health: Health,
    pub(crate) metrics: Arc<ApiMetrics>,
    pub(crate) usage: Arc<usage::UsageTracker>,
    pub(crate) certificates: Arc<super::CertificateExpiries>,
    pub(crate) audit: Option<Arc<AuditLog>>,
    pub(crate) seats: Arc<InflightLimits>,
    pub(crate) writes: Arc<RunningWrites>,
    pub(crate) apis: Arc<RuntimeConfig>,
    pub(crate) request_timeout: std::time::Duration,
    pub(crate) goaway_chance: f64,
    pub(crate) watch_turns: Arc<WatchTurns>,
    /// The server's `host:port`, as reported in discovery.
    pub(crate) address: String,
    /// The token that is cancelled when the server stops, which ends watches.
    pub(crate) shutdown: CancellationToken,
    pub(crate) past: Option<Arc<super::PastViews>>,
    pub(crate) draining: Arc<super::Draining>,
}

impl std::fmt::Debug for ApiState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ApiState").field("address", &self.address).finish_non_exhaustive()
    }
}
