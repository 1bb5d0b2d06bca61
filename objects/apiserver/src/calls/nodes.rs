//! Sends requests to kubelets, and to other ports of nodes and pods.
//!
//! Invariant: only a kubelet's port is shown the client certificate.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use credentials::reload::{FileError, PairFiles, Reloading};
use http::{Request, Response};
use hyper::body::Incoming;

use super::caller::{CONNECT_TIMEOUT, HttpsClient, IDLE_MAX, pool};
use super::line::LineMaker;
use super::{CallBody, CallError, trust};

/// What listens at an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Backend {
    Kubelet,
    /// A kubelet whose certificate the user does not want checked.
    UnverifiedKubelet,
    /// Any other program. Compat: its certificate is not checked.
    Workload,
}

/// The connections to nodes and pods.
#[derive(Debug)]
pub(crate) struct NodeCaller {
    /// The types of a node's addresses, the preferred one first.
    pub(crate) address_types: Vec<String>,
    /// New files give new pools, because a busy connection would outlive its certificate.
    pub(crate) pools: Arc<Reloading<NodePools>>,
}

/// The connections for each [`Backend`].
#[derive(Debug)]
pub(crate) struct NodePools {
    kubelets: HttpsClient,
    unverified_kubelets: HttpsClient,
    workloads: HttpsClient,
}

impl NodeCaller {
    /// Without a `ca`, any certificate of a kubelet is accepted. *Errors*: a file is invalid.
    pub(crate) fn new(
        ca: Option<PathBuf>,
        client: Option<PairFiles>,
        address_types: Vec<String>,
        timeout: Duration,
    ) -> Result<Self, FileError> {
        let pools = Reloading::new(move |reader| {
            let cas = ca.is_some().then(|| reader.read_cas(ca.as_slice())).transpose()?;
            let identity =
                client.as_ref().map(|it| reader.read_pair(it)).transpose()?.map(Arc::new);
            let lines = |tls, timeout| LineMaker { tls, server: None, timeout };
            Ok::<_, FileError>(NodePools {
                kubelets: pool(lines(trust::config(cas, identity.clone()), timeout), IDLE_MAX),
                unverified_kubelets: pool(lines(trust::config(None, identity), timeout), 0),
                // None is kept: pods vanish without closing them, and others get their addresses.
                workloads: pool(lines(trust::config(None, None), CONNECT_TIMEOUT), 0),
            })
        })?;
        Ok(Self { address_types, pools })
    }

    /// Sends a request to its URL, and returns the answer unread. *Errors*: no answer began.
    pub(crate) async fn send(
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
        client.request(request).await.map_err(|error| CallError::of_connection(&error, &address))
    }
}
