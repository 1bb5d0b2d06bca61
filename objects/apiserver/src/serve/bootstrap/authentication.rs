//! The ConfigMap from which extension servers learn whose certificates and headers to trust.
//!
//! Invariant: a server adds what it needs and removes nothing but expired certificates, so that
//! servers with different CAs can share a cluster while a CA is replaced.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use schema::Value;
use serde_json::json;
use x509_parser::prelude::{FromDer as _, X509Certificate};

use super::ClusterAssumptions;
use crate::registry::Registry;
use crate::registry::system_objects::{SystemObjects, SystemWrite};
use crate::status::Status;

const NAMESPACE: &str = "kube-system";
const NAME: &str = "extension-apiserver-authentication";

/// *Errors*: it could not be written.
pub(super) async fn publish(
    registry: &Registry,
    assumed: &ClusterAssumptions,
) -> Result<(), Status> {
    let Some(objects) = SystemObjects::of(registry, "", "configmaps") else { return Ok(()) };
    let old = objects.cached(Some(NAMESPACE), NAME);
    let empty = || json!({"metadata": {"name": NAME, "namespace": NAMESPACE}});
    let mut new = old.clone().unwrap_or_else(empty);
    let data = &mut new["data"];
    add_certificates(&mut data["client-ca-file"], &assumed.client_ca);
    if let Some(headers) = &assumed.request_headers {
        add_certificates(&mut data["requestheader-client-ca-file"], &headers.ca);
        add_names(&mut data["requestheader-allowed-names"], &headers.allowed_names);
        add_names(&mut data["requestheader-username-headers"], &headers.user);
        add_names(&mut data["requestheader-group-headers"], &headers.group);
        add_names(&mut data["requestheader-extra-headers-prefix"], &headers.extra_prefixes);
        if !headers.uid.is_empty() {
            add_names(&mut data["requestheader-uid-headers"], &headers.uid);
        }
    }
    let write = match old {
        None => SystemWrite::Create(new),
        Some(old) if old != new => SystemWrite::Update(new),
        Some(_) => return Ok(()),
    };
    match objects.write(write).await {
        // An administrator made it immutable, say. That must not keep the server from being ready.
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

/// The value is a JSON list in a string.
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

fn add_certificates(value: &mut Value, pem: &str) {
    let now = jiff::Timestamp::now().as_second();
    let bundles = [value.as_str().unwrap_or_default(), pem];
    let all = bundles
        .iter()
        .flat_map(|pem| CertificateDer::pem_slice_iter(pem.as_bytes()).map_while(Result::ok));
    let mut merged = String::new();
    for der in all {
        // 48 bytes are a line of 64 characters.
        let lines: String = der.chunks(48).map(|line| STANDARD.encode(line) + "\n").collect();
        let is_valid = X509Certificate::from_der(&der)
            .is_ok_and(|(_, parsed)| parsed.validity().not_after.timestamp() > now);
        if is_valid && !merged.contains(&lines) {
            merged += &format!("-----BEGIN CERTIFICATE-----\n{lines}-----END CERTIFICATE-----\n");
        }
    }
    *value = merged.into();
}
