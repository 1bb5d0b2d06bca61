//! The ClusterTrustBundleAttest admission plugin: writing a bundle for a signer needs the `attest`
//! permission for that signer.

use api_base::status::{Status, quoted};
use async_trait::async_trait;
use registry::admission::{AdmissionAttributes, ClusterView, Phase, Plugin};
use resources::certificates::{GROUP, is_authorized_for_signer};
use resources::rbac::changes_only_gc_fields;
use schema::Value;

/// The ClusterTrustBundleAttest admission plugin.
#[derive(Debug)]
pub(super) struct ClusterTrustBundleAttest;

#[async_trait]
#[outline::bodies]
impl Plugin for ClusterTrustBundleAttest {
    fn handles(&self, _: ClusterView<'_>, request: &AdmissionAttributes<'_>, phase: Phase) -> bool {
        phase == Phase::Validating && request.writes(GROUP, "clustertrustbundles")
    }

    async fn validate(
        &self,
        _cluster: ClusterView<'_>,
        request: &AdmissionAttributes<'_>,
        bundle: &Value,
    ) -> Result<(), Status> {
        let signer = bundle["spec"]["signerName"].as_str().unwrap_or_default();
        if signer.is_empty()
            || changes_only_gc_fields(bundle, request.old)
            || is_authorized_for_signer(request.context, "attest", signer)
        {
            return Ok(());
        }
        let reason = format!("user not permitted to attest for signerName {}", quoted(signer));
        Err(request.forbidden(bundle, reason))
    }
}
