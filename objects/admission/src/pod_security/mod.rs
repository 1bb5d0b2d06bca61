//! The PodSecurity admission plugin: rejects pods that violate the standard in their namespace's
//! labels, and warns about templates of such pods.
//!
//! Invariant: an unrestricted namespace costs one check of its labels. Defaults and exemptions come
//! from the admission configuration; without it there are no restrictions and no exemptions.

mod baseline;
mod checks;
pub(super) mod configuration;
mod existing;
mod metrics;
mod policy;
mod restricted;

use std::collections::HashSet;

use api_base::metrics::MetricFamily;
use api_base::status::{Status, quoted};
use async_trait::async_trait;
use registry::admission::{AdmissionAttributes, AdmissionOperation, ClusterView, Phase, Plugin};
use registry::{RequestContext, ServedResource, object};
use schema::Value;

use self::checks::{Pod, items};
use self::configuration::PodSecurityConfiguration;
use self::metrics::PodSecurityMetrics;
use self::policy::{BadLabel, Policy, SecurityLevel};
use super::NAMESPACES;

/// The name of the plugin in the admission configuration.
pub(super) const NAME: &str = "PodSecurity";

/// Checks pods and pod templates against the labels of their namespace, and validates those labels.
#[derive(Debug)]
pub(super) struct PodSecurity {
    configuration: PodSecurityConfiguration,
    metrics: PodSecurityMetrics,
}

/// The part of an object that PodSecurity checks.
#[derive(Debug, Clone, Copy)]
enum PodSubject {
    /// The labels of a namespace.
    Labels,
    /// The object itself, which is a pod.
    Pod,
    /// The pod template at this JSON pointer.
    Template(&'static str),
}

const SUBJECTS: [(&str, &str, PodSubject); 10] = [
    ("", "pods", PodSubject::Pod),
    ("", "namespaces", PodSubject::Labels),
    ("", "podtemplates", PodSubject::Template("/template")),
    ("", "replicationcontrollers", PodSubject::Template("/spec/template")),
    ("apps", "daemonsets", PodSubject::Template("/spec/template")),
    ("apps", "deployments", PodSubject::Template("/spec/template")),
    ("apps", "replicasets", PodSubject::Template("/spec/template")),
    ("apps", "statefulsets", PodSubject::Template("/spec/template")),
    ("batch", "cronjobs", PodSubject::Template("/spec/jobTemplate/spec/template")),
    ("batch", "jobs", PodSubject::Template("/spec/template")),
];

/// The pod subresources that cannot change a pod's privileges.
const HARMLESS: [&str; 8] =
    ["attach", "binding", "eviction", "exec", "log", "portforward", "proxy", "status"];

impl PodSubject {
    fn of(resource: &ServedResource) -> Option<Self> {
        let mut known = SUBJECTS.iter();
        let known = known
            .find(|(group, plural, _)| *plural == resource.plural() && *group == resource.group());
        known.map(|(_, _, subject)| *subject)
    }
}

#[async_trait]
#[outline::bodies]
impl Plugin for PodSecurity {
    fn handles(&self, _: ClusterView<'_>, request: &AdmissionAttributes<'_>, phase: Phase) -> bool {
        phase == Phase::Validating
            && matches!(request.operation, AdmissionOperation::Create | AdmissionOperation::Update)
            && PodSubject::of(&request.target.resource).is_some()
    }

    fn metrics(&self) -> Vec<MetricFamily> {
        self.metrics.collect()
    }

    async fn validate(
        &self,
        cluster: ClusterView<'_>,
        request: &AdmissionAttributes<'_>,
        object: &Value,
    ) -> Result<(), Status> {
        request.context.warnings.add(&self.evaluate(cluster, request, object).await?);
        Ok(())
    }
}

impl PodSecurity {
    pub(super) fn new(configuration: PodSecurityConfiguration) -> Self {
        Self { configuration, metrics: PodSecurityMetrics::new() }
    }

