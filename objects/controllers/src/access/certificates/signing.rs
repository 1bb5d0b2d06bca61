//! Signs approved CertificateSigningRequests.
//!
//! Invariants: a request without approval is never signed; a request that its signer rejects is
//! marked as failed, once.

use std::sync::Arc;

use controller_runtime::api::Api;
use controller_runtime::context::Context;
use controller_runtime::controller::{queue_all, reconcile_keys};
use controller_runtime::error::{Error, ReconcileResult};
use credentials::{CertificateRequest, Terms};
use futures::future::{join, join_all};
use jiff::Timestamp;
use k8s_openapi::ByteString;
use k8s_openapi::api::certificates::v1::CertificateSigningRequest;
use kube::ResourceExt;
use serde_json::{Value, json};

use super::{
    CLIENT, KUBELET_CLIENT, KUBELET_SERVING, Signers, conditions, has_condition, is_issued,
    kubelet, queue_requests,
};
use crate::access::reloading::on_reload;

/// The minimum lifetime of a certificate, in seconds.
const SECONDS_MIN: i64 = 600;

/// Runs the signing controller until shutdown. Does nothing without a signer.
pub async fn run(context: Context, signers: Signers) {
    if signers.authorities.is_empty() {
        return;
    }
    let Some((requests, queue)) = queue_requests(&context, is_waiting).await else { return };
    let api = Api::<CertificateSigningRequest>::all(context.client.clone());
    let it = Arc::new((api, requests.clone(), signers.clone(), context.clock));
    // A request that an expired CA could not sign must not wait for its backoff.
    let retry = || queue_all(&queue, requests.list());
    let reloads = join_all(signers.authorities.values().map(|ca| on_reload(&context, ca, retry)));
    let workers = reconcile_keys(
        &context,
        "csrsigning",
        context.workers,
        &queue,
        &it,
        |(api, requests, signers, clock), key| {
            Box::pin(async move {
                let Some(request) = requests.get(key).filter(|request| is_waiting(request)) else {
                    return Ok(None);
                };
                let Some(status) = status(&request, signers, clock.now())? else { return Ok(None) };
                write(api, &request, status).await
            })
        },
    );
    join(workers, reloads).await;
}

fn is_waiting(request: &CertificateSigningRequest) -> bool {
    has_condition(request, "Approved")
        && !has_condition(request, "Denied")
        && !has_condition(request, "Failed")
        && !is_issued(request)
}

/// Returns the new status of an approved request: a certificate, or the reason for the rejection.
/// Returns `None` if the request names a signer that this controller does not have.
fn status(
    request: &CertificateSigningRequest,
    signers: &Signers,
    now: Timestamp,
) -> Result<Option<Value>, Error> {
    let spec = &request.spec;
    let Some(authority) = signers.authorities.get(spec.signer_name.as_str()) else {
        return Ok(None);
    };
    let usages = spec.usages.as_deref().unwrap_or_default();
    let read = CertificateRequest::from_pem(&spec.request.0).map_err(|error| error.to_string());
    let checked = read.and_then(|read| check(&read, usages, &spec.signer_name).map(|()| read));

    let parsed = match checked {
        Ok(parsed) => parsed,
        Err(reason) => {
            let mut all = json!(conditions(request));
            let now = values::time::text(now);
            let failed = json!({
                "type": "Failed", "status": "True", "reason": "SignerValidationFailure",
                "message": reason, "lastUpdateTime": now,
            });
            all.as_array_mut().into_iter().for_each(|all| all.push(failed.clone()));
            return Ok(Some(json!({"conditions": all})));
        }
    };
    let requested_seconds = spec.expiration_seconds.map_or(signers.seconds_max, i64::from);
    let terms = Terms {
        usages,
        now_seconds: now.as_second(),
        seconds: requested_seconds.max(SECONDS_MIN).min(signers.seconds_max),
        serial: rand::random(),
    };
    let signed = authority.current().sign(&parsed, &terms);
    let pem = signed.map_err(|error| Error::Object(error.to_string()))?;
    Ok(Some(json!({"certificate": ByteString(pem.into_bytes())})))
}

