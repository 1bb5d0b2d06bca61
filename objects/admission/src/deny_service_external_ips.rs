//! The DenyServiceExternalIPs admission plugin: rejects new entries in a Service's `externalIPs`,
//! with which a user could intercept the traffic to any address.

use std::collections::HashSet;

use api_base::status::Status;
use async_trait::async_trait;
use registry::admission::{AdmissionAttributes, ClusterView, Phase, Plugin};
use schema::Value;

/// The DenyServiceExternalIPs admission plugin.
#[derive(Debug)]
pub(super) struct DenyServiceExternalIPs;

#[async_trait]
#[outline::bodies]
impl Plugin for DenyServiceExternalIPs {
    fn handles(&self, _: ClusterView<'_>, request: &AdmissionAttributes<'_>, phase: Phase) -> bool {
        phase == Phase::Validating && request.writes("", "services")
    }

    async fn validate(
        &self,
        _cluster: ClusterView<'_>,
        request: &AdmissionAttributes<'_>,
        service: &Value,
    ) -> Result<(), Status> {
        if external_ips(service).is_subset(&external_ips(request.old.unwrap_or_default())) {
            return Ok(());
        }
        Err(request.forbidden(service, "Use of external IPs is denied by admission control"))
    }
}

fn external_ips(service: &Value) -> HashSet<Option<&str>> {
    service["spec"]["externalIPs"].as_array().into_iter().flatten().map(Value::as_str).collect()
}
