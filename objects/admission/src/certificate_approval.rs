//! The CertificateApproval admission plugin: approving or denying a
//! CertificateSigningRequest needs the `approve` permission for its signer.

use api_base::status::{Status, quoted};
use async_trait::async_trait;
use registry::admission::{AdmissionAttributes, ClusterView, Phase, Plugin};
use resources::certificates::{GROUP, is_authorized_for_signer};
use schema::Value;

/// The CertificateApproval admission plugin.
#[derive(Debug)]
pub(super) struct CertificateApproval;

#[async_trait]
#[outline::bodies]
impl Plugin for CertificateApproval {
    fn handles(&self, _: ClusterView<'_>, request: &AdmissionAttributes<'_>, phase: Phase) -> bool {
        phase == Phase::Validating
            && request.updates(GROUP, "certificatesigningrequests", "approval")
    }

    async fn validate(
        &self,
        _cluster: ClusterView<'_>,
        request: &AdmissionAttributes<'_>,
        object: &Value,
    ) -> Result<(), Status> {
        let old = request.old.unwrap_or_default();
        let signer = old["spec"]["signerName"].as_str().unwrap_or_default();
        if is_authorized_for_signer(request.context, "approve", signer) {
            return Ok(());
        }
        let signer = quoted(signer);
        let reason = format!("user not permitted to approve requests with signerName {signer}");
        Err(request.forbidden(object, reason))
    }
}
