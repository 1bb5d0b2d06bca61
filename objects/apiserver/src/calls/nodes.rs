//! Sends requests to kubelets, and to other ports of nodes and pods.
//!
//! Invariant: only a kubelet's port is shown the client certificate.

use std::sync::Arc;
use std::time::Duration;

use http::{Request, Response};
use hyper::body::Incoming;
use rustls::sign::CertifiedKey;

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
    kubelets: HttpsClient,
    unverified_kubelets: HttpsClient,
    workloads: HttpsClient,
}

impl NodeCaller {
    /// Without a `ca`, any certificate of a kubelet is accepted. *Errors*: the `ca` is invalid.
    pub(crate) fn new(
        ca: Option<&[u8]>,
        identity: Option<Arc<CertifiedKey>>,
        address_types: Vec<String>,
        timeout: Duration,
    ) -> Result<Self, CallError> {
        let lines = |tls, timeout| LineMaker { tls, server: None, timeout };
        Ok(Self {
            address_types,
            kubelets: pool(lines(trust::config(ca, identity.clone())?, timeout), IDLE_MAX),
            unverified_kubelets: pool(lines(trust::config(None, identity)?, timeout), 0),
            // None is kept: pods vanish without closing them, and others get their addresses.
            workloads: pool(lines(trust::config(None, None)?, CONNECT_TIMEOUT), 0),
        })
    }

    /// Sends a request to its URL, and returns the answer unread. *Errors*: no answer began.
    pub(crate) async fn send(
        &self,
        backend: Backend,
        request: Request<CallBody>,
    ) -> Result<Response<Incoming>, CallError> {
        let client = match backend {
            Backend::Kubelet => &self.kubelets,
            Backend::UnverifiedKubelet => &self.unverified_kubelets,
            Backend::Workload => &self.workloads,
        };
        let address = request.uri().authority().map(ToString::to_string).unwrap_or_default();
        client.request(request).await.map_err(|error| CallError::of_connection(&error, &address))
    }
}
