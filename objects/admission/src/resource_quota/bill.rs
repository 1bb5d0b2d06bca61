//! Computes how much of its namespace's quotas one write uses.

use api_base::status::Status;
use registry::admission::{AdmissionAttributes, ClusterView};
use schema::Value;
use values::usage::{Amounts, QuotaMeasure, charged_to_pod, pod_of_claim};

use crate::PODS;

const DEVICE_GROUP: &str = "resource.k8s.io";

/// The quota usage of one write. It owns its data, because another request may charge it as part of
/// a batch.
#[derive(Debug)]
pub(super) struct Bill {
    pub(super) new: Value,
    old: Option<Value>,
    is_status: bool,
    pub(super) measure: QuotaMeasure,
    /// The resources that the object will use after the write.
    pub(super) new_usage: Amounts,
    /// The resources that the object uses before the write.
    old_usage: Amounts,
}

/// A quota does not allow a write.
#[derive(Debug, thiserror::Error)]
pub(super) enum QuotaDenial {
    #[error("failed quota: {quota}: must specify {missing}")]
    Unspecified { quota: String, missing: String },
    #[error("status unknown for quota: {quota}, resources: {resources}")]
    UnknownUsage { quota: String, resources: String },
    #[error("exceeded quota: {quota}, requested: {requested}, used: {used}, limited: {hard}")]
    Exceeded { quota: String, requested: Amounts, used: Amounts, hard: Amounts },
}

impl Bill {
    /// Computes the bill for a write. *Shape*: `None` if the write cannot increase quota usage.
    pub(super) async fn for_write(
        cluster: ClusterView<'_>,
        request: &AdmissionAttributes<'_>,
        new: &Value,
    ) -> Result<Option<Self>, Status> {
        let Some(mut bill) = Self::for_object(cluster, request, new) else { return Ok(None) };
        let target = request.target;
        if (target.resource.group(), target.resource.plural()) == (DEVICE_GROUP, "resourceclaims") {
            bill.add_devices(cluster, &target.namespace).await?;
        }
        Ok(Some(bill))
    }

    /// Adds the device usage of a new ResourceClaim, which depends on the device classes and on the
    /// claim's pod.
    async fn add_devices(
        &mut self,
        cluster: ClusterView<'_>,
        namespace: &str,
    ) -> Result<(), Status> {
        let classes = cluster.list_cached((DEVICE_GROUP, "v1", "deviceclasses"), None).await?;
        let now = cluster.seams().clock.now();
        self.measure = QuotaMeasure::for_devices(&classes);
        self.new_usage = self.measure.usage(&self.new, now);
        if let Some((name, _)) = pod_of_claim(&self.new)
            && let Some(pod) = cluster.get(PODS, namespace, name).await?
        {
            let claims = cluster
                .list_cached((DEVICE_GROUP, "v1", "resourceclaims"), Some(namespace))
                .await?;
            self.new_usage.reduce(&charged_to_pod(&self.new, &pod, &claims, now));
        }
        Ok(())
    }

    fn for_object(
        cluster: ClusterView<'_>,
        request: &AdmissionAttributes<'_>,
        new: &Value,
    ) -> Option<Self> {
        let target = request.target;
        let measure =
            QuotaMeasure::for_resource(target.resource.group(), target.resource.plural())?;
        let subresource = target.subresource.as_deref().unwrap_or_default();
        if !measure.may_grow(subresource, new, request.old) {
            return None;
        }
        let usage = |object: &Value| measure.usage(object, cluster.seams().clock.now());
        let (new_usage, old_usage) = (usage(new), request.old.map(usage).unwrap_or_default());
        let (new, old) = (new.clone(), request.old.cloned());
        Some(Self { new, old, is_status: subresource == "status", measure, new_usage, old_usage })
    }

    /// Returns whether a quota limits any resource of the object's kind, and has it in its scope.
    pub(super) fn counts_against(&self, quota: &Value) -> bool {
        let hard = Amounts::from_json(&quota["status"]["hard"]);
        hard.names().any(|name| self.measure.matches_name(name))
            && self.measure.is_in_scope(&quota["spec"], &self.new)
    }

    /// Returns whether the object's usage grows, or the object enters the scope of a given quota.
    pub(super) fn adds_usage(&self, quotas: &[&Value]) -> bool {
        let was_outside =
            |old| quotas.iter().any(|quota| !self.measure.is_in_scope(&quota["spec"], old));
        !self.new_usage.growth_from(&self.old_usage).is_empty()
            || self.old.as_ref().is_some_and(was_outside)
    }

    /// Returns the amounts that the write adds to a quota whose current usage is `used`. *Errors*:
    /// the reason why the quota rejects the write.
    pub(super) fn charge(&self, quota: &Value, used: &Amounts) -> Result<Amounts, QuotaDenial> {
        let name = quota["metadata"]["name"].as_str().unwrap_or_default();
        let hard = Amounts::from_json(&quota["status"]["hard"]);
        let limited: Vec<&str> =
            hard.names().filter(|name| self.measure.matches_name(name)).collect();
        let applies_to = |object: &Value| self.measure.is_in_scope(&quota["spec"], object);
        if limited.is_empty() || !applies_to(&self.new) {
            return Ok(Amounts::default());
        }
        if let Some(missing) = self.measure.missing(&limited, &self.new) {
            return Err(QuotaDenial::Unspecified { quota: name.to_owned(), missing });
        }
        if limited.iter().any(|name| used.get(name).is_none()) {
            let resources = limited.join(",");
            return Err(QuotaDenial::UnknownUsage { quota: name.to_owned(), resources });
        }
        let requested = match &self.old {
            Some(old) if applies_to(old) => self.new_usage.growth_from(&self.old_usage),
            _ => self.new_usage.growth_from(&Amounts::default()),
        };
        let requested = requested.only(|name| hard.get(name).is_some());
        let mut after = used.clone();
        after.add(&requested);
        let exceeded: Vec<&str> =
            requested.names().filter(|name| after.get(name) > hard.get(name)).collect();
        // Compat: a status update is never rejected for exceeding the quota, because it reports
        // usage that already exists.
        if self.is_status || exceeded.is_empty() {
            return Ok(requested);
        }
        let [requested, used, hard] =
            [&requested, used, &hard].map(|amounts| amounts.only(|name| exceeded.contains(&name)));
        Err(QuotaDenial::Exceeded { quota: name.to_owned(), requested, used, hard })
    }
}
