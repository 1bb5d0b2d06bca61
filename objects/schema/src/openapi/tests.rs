//! Tests the parts of the OpenAPI documents that clients rely on.

use super::*;

/// Returns the documents of the built-in resources.
fn builtin() -> &'static OpenApi {
    static DOCUMENTS: OnceLock<OpenApi> = OnceLock::new();
    DOCUMENTS.get_or_init(|| OpenApi::new(&DescribedResource::all_of(Schema::builtin()), None))
}

fn document(path: &str) -> Option<Document> {
    builtin().document(path)
}

fn parsed(path: &str) -> Value {
    serde_json::from_slice(&document(path).expect(path).bytes).expect("JSON")
}

#[test]
fn the_index_names_every_group_version_with_its_hash() {
    let index: Value = serde_json::from_slice(&builtin().index().bytes).expect("JSON");
    let index_paths = index["paths"].as_object().expect("paths");
    for resource in Schema::builtin().resources() {
        let path = paths::root(&resource.group, &resource.version);
        assert!(index_paths.contains_key(path.trim_matches('/')), "{path}");
    }
    assert!(["api", "apis", "apis/apps"].iter().all(|path| index_paths.contains_key(*path)));
    let apps = document("apis/apps/v1").expect("a document");
    assert_eq!(index_paths["apis/apps/v1"]["serverRelativeURL"], apps.url.as_str());
    assert_eq!(apps.url, format!("/openapi/v3/apis/apps/v1?hash={}", apps.hash));
    assert!(document("apis/apps/v9").is_none() && document("").is_none());
}

#[test]
fn documents_are_built_once_and_shared() {
    let (once, twice) = (document("api/v1").expect("one"), document("api/v1").expect("one"));
    assert_eq!(once.bytes.as_ptr(), twice.bytes.as_ptr());
    assert_ne!(once.hash, document("apis/apps/v1").expect("another").hash);
}

#[test]
fn every_patch_operation_lists_field_validation_and_dry_run() {
    let mut patches = 0;
    for path in builtin().documents.keys() {
        for (name, item) in parsed(path)["paths"].as_object().expect("paths") {
            let Some(patch) = item.get("patch") else { continue };
            if patch["x-kubernetes-action"] == "connect" {
                continue;
            }
            let has = |wanted: &str| {
                let parameters = patch["parameters"].as_array().expect("parameters");
                parameters.iter().any(|parameter| parameter["name"] == wanted)
            };
            assert!(has("fieldValidation") && has("dryRun"), "{name}");
            assert!(patch["x-kubernetes-group-version-kind"]["kind"].is_string(), "{name}");
            patches += 1;
        }
    }
    assert!(patches > 90, "{patches}");
}

#[test]
fn every_reference_has_its_schema() {
    fn references<'value>(value: &'value Value, found: &mut Vec<&'value str>) {
        match value {
            Value::Object(map) => {
                found.extend(map.get("$ref").and_then(Value::as_str));
                map.values().for_each(|inner| references(inner, found));
            }
            Value::Array(items) => items.iter().for_each(|inner| references(inner, found)),
            _ => {}
        }
    }
    for path in builtin().documents.keys() {
        let document = parsed(path);
        let mut found = Vec::new();
        references(&document, &mut found);
        for reference in found {
            let pointer = reference.trim_start_matches('#');
            assert!(document.pointer(pointer).is_some(), "{path}: {reference}");
        }
    }
}

#[test]
fn cron_job_schema_is_published_in_v1_and_v1beta1() {
    for version in ["v1", "v1beta1"] {
        let document = parsed(&format!("apis/batch/{version}"));
        let cron_job = &document["components"]["schemas"]["io.k8s.api.batch.v1.CronJob"];
        let kinds = &cron_job["x-kubernetes-group-version-kind"];
        let expected = json!({"group": "batch", "version": version, "kind": "CronJob"});
        assert!(kinds.as_array().expect("kinds").contains(&expected), "{version}");
    }
}

#[test]
fn v2_protobuf_document_contains_the_expected_definitions() {
    /// Returns the first length-delimited protobuf field with this number.
    fn field(mut message: &[u8], tag: u64) -> Option<&[u8]> {
        let number = |message: &mut &[u8]| {
            let mut found = 0;
            for shift in (0..).step_by(7) {
                let (first, rest) = message.split_first()?;
                *message = rest;
                found |= u64::from(first & 0x7f) << shift;
                if first & 0x80 == 0 {
                    break;
                }
            }
            Some(found)
        };
        loop {
            let key = number(&mut message)?;
            let length = number(&mut message)?;
            if key & 7 == 2 {
                let (value, rest) = message.split_at(usize::try_from(length).ok()?);
                if key >> 3 == tag {
                    return Some(value);
                }
                message = rest;
            }
        }
    }
    /// Returns the value of a named entry in a gnostic map.
    fn member<'bytes>(mut map: &'bytes [u8], name: &str) -> Option<&'bytes [u8]> {
        loop {
            let entry = field(map, 1)?;
            if field(entry, 1)? == name.as_bytes() {
                return field(entry, 2);
            }
            let at = entry.as_ptr_range().end as usize - map.as_ptr() as usize;
            map = &map[at..];
        }
    }
    let bytes = builtin().document_v2_protobuf();
    assert_eq!(field(&bytes, 1), Some(&b"2.0"[..]));
    let definitions = field(&bytes, 9).expect("definitions");
    let pod = member(definitions, "io.k8s.api.core.v1.Pod").expect("a definition");
    let spec = member(field(pod, 25).expect("properties"), "spec").expect("a property");
    assert_eq!(field(spec, 1), Some(&b"#/definitions/io.k8s.api.core.v1.PodSpec"[..]));
    let kinds = field(field(pod, 31).expect("an extension"), 2).expect("its value");
    let kinds: Value = serde_json::from_slice(field(kinds, 2).expect("text")).expect("JSON");
    assert_eq!(kinds[0]["kind"], "Pod");
}

#[test]
fn the_fields_of_metadata_are_described() {
    let schemas = &parsed("apis/batch/v1")["components"]["schemas"];
    let fields = &schemas["io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta"]["properties"];
    for (name, field) in fields.as_object().expect("fields") {
        assert!(field["description"].is_string() || name == "selfLink", "{name}");
    }
}
