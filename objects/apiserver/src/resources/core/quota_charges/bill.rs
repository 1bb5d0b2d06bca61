//! Computes how much of its namespace's quotas one write uses.

use schema::Value;
use values::usage::{Amounts, QuotaMeasure, paid_by_pod, pod_of_claim};

use crate::registry::{Admission, Registry};
use crate::status::Status;

const DEVICE_GROUP: &str = "resource.k8s.io";

/// The quota usage of one write. It owns its data, because another request may charge it as part of
/// a batch.
#[derive(Debug)]
pub(super) struct Bill {
    new: Value,
    old: Option<Value>,
    is_status: bool,
    measure: QuotaMeasure,
    /// The resources that the object will use after the write.
    whole: Amounts,
    /// The resources that the object uses before the write.
    before: Amounts,
}

/// A quota does not allow a write.
#[derive(Debug, thiserror::Error)]
pub(super) enum QuotaDenial {
    #[error("failed quota: {quota}: must specify {missing}")]
    Unspecified { quota: String, missing: String },
    #[error("status unknown for quota: {quota}, resources: {resources}")]
    UnknownUsage { quota: String, resources: String },
    #[error("exceeded quota: {quota}, requested: {asked}, used: {used}, limited: {hard}")]
    Exceeded { quota: String, asked: Amounts, used: Amounts, hard: Amounts },
}

impl Bill {
    /// Computes the bill for a write. *Shape*: `None` if the write cannot increase quota usage.
    pub(super) async fn of(
        registry: &Registry,
        admission: Admission<'_>,
    ) -> Result<Option<Self>, Status> {
        let Some(mut bill) = Self::of_object(registry, admission) else { return Ok(None) };
        let target = admission.target;
        if (target.resource.group(), target.resource.plural()) == (DEVICE_GROUP, "resourceclaims") {
            bill.add_devices(registry, &target.namespace).await?;
        }
        Ok(Some(bill))
    }

    /// Adds the device usage of a new ResourceClaim, which depends on the device classes and on the
    /// claim's pod.
    async fn add_devices(&mut self, registry: &Registry, namespace: &str) -> Result<(), Status> {
        let classes = registry.all_cached((DEVICE_GROUP, "v1", "deviceclasses"), None).await?;
        let now = registry.seams().clock.now();
        self.measure = QuotaMeasure::of_devices(&classes);
        self.whole = self.measure.usage(&self.new, now);
        if let Some((name, _)) = pod_of_claim(&self.new)
            && let Some(pod) = registry.named(("", "v1", "pods"), namespace, name).await?
        {
            let claims = registry
                .all_cached((DEVICE_GROUP, "v1", "resourceclaims"), Some(namespace))
                .await?;
            self.whole.reduce(&paid_by_pod(&self.new, &pod, &claims, now));
        }
        Ok(())
    }

    fn of_object(registry: &Registry, admission: Admission<'_>) -> Option<Self> {
        let (target, new) = (admission.target, admission.new?);
        let measure = QuotaMeasure::of(target.resource.group(), target.resource.plural())?;
        let subresource = target.subresource.as_deref().unwrap_or_default();
        if !measure.may_grow(subresource, new, admission.old) {
            return None;
        }
        let usage = |object: &Value| measure.usage(object, registry.seams().clock.now());
        let (whole, before) = (usage(new), admission.old.map(usage).unwrap_or_default());
        let (new, old) = (new.clone(), admission.old.cloned());
        Some(Self { new, old, is_status: subresource == "status", measure, whole, before })
    }

    /// Returns the amounts that the write adds to a quota whose current usage is `used`. *Errors*:
    /// the reason why the quota rejects the write.
    pub(super) fn charge(&self, quota: &Value, used: &Amounts) -> Result<Amounts, QuotaDenial> {
        let name = quota["metadata"]["name"].as_str().unwrap_or_default();
        let hard = Amounts::of_json(&quota["status"]["hard"]);
        let limited: Vec<&str> = hard.names().filter(|name| self.measure.goes_by(name)).collect();
        let is_about = |object: &Value| self.measure.is_in_scope(&quota["spec"], object);
        if limited.is_empty() || !is_about(&self.new) {
            return Ok(Amounts::default());
        }
        if let Some(missing) = self.measure.missing(&limited, &self.new) {
            return Err(QuotaDenial::Unspecified { quota: name.to_owned(), missing });
        }
        if limited.iter().any(|name| used.get(name).is_none()) {
            let resources = limited.join(",");
            return Err(QuotaDenial::UnknownUsage { quota: name.to_owned(), resources });
        }
        let asked = match &self.old {
            Some(old) if is_about(old) => self.whole.growth_from(&self.before),
            _ => self.whole.growth_from(&Amounts::default()),
        };
        let asked = asked.only(|name| hard.get(name).is_some());
        let mut after = used.clone();
        after.add(&asked);
        let exceeded: Vec<&str> =
            asked.names().filter(|name| after.get(name) > hard.get(name)).collect();
        // Compat: a status update is never rejected for exceeding the quota, because it reports
        // usage that already exists.
        if self.is_status || exceeded.is_empty() {
            return Ok(asked);
        }
        let [asked, used, hard] =
            [&asked, used, &hard].map(|amounts| amounts.only(|name| exceeded.contains(&name)));
        Err(QuotaDenial::Exceeded { quota: name.to_owned(), asked, used, hard })
    }
}
