//! Requests a certificate for a kubelet, and waits until it is issued.

use std::time::Duration;

use controller_runtime::error::{Error, is_rejected, status_of};
use http::Method;
use k8s_openapi::ByteString;
use k8s_openapi::api::certificates::v1::CertificateSigningRequest;
use kube::ResourceExt as _;
use serde_json::{Value, json};

use super::api::{ClusterApi, JoinError};
use crate::access::certificates::approving::approve;
use crate::access::certificates::{KUBELET_CLIENT, KUBELET_SERVING, conditions, is_issued};

const REQUESTS: &str = "/apis/certificates.k8s.io/v1/certificatesigningrequests";
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(50);
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(2);

/// One of the two certificates of a kubelet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KubeletCertificate {
    /// The certificate that the node presents to API servers.
    Client,
    /// The certificate of the kubelet's own port.
    Serving,
}

impl ClusterApi {
    /// Submits a PEM certificate request, and returns the certificate as PEM. The wait has no
    /// limit, because a person may have to approve the request, unless the client `approves` it.
    pub async fn request_certificate(
        &self,
        kind: KubeletCertificate,
        request: String,
        approves: bool,
    ) -> Result<String, JoinError> {
        let (signer, usage) = match kind {
            KubeletCertificate::Client => (KUBELET_CLIENT, "client auth"),
            KubeletCertificate::Serving => (KUBELET_SERVING, "server auth"),
        };
        let object = json!({"metadata": {"generateName": "csr-"}, "spec": {
            "signerName": signer, "usages": ["digital signature", usage],
            "request": ByteString(request.into_bytes()),
        }});
        let mut object = parse(self.call(Method::POST, REQUESTS, &object).await?)?;
        let (name, mut pause) = (object.name_any(), POLL_INTERVAL_MIN);
        loop {
            if approves && is_undecided(&object) {
                self.try_to_approve(&object).await?;
            }
            let status = object.status.clone().unwrap_or_default();
            if let Some(certificate) = status.certificate {
                return Ok(String::from_utf8_lossy(&certificate.0).into_owned());
            }
            let mut conditions = status.conditions.into_iter().flatten();
            if let Some(end) = conditions.find(|it| ["Denied", "Failed"].contains(&&*it.type_)) {
                let message = end.message.unwrap_or(end.type_);
                return Err(JoinError::Input(format!("{name} was not signed: {message}")));
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 3 / 2).min(POLL_INTERVAL_MAX);
            match self.get(&format!("{REQUESTS}/{name}")).await {
                Err(error) if error.is_temporary() => {}
                found => object = parse(found?)?,
            }
        }
    }

    /// Fails only if a repetition cannot help. A controller may approve the request first, and the
    /// next read shows whether a failed approval has taken effect.
    async fn try_to_approve(&self, request: &CertificateSigningRequest) -> Result<(), JoinError> {
        match approve(&self.0, request, "An administrator runs this node.").await {
            Err(Error::Api(error))
                if is_rejected(&error) && !matches!(status_of(&error), Some(409 | 429)) =>
            {
                Err(JoinError::Input(error.to_string()))
            }
            Err(error) if !error.is_conflict() => {
                tracing::warn!(%error, "cannot approve the node's certificate yet");
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

fn is_undecided(request: &CertificateSigningRequest) -> bool {
    !is_issued(request) && conditions(request).is_empty()
}

fn parse(object: Value) -> Result<CertificateSigningRequest, JoinError> {
    serde_json::from_value(object)
        .map_err(|error| JoinError::Input(format!("the signing request is invalid: {error}")))
}