    /// Rejects an object that violates its policy, and otherwise returns the warnings for it.
    async fn evaluate(
        &self,
        cluster: ClusterView<'_>,
        request: &AdmissionAttributes<'_>,
        new: &Value,
    ) -> Result<Vec<String>, Status> {
        let AdmissionAttributes { context, target, old, .. } = *request;
        let (pod, is_template) =
            match (PodSubject::of(&target.resource), target.subresource.as_deref()) {
                (Some(PodSubject::Labels), None) => {
                    return self
                        .configuration
                        .check_labels(cluster, &target.resource, new, old)
                        .await;
                }
                (Some(PodSubject::Pod), part) if part.is_none_or(|it| !HARMLESS.contains(&it)) => {
                    (Some(new), false)
                }
                (Some(PodSubject::Template(place)), None) => (new.pointer(place), true),
                _ => (None, false),
            };
        let Some(pod) = pod else { return Ok(Vec::new()) };
        if self.configuration.exempts(context, new, pod) {
            self.metrics.record_exemption(request);
            return Ok(Vec::new());
        }
        if !is_template && old.is_some_and(|old| !changes_containers(new, old)) {
            return Ok(Vec::new());
        }
        let policy = self.configuration.namespace_policy(cluster, object::text(new, "namespace"));
        match policy.await.inspect_err(|_| self.metrics.record_error(request, true)) {
            // A template is never rejected, even if its namespace cannot be read.
            Err(_) if is_template => Ok(Vec::new()),
            policy => self.check_pod(request, &policy?, pod, is_template),
        }
    }

    /// Applies the standards for auditing, enforcing and warning, and returns the warnings.
    fn check_pod(
        &self,
        request: &AdmissionAttributes<'_>,
        NamespacePolicy { policy, bad }: &NamespacePolicy,
        pod: &Value,
        is_template: bool,
    ) -> Result<Vec<String>, Status> {
        let AdmissionAttributes { context, target, .. } = *request;
        let find_violation = |mode: &str, standard: policy::Standard| {
            let fault = standard.violation_message(Pod::of(pod))?;
            self.metrics.record_decision(request, mode, standard, "deny");
            Some(format!("PodSecurity {}: {fault}", quoted(&standard.to_string())))
        };
        if let Some(errors) = BadLabel::errors(bad).aggregate() {
            self.metrics.record_error(request, false);
            annotate_audit(context, "error", || format!("Failed to parse policy: {errors}"));
        }
        if let Some(fault) = find_violation("audit", policy.audit) {
            annotate_audit(context, "audit-violations", || format!("would violate {fault}"));
        }
        if !is_template {
            annotate_audit(context, "enforce-policy", || policy.enforce.to_string());
            if let Some(fault) = find_violation("enforce", policy.enforce) {
                let reason = format!("violates {fault}");
                let name = object::text(pod, "name");
                return Err(Status::forbidden("", target.resource.plural(), name, &reason));
            }
            self.metrics.record_decision(request, "enforce", policy.enforce, "allow");
        }
        let warning = find_violation("warn", policy.warn);
        Ok(warning.map(|fault| format!("would violate {fault}")).into_iter().collect())
    }
}

impl PodSecurityConfiguration {
    /// Returns whether an object with a pod or pod template is exempt, and records an exemption in
    /// the audit log.
    fn exempts(&self, context: &RequestContext, object: &Value, pod: &Value) -> bool {
        let class = pod["spec"]["runtimeClassName"].as_str().unwrap_or_default();
        let exempt = &self.exemptions;
        let reasons = [
            ("namespace", &exempt.namespaces, object::text(object, "namespace")),
            ("user", &exempt.usernames, context.user.name.as_str()),
            ("runtimeClass", &exempt.runtime_classes, class),
        ];
        let is_exempt =
            |(_, names, name): &(&str, &Vec<String>, &str)| names.iter().any(|known| known == name);
        let Some((reason, ..)) = reasons.into_iter().find(is_exempt) else { return false };
        annotate_audit(context, "exempt", || reason.to_owned());
        true
    }

