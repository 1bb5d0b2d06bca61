//! Deletes PodCertificateRequests after a while, answered or not: a kubelet asks again if it must.

use jiff::SignedDuration;
use k8s_openapi::api::certificates::v1::PodCertificateRequest;
use kube::ResourceExt;

use crate::Context;
use crate::runtime::expiry::delete_expired;

/// *Source*: kube-controller-manager 1.37.
const LIFETIME: SignedDuration = SignedDuration::from_mins(15);

/// Runs until shutdown.
pub async fn run(context: Context) {
    let expiry = |it: &PodCertificateRequest| it.creation_timestamp()?.0.checked_add(LIFETIME).ok();
    delete_expired(context, "podcertificaterequest-cleaner", expiry).await;
}
