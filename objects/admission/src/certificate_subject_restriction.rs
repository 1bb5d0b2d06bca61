//! The CertificateSubjectRestriction admission plugin: prevents a client from becoming an
//! administrator by requesting a certificate.

use api_base::access::user::MASTERS;
use api_base::status::Status;
use async_trait::async_trait;
use credentials::CertificateRequest;
use registry::admission::{AdmissionAttributes, ClusterView, Phase, Plugin};
use resources::certificates::GROUP;
use resources::certificates::certificate_signing_request::decode_base64;
use schema::Value;

/// The name of the signer for client certificates that authenticate to the API server.
const CLIENT_SIGNER: &str = "kubernetes.io/kube-apiserver-client";

/// The CertificateSubjectRestriction admission plugin.
#[derive(Debug)]
pub(super) struct CertificateSubjectRestriction;

#[async_trait]
#[outline::bodies]
impl Plugin for CertificateSubjectRestriction {
    fn handles(&self, _: ClusterView<'_>, request: &AdmissionAttributes<'_>, phase: Phase) -> bool {
        phase == Phase::Validating && request.creates(GROUP, "certificatesigningrequests")
    }

    async fn validate(
        &self,
        _cluster: ClusterView<'_>,
        request: &AdmissionAttributes<'_>,
        object: &Value,
    ) -> Result<(), Status> {
        let spec = &object["spec"];
        if spec["signerName"] != CLIENT_SIGNER {
            return Ok(());
        }
        let reason = match CertificateRequest::from_pem(&decode_base64(&spec["request"])) {
            Ok(csr) if !csr.organizations.iter().any(|group| group == MASTERS) => return Ok(()),
            Ok(_) => format!("use of {CLIENT_SIGNER} signer with {MASTERS} group is not allowed"),
            Err(error) => format!("failed to parse CSR: {error}"),
        };
        Err(request.forbidden(object, reason))
    }
}