/// Checks that a request is valid for the signer. *Errors*: the reason why it is invalid.
fn check(request: &CertificateRequest, usages: &[String], signer: &str) -> Result<(), String> {
    match signer {
        KUBELET_CLIENT => kubelet::check_client(request, usages),
        KUBELET_SERVING => kubelet::check_serving(request, usages),
        CLIENT => {
            let known = ["client auth", "digital signature", "key encipherment"];
            let invalid = usages.iter().find(|usage| !known.contains(&usage.as_str()));
            match invalid {
                Some(invalid) => Err(format!("invalid usage for client certificate: {invalid}")),
                None if usages.iter().any(|usage| usage == "client auth") => Ok(()),
                None => {
                    Err("missing required usage for client certificate: client auth".to_owned())
                }
            }
        }
        other => Err(format!("unrecognized signerName: {other:?}")),
    }
}

async fn write(
    api: &Api<CertificateSigningRequest>,
    request: &CertificateSigningRequest,
    status: Value,
) -> ReconcileResult {
    let fields = json!({
        "metadata": {"uid": request.uid(), "resourceVersion": request.resource_version()},
        "status": status,
    });
    let updated = api.update_fields(&request.name_any(), Some("status"), &fields).await;
    api.ignore_if_gone(&request.metadata, updated).await?;
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a certificate request from its organizations, common name and subject alternative
    /// names.
    fn request(groups: &[&str], name: &str, names: &[&str]) -> CertificateRequest {
        use credentials::request::AlternativeName;
        let names = names.iter().map(|name| match name.split_once(':') {
            Some(("ip", _)) => AlternativeName::Ip(vec![10, 0, 0, 1]),
            Some(("mail", text)) => AlternativeName::Email(text.to_owned()),
            Some(("uri", text)) => AlternativeName::Uri(text.to_owned()),
            _ => AlternativeName::Dns((*name).to_owned()),
        });
        let groups = groups.iter().map(|group| (*group).to_owned());
        CertificateRequest::new(name, groups.collect(), names.collect())
    }

    #[test]
    fn each_signer_accepts_only_its_own_subjects_and_usages() {
        let (node, group) = ("system:node:n1", &["system:nodes"][..]);
        let (client, serving) = ("digital signature,client auth", "digital signature,server auth");
        let table = [
            (CLIENT, request(&["dev", "ops"], "joe", &[]), "client auth", ""),
            (CLIENT, request(&[], "joe", &[]), "server auth", "invalid usage"),
            (CLIENT, request(&[], "joe", &[]), "digital signature", "missing required usage"),
            (KUBELET_CLIENT, request(group, node, &[]), client, ""),
            (KUBELET_CLIENT, request(group, node, &[]), "client auth", "usages did not match"),
            (KUBELET_CLIENT, request(group, node, &["a"]), client, "DNS subjectAltNames"),
            (KUBELET_CLIENT, request(group, "joe", &[]), client, "subject common name"),
            (KUBELET_CLIENT, request(&["dev"], node, &[]), client, "subject organization"),
            (
                KUBELET_CLIENT,
                request(&["system:nodes", "system:masters"], node, &[]),
                client,
                "subj",
            ),
            (KUBELET_SERVING, request(group, node, &["a", "ip:"]), serving, ""),
            (KUBELET_SERVING, request(group, node, &[]), serving, "DNS or IP subjectAltName"),
            (
                KUBELET_SERVING,
                request(group, node, &["a", "uri:b"]),
                serving,
                "URI subjectAltNames",
            ),
            (KUBELET_SERVING, request(group, node, &["a"]), client, "usages did not match"),
        ];
        for (signer, request, usages, fault) in table {
            let usages: Vec<String> = usages.split(',').map(str::to_owned).collect();
            let found = check(&request, &usages, signer).err().unwrap_or_default();
            assert_eq!(found.is_empty(), fault.is_empty(), "{signer} {request:?}: {found}");
            assert!(found.starts_with(fault), "{signer} {request:?}: {found}");
        }
    }

    #[test]
    fn only_approved_requests_without_a_certificate_wait_for_signing() {
        let request = |conditions: &[&str], certificate: &str| {
            let conditions: Vec<_> =
                conditions.iter().map(|kind| json!({"type": kind, "status": "True"})).collect();
            let spec = json!({"request": "", "signerName": CLIENT});
            let status = json!({"conditions": conditions, "certificate": certificate});
            let object = json!({"metadata": {"name": "a"}, "spec": spec, "status": status});
            serde_json::from_value(object).expect("a request")
        };
        assert!(is_waiting(&request(&["Approved"], "")));
        for (conditions, certificate) in [
            (&[][..], ""),
            (&["Denied"], ""),
            (&["Approved", "Failed"], ""),
            (&["Approved"], "eA=="),
        ] {
            assert!(!is_waiting(&request(conditions, certificate)), "{conditions:?}");
        }
    }
}
