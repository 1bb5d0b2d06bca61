//! Controllers that approve, sign and clean up the certificate requests of clients and nodes.
//!
//! *Source*: the controllers of kube-controller-manager 1.37.

pub mod approving;
pub mod cleaner;
pub(crate) mod kubelet;
pub mod pod_requests;
pub mod signing;
pub mod trust_bundle;

use std::collections::BTreeMap;
use std::sync::Arc;

use controller_runtime::context::Context;
use controller_runtime::controller::{all_synced, queue_changes};
use controller_runtime::informer::Informer;
use controller_runtime::key::ObjectKey;
use controller_runtime::queue::Queue;
use credentials::Authority;
use credentials::reload::Reloading;
use k8s_openapi::api::certificates::v1::{
    CertificateSigningRequest, CertificateSigningRequestCondition,
};

/// The signer name for certificates with which clients authenticate to the API server.
pub const CLIENT: &str = "kubernetes.io/kube-apiserver-client";
/// The signer name for kubelet client certificates.
pub const KUBELET_CLIENT: &str = "kubernetes.io/kube-apiserver-client-kubelet";
/// The signer name for kubelet serving certificates.
pub const KUBELET_SERVING: &str = "kubernetes.io/kubelet-serving";

/// The certificate authority for each signer name, and the maximum lifetime of issued certificates.
#[derive(Debug, Clone)]
pub struct Signers {
    /// The certificate authorities, keyed by signer name.
    pub authorities: BTreeMap<&'static str, Arc<Reloading<Authority>>>,
    /// The maximum lifetime of a certificate, in seconds.
    pub seconds_max: i64,
}

impl Default for Signers {
    /// Returns a configuration without any signer.
    fn default() -> Self {
        Signers { authorities: BTreeMap::new(), seconds_max: 365 * 24 * 3600 }
    }
}

impl Signers {
    /// Uses one certificate authority for all signer names.
    #[must_use]
    pub fn from_authority(authority: &Arc<Reloading<Authority>>) -> Self {
        let all = [CLIENT, KUBELET_CLIENT, KUBELET_SERVING];
        let authorities = all.into_iter().map(|name| (name, authority.clone())).collect();
        Signers { authorities, ..Signers::default() }
    }
}

/// Returns the informer of certificate requests, and a queue that receives the names of the
/// requests that match `is_wanted`.
///
/// *Shape*: `None` if the controllers shut down before the informer has synced.
async fn queue_requests(
    context: &Context,
    is_wanted: fn(&CertificateSigningRequest) -> bool,
) -> Option<(Informer<CertificateSigningRequest>, Queue<ObjectKey>)> {
    let requests = context.informer::<CertificateSigningRequest>();
    if !all_synced!(context, requests) {
        return None;
    }
    let queue = Queue::new();
    queue_changes(&requests, &queue, move |change| is_wanted(change.object()));
    Some((requests, queue))
}

pub(crate) fn conditions(
    request: &CertificateSigningRequest,
) -> &[CertificateSigningRequestCondition] {
    let status = request.status.as_ref();
    status.and_then(|status| status.conditions.as_deref()).unwrap_or_default()
}

fn has_condition(request: &CertificateSigningRequest, condition: &str) -> bool {
    conditions(request).iter().any(|one| one.type_ == condition)
}

pub(crate) fn is_issued(request: &CertificateSigningRequest) -> bool {
    let certificate = request.status.as_ref().and_then(|status| status.certificate.as_ref());
    certificate.is_some_and(|certificate| !certificate.0.is_empty())
}
