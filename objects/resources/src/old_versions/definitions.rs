//! Converts CustomResourceDefinitions from `v1beta1`, the version in which kube-apiserver stores
//! all of them.

use api_base::validation::edit::{each, fill, fill_zero, set, with};
use schema::Value;
use serde_json::json;

use super::{rename, take};

/// The fields that `v1beta1` holds once in `spec` when they are the same for all versions, each
/// with its per-version name.
const SHARED: [(&str, &str); 4] = [
    ("validation", "schema"),
    ("subresources", "subresources"),
    ("additionalPrinterColumns", "additionalPrinterColumns"),
    ("selectableFields", "selectableFields"),
];

pub(super) fn convert(definition: &mut Value) {
    with(definition, "spec", |spec| {
        fill_zero(spec, "scope", "Namespaced");
        fill(spec, "preserveUnknownFields", true);
        if let Some(name) = take(spec, "version") {
            fill_zero(spec, "versions", json!([{"name": name, "served": true, "storage": true}]));
        }
        for (shared, own) in SHARED {
            if let Some(value) = take(spec, shared) {
                each(spec, "versions", |version| set(version, own, value.clone()));
            }
        }
        each(spec, "versions", |version| {
            each(version, "additionalPrinterColumns", |it| rename(it, "JSONPath", "jsonPath"));
        });
        with(spec, "conversion", move_webhook);
    });
}

fn move_webhook(conversion: &mut Value) {
    if conversion["strategy"] == "Webhook" {
        fill_zero(conversion, "conversionReviewVersions", json!(["v1beta1"]));
    }
    let client = take(conversion, "webhookClientConfig");
    let versions = take(conversion, "conversionReviewVersions");
    if client.is_some() || versions.is_some() {
        let webhook = json!({"clientConfig": client, "conversionReviewVersions": versions});
        set(conversion, "webhook", webhook);
    }
}
