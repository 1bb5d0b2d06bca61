//! The types of Secret that controllers read. The informer drops the data of all others.

use k8s_openapi::api::core::v1::Secret;

/// Reports whether a Secret holds the token of a ServiceAccount.
pub fn is_token(secret: &Secret) -> bool {
    secret.type_.as_deref() == Some("kubernetes.io/service-account-token")
}

/// Reports whether a Secret holds a bootstrap token.
pub fn is_bootstrap_token(secret: &Secret) -> bool {
    secret.type_.as_deref() == Some("bootstrap.kubernetes.io/token")
        && secret.metadata.namespace.as_deref() == Some("kube-system")
}