    /// Rejects invalid Pod Security labels on a namespace, unless they were already there. Warns
    /// about existing pods that the new policy would reject.
    async fn check_labels(
        &self,
        cluster: ClusterView<'_>,
        resource: &ServedResource,
        new: &Value,
        old: Option<&Value>,
    ) -> Result<Vec<String>, Status> {
        let read = |namespace: &Value| {
            let labels = &namespace["metadata"]["labels"];
            Policy::of(|name| labels[name].as_str(), &self.defaults)
        };
        let (policy, bad) = read(new);
        let before = old.map(read);
        let name = object::text(new, "name");
        if !bad.is_empty() && before.as_ref().is_none_or(|(_, known)| *known != bad) {
            return Err(Status::invalid(
                resource.group(),
                resource.kind(),
                name,
                BadLabel::errors(&bad),
            ));
        }
        let is_exempt = self.exemptions.namespaces.iter().any(|exempt| exempt == name);
        let Some((before, _)) = before else {
            return Ok(if is_exempt {
                self.exempt_namespace_warnings(new, &policy)
            } else {
                Vec::new()
            });
        };
        let (now, before) = (policy.enforce, before.enforce);
        let is_relaxed = now.version == before.version && now.level <= before.level;
        if now.level == SecurityLevel::Privileged || is_relaxed {
            return Ok(Vec::new());
        }
        if is_exempt {
            return Ok(self.exempt_namespace_warnings(new, &policy));
        }
        Ok(existing::warnings(cluster, name, now, &self.exemptions).await)
    }

    /// Returns the warning that the policy labels of an exempt namespace are ignored.
    fn exempt_namespace_warnings(&self, namespace: &Value, policy: &Policy) -> Vec<String> {
        if policy.is_privileged() || policy.is_equivalent(&self.defaults) {
            return Vec::new();
        }
        let labels = &namespace["metadata"]["labels"];
        let setting = |(name, standard): (&str, policy::Standard)| {
            let label = format!("pod-security.kubernetes.io/{name}");
            let is_set = [label.clone(), format!("{label}-version")]
                .iter()
                .any(|label| labels[label.as_str()].is_string());
            (is_set && standard.level > SecurityLevel::Privileged)
                .then(|| format!("{name}={standard}"))
        };
        let all = [("enforce", policy.enforce), ("audit", policy.audit), ("warn", policy.warn)];
        let settings: Vec<String> = all.into_iter().filter_map(setting).collect();
        vec![format!(
            "namespace {} is exempt from Pod Security, and the policy ({}) will be ignored",
            quoted(object::text(namespace, "name")),
            settings.join(", ")
        )]
    }

    /// Returns the Pod Security policy of a namespace. *Errors*: the namespace does not exist.
    async fn namespace_policy(
        &self,
        cluster: ClusterView<'_>,
        namespace: &str,
    ) -> Result<NamespacePolicy, Status> {
        let missing =
            || Status::internal(format!("failed to lookup namespace {}", quoted(namespace)));
        let defaults = &self.defaults;
        let (policy, bad) = match cluster.peek(NAMESPACES, "", namespace) {
            Some(found) => Policy::of(|name| found.labels().get(name), defaults),
            None => {
                let found = cluster.get(NAMESPACES, "", namespace).await?.ok_or_else(missing)?;
                let labels = &found["metadata"]["labels"];
                Policy::of(|name| labels[name].as_str(), defaults)
            }
        };
        Ok(NamespacePolicy { policy, bad })
    }
}

/// Returns whether an update changes a pod's container images or adds containers. No other mutable
/// field affects Pod Security.
fn changes_containers(new: &Value, old: &Value) -> bool {
    let (new, old) = (&new["spec"], &old["spec"]);
    let differs = |list: &&str| {
        let images = [new, old].map(|spec| items(&spec[*list]).map(|one| &one["image"]));
        let [images, before] = images;
        !images.eq(before)
    };
    let known = items(&old["ephemeralContainers"]).map(|it| (&it["name"], &it["image"]));
    let known: HashSet<_> = known.collect();
    let is_new = |added: &Value| !known.contains(&(&added["name"], &added["image"]));
    ["containers", "initContainers"].iter().any(differs)
        || items(&new["ephemeralContainers"]).any(is_new)
}

/// The Pod Security policy of a namespace, with its invalid labels.
struct NamespacePolicy {
    policy: Policy,
    bad: Vec<BadLabel>,
}

/// Adds an annotation to the request's audit events.
fn annotate_audit(context: &RequestContext, name: &str, text: impl FnOnce() -> String) {
    if let Some(annotations) = &context.annotations {
        annotations.add(format!("pod-security.kubernetes.io/{name}"), text());
    }
}
