//! Matches the tolerations of a pod against the taints of a node.

use k8s_openapi::api::core::v1::{Taint, Toleration};

/// Returns whether the toleration matches the taint, regardless of `tolerationSeconds`.
pub fn tolerates(toleration: &Toleration, taint: &Taint) -> bool {
    let same = |field: &Option<String>, expected: &str| field.as_deref().unwrap_or("") == expected;
    let effect = same(&toleration.effect, "") || same(&toleration.effect, &taint.effect);
    let key = same(&toleration.key, "") || same(&toleration.key, &taint.key);
    let value = match toleration.operator.as_deref() {
        Some("Exists") => true,
        // An empty key matches all taints only with the operator `Exists`.
        _ => {
            same(&toleration.key, &taint.key)
                && same(&toleration.value, taint.value.as_deref().unwrap_or(""))
        }
    };
    effect && key && value
}
