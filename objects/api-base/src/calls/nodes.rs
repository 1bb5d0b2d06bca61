//! Sends requests to kubelets, and to other ports of nodes and pods.
//!
//! Invariant: the client certificate is presented only to a kubelet's port.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use credentials::reload::{FileError, PairFiles, Reloading};
use http::{Request, Response};
use hyper::body::Incoming;

use super::caller::{CONNECT_TIMEOUT, HttpsClient, IDLE_MAX, pool};
use super::connector::CallConnector;
use super::{CallBody, CallError, EgressNetwork, trust};

/// The kind of server that listens at an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Backend {
    /// A kubelet.
    Kubelet,
    /// A kubelet for which the user has disabled certificate verification.
    UnverifiedKubelet,
    /// Any program other than a kubelet. Compat: its certificate is not verified.
    Workload,
}

/// The client for requests to nodes and pods.
#[derive(Debug)]
pub struct NodeCaller {
    /// The node address types, in order of preference.
    pub address_types: Vec<String>,
    /// The connection pools. They are replaced when the certificate files change, because a busy
    /// connection would otherwise outlive its certificate.
    pub pools: Arc<Reloading<NodePools>>,
}

/// One connection pool for each [`Backend`].
#[derive(Debug)]
pub struct NodePools {
    kubelets: HttpsClient,
    unverified_kubelets: HttpsClient,
    workloads: HttpsClient,
}

impl NodeCaller {
    /// Creates the client. Without a `ca`, any kubelet certificate is accepted. *Errors*: a
    /// certificate or key file is invalid.
    pub fn new(
        ca: Option<PathBuf>,
        client: Option<PairFiles>,
        address_types: Vec<String>,
        timeout: Duration,
    ) -> Result<Self, FileError> {
        let pools = Reloading::new(move |reader| {
            let cas = ca.is_some().then(|| reader.read_cas(ca.as_slice())).transpose()?;
            let identity =
                client.as_ref().map(|it| reader.read_pair(it)).transpose()?.map(Arc::new);
            let network = EgressNetwork::Cluster;
            let connector = |tls, timeout| CallConnector { tls, server: None, network, timeout };
            Ok::<_, FileError>(NodePools {
                kubelets: pool(connector(trust::config(cas, identity.clone()), timeout), IDLE_MAX),
                unverified_kubelets: pool(connector(trust::config(None, identity), timeout), 0),
                // Keep no idle connections, because pods disappear without closing them and other
                // pods reuse their addresses.
                workloads: pool(connector(trust::config(None, None), CONNECT_TIMEOUT), 0),
            })
        })?;
        Ok(Self { address_types, pools })
    }

    /// Sends a request to its URL and returns the response with the body unread. *Errors*: no
    /// response headers were received.
    pub async fn send(
        &self,
        backend: Backend,
        request: Request<CallBody>,
    ) -> Result<Response<Incoming>, CallError> {
        let pools = self.pools.current();
        let client = match backend {
            Backend::Kubelet => &pools.kubelets,
            Backend::UnverifiedKubelet => &pools.unverified_kubelets,
            Backend::Workload => &pools.workloads,
        };
        let address = request.uri().authority().map(ToString::to_string).unwrap_or_default();
        client
            .request(request)
            .await
            .map_err(|error| CallError::from_connection_error(&error, &address))
    }
}
