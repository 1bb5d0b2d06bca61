//! Tests that the published test data of `k8s.io/api` round-trips through the schema unchanged. The
//! data has one object of every kind, with every field set, as JSON, YAML and protobuf.
//!
//! The data is read from Go's module cache.

use engram_schema::types::{Schema, TypeId};
use engram_schema::{Value, protobuf, typed};

const OBJECTS: &str = "k8s.io/api@v0.37.0/testdata/HEAD";

struct PublishedObject {
    name: String,
    kind: TypeId,
    json: Value,
    yaml: String,
    protobuf: Vec<u8>,
}

/// Returns the type for a file name such as `apps.v1.Deployment`,
/// `admission.k8s.io.v1.AdmissionReview` or `core.v1.Pod`.
fn kind(name: &str) -> TypeId {
    let mut parts = name.rsplitn(3, '.');
    let (kind, version, group) = (parts.next(), parts.next(), parts.next());
    let (kind, version) = kind.zip(version).expect("a file's name has three parts");
    let group = group.filter(|group| *group != "core").unwrap_or("");
    Schema::builtin().kind(group, version, kind).unwrap_or_else(|| panic!("{name} is not known"))
}

fn published() -> Vec<PublishedObject> {
    let folder = rig::go_module(OBJECTS);
    let mut found = Vec::new();
    for entry in std::fs::read_dir(&folder).expect("the folder is there") {
        let path = entry.expect("an entry").path();
        let Some(name) = path.to_str().and_then(|path| path.strip_suffix(".json")) else {
            continue;
        };
        let name = name.rsplit('/').next().expect("a path has a last part").to_owned();
        let text = |ending: &str| std::fs::read(path.with_extension(ending)).expect("a file");
        found.push(PublishedObject {
            kind: kind(&name),
            json: serde_json::from_slice(&text("json")).expect("JSON"),
            yaml: String::from_utf8(text("yaml")).expect("text"),
            protobuf: text("pb"),
            name,
        });
    }
    assert!(found.len() > 180, "{} kinds are too few", found.len());
    found
}

#[test]
#[ignore = "needs cel-tests"]
fn protobuf_of_every_kind_decodes_to_its_json_and_re_encodes_identically() {
    let schema = Schema::builtin();
    for PublishedObject { name, kind, json, protobuf, .. } in published() {
        let value = protobuf::decode_as(schema, kind, &protobuf)
            .unwrap_or_else(|error| panic!("{name}: {error}"));
        assert_eq!(value, json, "{name}");
        let written = protobuf::encode(schema, kind, &value)
            .unwrap_or_else(|error| panic!("{name}: {error}"));
        assert!(written == protobuf, "{name} is written differently");
    }
}

#[test]
#[ignore = "needs cel-tests"]
fn json_of_every_kind_is_unchanged_by_normalization_and_equals_its_yaml() {
    let schema = Schema::builtin();
    for PublishedObject { name, kind, json, yaml, .. } in published() {
        assert_eq!(typed::unknown_fields(schema, kind, &json), [""; 0], "{name}");
        assert_eq!(typed::normalize(schema, kind, json.clone()), Ok(json.clone()), "{name}");
        let read: Value = serde_saphyr::from_str(&yaml).expect("YAML");
        assert_eq!(read, json, "{name}");
    }
}
