//! The CertificateSigning admission plugin: changing the certificate or the conditions of a
//! CertificateSigningRequest needs the `sign` permission for its signer.

use api_base::status::{Status, quoted};
use async_trait::async_trait;
use registry::admission::{AdmissionAttributes, ClusterView, Phase, Plugin};
use resources::certificates::{GROUP, changes_signer_fields, is_authorized_for_signer};
use schema::Value;

/// The CertificateSigning admission plugin.
#[derive(Debug)]
pub(super) struct CertificateSigning;

#[async_trait]
#[outline::bodies]
impl Plugin for CertificateSigning {
    fn handles(&self, _: ClusterView<'_>, request: &AdmissionAttributes<'_>, phase: Phase) -> bool {
        phase == Phase::Validating && request.updates(GROUP, "certificatesigningrequests", "status")
    }

    async fn validate(
        &self,
        _cluster: ClusterView<'_>,
        request: &AdmissionAttributes<'_>,
        object: &Value,
    ) -> Result<(), Status> {
        let old = request.old.unwrap_or_default();
        let signer = old["spec"]["signerName"].as_str().unwrap_or_default();
        if !changes_signer_fields(object, old)
            || is_authorized_for_signer(request.context, "sign", signer)
        {
            return Ok(());
        }
        let signer = quoted(signer);
        let reason = format!("user not permitted to sign requests with signerName {signer}");
        Err(request.forbidden(object, reason))
    }
}
