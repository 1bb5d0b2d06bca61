//! Approves CertificateSigningRequests for kubelet client certificates, if the requester is
//! authorized.
//!
//! Invariant: a SubjectAccessReview decides. If it denies, the request is left for manual approval.

use std::sync::Arc;

use controller_runtime::api::Api;
use controller_runtime::context::Context;
use controller_runtime::controller::reconcile_keys;
use controller_runtime::error::{Error, ReconcileResult};
use credentials::CertificateRequest;
use k8s_openapi::api::authorization::v1::{
    ResourceAttributes, SubjectAccessReview, SubjectAccessReviewSpec,
};
use k8s_openapi::api::certificates::v1::CertificateSigningRequest;
use kube::api::PostParams;
use kube::{Client, ResourceExt};
use serde_json::json;

use super::{KUBELET_CLIENT, conditions, has_condition, is_issued, kubelet, queue_requests};

/// Runs the approving controller until shutdown.
pub async fn run(context: Context) {
    let Some((requests, queue)) = queue_requests(&context, is_undecided).await else { return };
    let it = Arc::new((context.client.clone(), requests));
    reconcile_keys(
        &context,
        "csrapproving",
        context.workers,
        &queue,
        &it,
        |(client, requests), key| {
            Box::pin(async move {
                match requests.get(key) {
                    Some(request) if is_undecided(&request) => decide(client, &request).await,
                    _ => Ok(None),
                }
            })
        },
    )
    .await;
}

fn is_undecided(request: &CertificateSigningRequest) -> bool {
    request.spec.signer_name == KUBELET_CLIENT
        && !is_issued(request)
        && !has_condition(request, "Approved")
        && !has_condition(request, "Denied")
}

async fn decide(client: &Client, request: &CertificateSigningRequest) -> ReconcileResult {
    let usages = request.spec.usages.as_deref().unwrap_or_default();
    let parsed = CertificateRequest::from_pem(&request.spec.request.0).ok();
    let parsed = parsed.filter(|parsed| kubelet::check_client(parsed, usages).is_ok());
    let Some(parsed) = parsed else { return Ok(None) };
    let is_own = request.spec.username.as_deref() == Some(parsed.common_name.as_str());
    let own = "Auto approving self kubelet client certificate after SubjectAccessReview.";
    let any = "Auto approving kubelet client certificate after SubjectAccessReview.";
    if is_own && is_authorized(client, request, "selfnodeclient").await? {
        return approve(client, request, own).await;
    }
    if is_authorized(client, request, "nodeclient").await? {
        return approve(client, request, any).await;
    }
    Ok(None)
}

/// Returns whether the requester is authorized to have such a certificate approved automatically.
async fn is_authorized(
    client: &Client,
    request: &CertificateSigningRequest,
    subresource: &str,
) -> Result<bool, Error> {
    let spec = &request.spec;
    let text = |text: &str| Some(text.to_owned());
    let review = SubjectAccessReview {
        spec: SubjectAccessReviewSpec {
            user: spec.username.clone(),
            uid: spec.uid.clone(),
            groups: spec.groups.clone(),
            extra: spec.extra.clone(),
            resource_attributes: Some(ResourceAttributes {
                group: text("certificates.k8s.io"),
                resource: text("certificatesigningrequests"),
                subresource: text(subresource),
                verb: text("create"),
                version: text("*"),
                ..ResourceAttributes::default()
            }),
            ..SubjectAccessReviewSpec::default()
        },
        ..SubjectAccessReview::default()
    };
    let api = Api::<SubjectAccessReview>::all(client.clone());
    let review = api.create(&PostParams::default(), &review).await?;
    Ok(review.status.is_some_and(|status| status.allowed))
}

pub(crate) async fn approve(
    client: &Client,
    request: &CertificateSigningRequest,
    message: &str,
) -> ReconcileResult {
    let mut all = json!(conditions(request));
    let approved = json!({
        "type": "Approved", "status": "True", "reason": "AutoApproved", "message": message,
    });
    all.as_array_mut().into_iter().for_each(|all| all.push(approved.clone()));
    let fields = json!({
        "metadata": {"uid": request.uid(), "resourceVersion": request.resource_version()},
        "status": {"conditions": all},
    });
    let api = Api::<CertificateSigningRequest>::all(client.clone());

    let updated = api.update_fields(&request.name_any(), Some("approval"), &fields).await;
    api.ignore_if_gone(&request.metadata, updated).await?;
    Ok(None)
}
