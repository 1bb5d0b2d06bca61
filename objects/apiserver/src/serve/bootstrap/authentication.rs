//! Publishes the ConfigMap from which extension servers learn which client certificates and headers
//! to trust.
//!
//! Invariant: a server adds its own entries and removes only expired certificates, so that servers
//! with different CAs can share a cluster during a CA rotation. The exception is a CA with which
//! extension servers would take users for proxies.

use api_base::access::front_proxy::RequestHeaders;
use api_base::status::Status;
use credentials::certificate::validity;
use credentials::{TrustedCertificates, pem};
use registry::Registry;
use registry::system_objects::{SystemObjects, SystemWrite};
use schema::Value;
use serde_json::json;

use super::ClusterAssumptions;

const NAMESPACE: &str = "kube-system";
const NAME: &str = "extension-apiserver-authentication";

/// Creates or updates the ConfigMap. *Errors*: the ConfigMap could not be written.
pub(super) async fn publish(
    registry: &Registry,
    assumed: &ClusterAssumptions,
) -> Result<(), Status> {
    let Some(objects) = SystemObjects::for_resource(registry, "", "configmaps") else {
        return Ok(());
    };
    let old = objects.get(Some(NAMESPACE), NAME).await?;
    let empty = || json!({"metadata": {"name": NAME, "namespace": NAMESPACE}});
    let mut new = old.clone().unwrap_or_else(empty);
    let data = &mut new["data"];
    let users = assumed.client_cas.users.current();
    add_certificates(&mut data["client-ca-file"], &users.to_pem());
    if let Some(headers) = &assumed.request_headers {
        let cas = assumed.client_cas.proxies.current().to_pem();
        add_certificates(&mut data["requestheader-client-ca-file"], &cas);
        add_names(&mut data["requestheader-allowed-names"], &headers.allowed_names);
        if data["requestheader-allowed-names"] == "[]" {
            remove_ambiguous_cas(&mut data["requestheader-client-ca-file"], headers, &users);
        }
        add_names(&mut data["requestheader-username-headers"], &headers.user);
        add_names(&mut data["requestheader-group-headers"], &headers.group);
        add_names(&mut data["requestheader-extra-headers-prefix"], &headers.extra_prefixes);
        if !headers.uid.is_empty() {
            add_names(&mut data["requestheader-uid-headers"], &headers.uid);
        }
    }
    data.as_object_mut().into_iter().for_each(|data| data.retain(|_, value| !value.is_null()));
    let write = match old {
        None => SystemWrite::Create(new),
        Some(old) if old != new => SystemWrite::Update(new),
        Some(_) => return Ok(()),
    };
    match objects.write(write).await {
        // For example, an administrator made the ConfigMap immutable. That must not keep the server
        // from becoming ready.
        Err(status) if status.code == 422 => {
            tracing::warn!(
                error = status.message,
                "failed to publish the CAs for extension servers"
            );
            Ok(())
        }
        result => result,
    }
}

/// Removes the CAs of proxies that also trust users. They come from a file that has changed since
/// the start, or from the former settings of a server.
fn remove_ambiguous_cas(value: &mut Value, headers: &RequestHeaders, users: &TrustedCertificates) {
    let all = pem::certificates(value.as_str().unwrap_or_default().as_bytes()).unwrap_or_default();
    let (ambiguous, kept): (Vec<_>, Vec<_>) = all.into_iter().partition(|ca| {
        headers.is_ambiguous(users, &TrustedCertificates::new(std::slice::from_ref(ca)))
    });
    if !ambiguous.is_empty() {
        tracing::error!(
            advice = "set --requestheader-allowed-names, or give the front proxy its own CA",
            "a CA of the front proxy also trusts users, and is withheld from extension servers"
        );
        *value = TrustedCertificates::new(&kept).to_pem().into();
    }
}

/// Adds the missing names to `value`, which is a JSON list encoded in a string.
fn add_names(value: &mut Value, names: &[String]) {
    let known = serde_json::from_str(value.as_str().unwrap_or_default());
    let mut all: Vec<String> = known.unwrap_or_default();
    for name in names {
        if !all.contains(name) {
            all.push(name.clone());
        }
    }
    *value = json!(all).to_string().into();
}

fn add_certificates(value: &mut Value, added: &str) {
    let now = jiff::Timestamp::now().as_second();
    let bundles = [value.as_str().unwrap_or_default(), added];
    let mut merged = String::new();
    for block in bundles.iter().flat_map(|bundle| pem::blocks(bundle.as_bytes()).flatten()) {
        let text = pem::encode("CERTIFICATE", &block.contents);
        if validity(&block.contents).is_some_and(|it| it.end > now) && !merged.contains(&text) {
            merged += &text;
        }
    }
    // Compat: a server without a client CA omits this entry.
    *value = if merged.is_empty() { Value::Null } else { merged.into() };
}
