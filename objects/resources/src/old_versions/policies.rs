//! Converts old API versions of the admission, authorization and limit kinds. In those versions the
//! same value, or a missing value, had a different meaning.

use api_base::validation::edit::{each, fill, fill_zero, find, is_zero, remove, set, text, with};
use schema::Value;
use serde_json::json;

use super::{rename, take};

const RBAC: &str = "rbac.authorization.k8s.io";
const KEEPS_ZERO_SHARES: &str = "flowcontrol.k8s.io/v1beta3-preserve-zero-concurrency-shares";
/// A label that no pod has, used to build a selector that matches nothing.
const NO_POD_LABEL: &str = "pdb.kubernetes.io/deprecated-v1beta1-empty-selector-match";

pub(super) fn webhooks(configuration: &mut Value) {
    each(configuration, "webhooks", |webhook| {
        fill(webhook, "failurePolicy", "Ignore");
        fill(webhook, "matchPolicy", "Exact");
        fill(webhook, "sideEffects", "Unknown");
        fill(webhook, "timeoutSeconds", 30);
        fill_zero(webhook, "admissionReviewVersions", json!(["v1beta1"]));
    });
}

pub(super) fn policy_binding(binding: &mut Value) {
    with(binding, "spec.paramRef", |it| fill(it, "parameterNotFoundAction", "Deny"));
}

/// Converts a `v1beta1` CertificateSigningRequest. A request without a signer predates Kubernetes
/// 1.18. It gets the signer that is never approved automatically, whereas kube-apiserver would
/// guess a signer from its subject.
pub(super) fn signing_request(request: &mut Value) {
    with(request, "spec", |spec| {
        fill(spec, "usages", json!(["digital signature", "key encipherment"]));
        fill(spec, "signerName", "kubernetes.io/legacy-unknown");
    });
    each(request, "status.conditions", |condition| fill_zero(condition, "status", "True"));
}

pub(super) fn assured_shares(level: &mut Value) {
    with(level, "spec.limited", |it| {
        rename(it, "assuredConcurrencyShares", "nominalConcurrencyShares");
    });
    drop_zero_shares(level);
}

/// Converts a `v1beta3` priority level, in which zero shares mean the default unless an annotation
/// preserves the zero.
pub(super) fn zero_shares(level: &mut Value) {
    let annotations = find(level, "metadata.annotations");
    if annotations.and_then(|it| take(it, KEEPS_ZERO_SHARES)).is_some() {
        with(level, "spec.limited", |it| fill(it, "nominalConcurrencyShares", 0));
    } else {
        drop_zero_shares(level);
    }
}

fn drop_zero_shares(level: &mut Value) {
    with(level, "spec.limited", |limited| {
        if is_zero(limited.get("nominalConcurrencyShares")) {
            remove(limited, "nominalConcurrencyShares");
        }
    });
}

/// Converts a PodDisruptionBudget's selector. An empty selector matches no pod in `v1beta1`, but
/// every pod in `v1`.
pub(super) fn disruption_budget(budget: &mut Value) {
    with(budget, "spec.selector", |selector| {
        if *selector == json!({}) {
            *selector = json!({"matchExpressions": [{"key": NO_POD_LABEL, "operator": "Exists"}]});
        } else if let Some(Value::Array(terms)) = selector.get_mut("matchExpressions") {
            terms.retain(|term| term["key"] != NO_POD_LABEL);
        }
    });
}

pub(super) fn role_binding(binding: &mut Value) {
    each(binding, "subjects", |subject| {
        let group = match text(subject, "kind") {
            "ServiceAccount" => "",
            "User" | "Group" => RBAC,
            _ => text(subject, "apiVersion").split_once('/').map_or("", |(group, _)| group),
        };
        let group = group.to_owned();
        set(subject, "apiGroup", group);
        if subject["kind"] == "User" && subject["name"] == "*" {
            set(subject, "kind", "Group");
            set(subject, "name", "system:authenticated");
        }
    });
}
