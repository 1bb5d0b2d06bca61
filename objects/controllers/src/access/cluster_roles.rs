//! ClusterRole aggregation: an aggregated role gets the rules of all roles that match its
//! selectors.
//!
//! Invariant: a role never aggregates itself. Roles that aggregate each other converge.

use std::collections::HashSet;
use std::sync::Arc;

use controller_runtime::api::{Api, body};
use controller_runtime::context::Context;
use controller_runtime::controller::{all_synced, on_change, reconcile_keys};
use controller_runtime::error::ReconcileResult;
use controller_runtime::informer::Informer;
use controller_runtime::key::ObjectKey;
use controller_runtime::objects::selector::selects;
use controller_runtime::queue::Queue;
use futures::FutureExt as _;
use k8s_openapi::api::rbac::v1::{ClusterRole, PolicyRule};
use kube::api::{Patch, PatchParams};
use kube::{Client, ResourceExt};
use serde_json::json;

/// Runs the aggregation controller until shutdown.
pub async fn run(context: Context) {
    let aggregator = Arc::new(RoleAggregator {
        client: context.client.clone(),
        roles: context.informer(),
        queue: Queue::new(),
    });
    if !all_synced!(context, aggregator.roles) {
        return;
    }

    // Any role may match a selector before or after the change, so requeue all aggregated roles.
    on_change(&aggregator.roles, &aggregator, |it, _| it.enqueue_all());
    reconcile_keys(
        &context,
        "clusterrole-aggregation",
        context.workers,
        &aggregator.queue,
        &aggregator,
        |it, role| it.reconcile(role).boxed(),
    )
    .await;
}

struct RoleAggregator {
    client: Client,
    roles: Informer<ClusterRole>,
    queue: Queue<String>,
}

impl RoleAggregator {
    fn enqueue_all(&self) {
        for role in self.roles.list() {
            if role.aggregation_rule.is_some() {
                self.queue.add(role.name_any());
            }
        }
    }

    async fn reconcile(&self, name: &str) -> ReconcileResult {
        let Some(role) = self.roles.get(&ObjectKey::new("", name)) else { return Ok(None) };
        let Some(rules) = aggregate_rules(&role, self.roles.list()) else { return Ok(None) };
        if role.rules.as_deref().unwrap_or_default() == rules {
            return Ok(None);
        }
        let patch = Patch::Merge(json!({"rules": rules}));
        let api = Api::<ClusterRole>::all(self.client.clone());
        api.patch(name, &PatchParams::default(), &patch).await?;
        Ok(None)
    }
}

/// Returns the deduplicated rules that an aggregated role should have; `None` if the role has no
/// aggregation rule.
fn aggregate_rules(role: &ClusterRole, mut all: Vec<Arc<ClusterRole>>) -> Option<Vec<PolicyRule>> {
    let selectors = role.aggregation_rule.as_ref()?.cluster_role_selectors.iter().flatten();
    all.retain(|other| other.name_any() != role.name_any());
    all.sort_by_key(|other| other.name_any());
    let (mut rules, mut seen) = (Vec::new(), HashSet::new());
    for selector in selectors {
        for other in all.extract_if(.., |it| selects(selector, it.metadata.labels.as_ref())) {
            rules.extend(other.rules.iter().flatten().filter(|it| seen.insert(body(it))).cloned());
        }
    }
    Some(rules)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn role(name: &str, label: &str, verbs: &[&str], gathers: &[&str]) -> Arc<ClusterRole> {
        let rules: Vec<_> = verbs.iter().map(|verb| json!({"verbs": [verb]})).collect();
        let selectors: Vec<_> =
            gathers.iter().map(|label| json!({"matchLabels": {*label: "true"}})).collect();
        let mut role =
            json!({"metadata": {"name": name, "labels": {label: "true"}}, "rules": rules});
        if !gathers.is_empty() {
            role["aggregationRule"] = json!({"clusterRoleSelectors": selectors});
        }
        Arc::new(serde_json::from_value(role).expect("a role"))
    }

    fn verbs(of: &ClusterRole, all: &[Arc<ClusterRole>]) -> Option<Vec<String>> {
        let rules = aggregate_rules(of, all.to_vec())?;
        Some(rules.into_iter().flat_map(|rule| rule.verbs).collect())
    }

    #[test]
    fn an_aggregated_role_has_the_rules_of_all_selected_roles() {
        let all = [
            role("z-edit", "edit", &["update", "get"], &[]),
            role("a-edit", "edit", &["get", "create"], &[]),
            role("view", "view", &["watch"], &[]),
            role("other", "other", &["delete"], &[]),
            role("all", "edit", &["own"], &["edit", "view"]),
        ];
        let wanted = ["get", "create", "update", "watch"].map(str::to_owned).to_vec();
        assert_eq!(verbs(&all[4], &all), Some(wanted));
        assert_eq!(verbs(&all[0], &all), None, "it has no aggregation rule");
    }

    #[test]
    fn roles_that_aggregate_each_other_converge() {
        let mut all = [role("a", "x", &["get"], &["y"]), role("b", "y", &["list"], &["x"])];
        for _ in 0..3 {
            for at in 0..all.len() {
                let rules = aggregate_rules(&all[at], all.to_vec());
                Arc::make_mut(&mut all[at]).rules = rules;
            }
        }
        let settled = all.clone();
        for role in &all {
            assert_eq!(aggregate_rules(role, settled.to_vec()), role.rules);
        }
    }
}
