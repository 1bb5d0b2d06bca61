//! Tests patches against recorded responses of kube-apiserver 1.37.0 in `patches/*.json`.
//! `strategic.json` patches built-in kinds. `plain.json` patches the field `x` of a schemaless
//! object, so that only the patch affects the result.

use engram_schema::Value;
use engram_schema::patch::{
    Patch, PatchError, PatchErrorClass, json_patch, merge_patch, strategic,
};
use engram_schema::types::{Schema, Shape, TypeId};
use proptest::prelude::*;
use serde_json::json;
use values::quote::quoted;

const PLAIN: &str = include_str!("patches/plain.json");
const STRATEGIC: &str = include_str!("patches/strategic.json");

fn file(text: &str) -> Value {
    serde_json::from_str(text).expect("the golden files are JSON")
}

fn cases(file: &Value) -> &[Value] {
    file["cases"].as_array().expect("a golden file has cases")
}

fn text<'a>(case: &'a Value, name: &str) -> &'a str {
    case[name].as_str().unwrap_or_default()
}

fn code(class: &PatchErrorClass) -> u16 {
    match class {
        PatchErrorClass::BadRequest => 400,
        PatchErrorClass::Unprocessable
        | PatchErrorClass::TestFailed
        | PatchErrorClass::Invalid { .. } => 422,
        PatchErrorClass::TooLarge => 413,
        PatchErrorClass::Internal => 500,
    }
}

/// Returns the response message that the API server builds for a patch error.
fn message(error: &PatchError) -> String {
    match &error.class {
        PatchErrorClass::Invalid { value } => {
            format!(" \"\" is invalid: patch: Invalid value: {}: {}", quoted(value), error.message)
        }
        _ => error.message.clone(),
    }
}

/// Describes the difference between an outcome and the recorded response, if there is one.
fn difference(case: &Value, outcome: Result<Value, PatchError>) -> Option<String> {
    let name = text(case, "name");
    let observed = case["code"].as_u64().unwrap_or_default();
    match outcome {
        Ok(value) if observed < 300 => (value != case["result"])
            .then(|| format!("{name}:\n  actual   {value}\n  observed {}", case["result"])),
        Ok(value) => Some(format!("{name}: got {value}, expected error: {}", case["message"])),
        Err(error) => {
            let actual = (u64::from(code(&error.class)), message(&error));
            let expected = (observed, text(case, "message").to_owned());
            (actual != expected)
                .then(|| format!("{name}:\n  actual   {actual:?}\n  observed {expected:?}"))
        }
    }
}

fn assert_none(differences: Vec<String>) {
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn json_and_merge_patches_match_kube_apiserver() {
    let file = file(PLAIN);
    let document = json!({ "kind": "Thing", "x": file["document"] });
    let outcome = |case: &Value| {
        let patch = text(case, "patch").as_bytes();
        let patched = match text(case, "how") {
            "merge" => merge_patch(&document, patch),
            _ => json_patch(&document, patch),
        };
        patched.map(|patched| patched["x"].clone())
    };
    assert!(cases(&file).len() >= 80);
    // Skip the float case: the recording server, which has no type for the field, writes 1e2
    // as 100.
    let differ = cases(&file).iter().filter(|case| text(case, "name") != "merge: a float");
    assert_none(differ.filter_map(|case| difference(case, outcome(case))).collect());
}

/// Clients see the cause when the patch of a webhook or a policy does not apply.
#[test]
fn the_cause_of_a_failed_json_patch_is_that_of_kubernetes() {
    let mut differences = Vec::new();
    for line in include_str!("patches/causes.txt").lines().filter(|line| !line.starts_with('#')) {
        let (operation, expected) = line.split_once(" => ").expect("an operation and a cause");
        let document = json!({"list": [1], "text": "a", "none": null});
        let result = json_patch(&document, format!("[{operation}]").as_bytes());
        let actual = result.map_or_else(|error| error.cause, |patched| patched.to_string());
        if actual != expected {
            differences.push(format!("{line}\n  actual {actual}"));
        }
    }
    assert_none(differences);
}

#[test]
fn strategic_merge_patches_match_kube_apiserver() {
    let file = file(STRATEGIC);
    let schema = Schema::builtin();
    let outcome = |case: &Value| {
        let (kind, document) = target(schema, &file, case);
        let patched = Patch::strategic(text(case, "patch").as_bytes())?.apply(
            schema,
            kind,
            document.clone(),
        )?;
        Ok(strip_unknown_and_empty(schema, &Shape::Object(kind), patched))
    };
    assert!(cases(&file).len() >= 90);
    let mut differences = Vec::new();
    for case in cases(&file) {
        let mut case = case.clone();
        if case["result"].is_object() {
            let (kind, _) = target(schema, &file, &case);
            case["result"] =
                strip_unknown_and_empty(schema, &Shape::Object(kind), case["result"].take());
        }
        differences.extend(difference(&case, outcome(&case)));
    }
    assert_none(differences);
}

/// Returns the kind and the document that a test case patches.
fn target<'a>(schema: &Schema, file: &'a Value, case: &Value) -> (TypeId, &'a Value) {
    let document = &file["documents"][text(case, "kind")];
    let (group, version) =
        text(document, "apiVersion").split_once('/').unwrap_or(("", text(document, "apiVersion")));
    let kind = schema.kind(group, version, text(document, "kind")).expect("a built-in kind");
    (kind, document)
}

/// Removes unknown fields, nulls and empty collections from a value. The normalization that follows
/// a patch handles those, so the comparison ignores them.
fn strip_unknown_and_empty(schema: &Schema, shape: &Shape, value: Value) -> Value {
    let is_non_empty = |value: &Value| match value {
        Value::Null => false,
        Value::Object(object) => !object.is_empty(),
        Value::Array(items) => !items.is_empty(),
        _ => true,
    };
    match (shape, value) {
        (Shape::Object(id), Value::Object(object)) => {
            let of = |name: &str| schema.get(*id).field(name).map(|field| &field.shape);
            let member = |(name, value): (String, Value)| {
                let value = strip_unknown_and_empty(schema, of(&name)?, value);
                is_non_empty(&value).then_some((name, value))
            };
            object.into_iter().filter_map(member).collect()
        }
        (Shape::List(element), Value::Array(items)) => {
            items.into_iter().map(|item| strip_unknown_and_empty(schema, element, item)).collect()
        }
        (_, value) => value,
    }
}

#[test]
fn patch_warnings_match_kube_apiserver() {
    for case in cases(&file(PLAIN)).iter().chain(cases(&file(STRATEGIC))) {
        let observed: Vec<_> = case["warnings"].as_array().into_iter().flatten().collect();
        let about_patch = |warning: &&&Value| {
            let warning = warning.as_str().unwrap_or_default();
            warning.starts_with("json patch") || warning.starts_with("duplicate field")
        };
        let observed: Vec<_> = observed.iter().filter(about_patch).collect();
        let patch = text(case, "patch").as_bytes();
        let read = match text(case, "how") {
            "json" => Patch::json(patch),
            "merge" => Patch::merge(patch),
            _ => Patch::strategic(patch),
        };
        for warning in read.map(|patch| patch.warnings).unwrap_or_default() {
            assert!(observed.iter().any(|w| w.as_str() == Some(&warning)), "{case}: {warning}");
        }
    }
}

fn operations(one: &str, times: usize) -> String {
    format!("[{}]", vec![one; times].join(","))
}

#[test]
fn json_patches_have_ten_thousand_operations_at_most() {
    let test = r#"{"op":"test","path":"/a","value":1}"#;
    let document = json!({ "a": 1 });
    assert_eq!(json_patch(&document, operations(test, 10_000).as_bytes()), Ok(document.clone()));
    let error = json_patch(&document, operations(test, 10_001).as_bytes()).expect_err("too many");
    assert_eq!(error.class, PatchErrorClass::TooLarge);
    assert_eq!(
        error.message,
        "Request entity too large: The allowed maximum operations in a JSON patch is 10000, got \
         10001"
    );
}

#[test]
fn total_size_of_json_patch_copies_is_limited() {
    let document = json!({ "a": "x".repeat(1 << 20), "l": [] });
    let copy = r#"{"op":"copy","from":"/a","path":"/l/-"}"#;
    assert!(json_patch(&document, operations(copy, 2).as_bytes()).is_ok());
    let error = json_patch(&document, operations(copy, 3).as_bytes()).expect_err("over 3 MiB");
    assert_eq!(error.class, PatchErrorClass::Unprocessable);
    // Each copy doubles the list, so forty copies would take a terabyte.
    let double = r#"{"op":"copy","from":"/l","path":"/l/-"}"#;
    let grown = json!({ "l": ["x"] });
    assert!(json_patch(&grown, operations(double, 40).as_bytes()).is_err());
}

#[test]
fn merging_long_lists_does_not_take_quadratic_time() {
    let schema = Schema::builtin();
    let kind = schema.kind("", "v1", "ConfigMap").expect("a built-in kind");
    let names = |from: usize| (from..from + 20_000).map(|i| format!("a.b/{i}")).collect::<Vec<_>>();
    let owners = |from: usize| -> Vec<Value> {
        (from..from + 20_000).map(|i| json!({ "uid": i.to_string() })).collect()
    };
    let metadata =
        |from: usize| json!({ "finalizers": names(from), "ownerReferences": owners(from) });
    let document = json!({ "metadata": metadata(0) });
    let patch = json!({ "metadata": metadata(10_000) }).to_string();
    let began = std::time::Instant::now();
    let merged = strategic(schema, kind, &document, patch.as_bytes()).expect("a patch");
    for list in ["finalizers", "ownerReferences"] {
        assert_eq!(merged["metadata"][list].as_array().map(Vec::len), Some(30_000), "{list}");
    }
    assert!(began.elapsed() < std::time::Duration::from_secs(30), "{:?}", began.elapsed());
}

fn any_json() -> impl Strategy<Value = Value> {
    const KEYS: &str = "a|b|name|finalizers|metadata|spec|template|containers|ports|\\$patch|\
        \\$retainKeys|\\$setElementOrder/finalizers|\\$deleteFromPrimitiveList/finalizers";
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<i8>().prop_map(Value::from),
        "a|b|delete|replace|merge".prop_map(Value::from),
    ];
    leaf.prop_recursive(5, 40, 5, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..4).prop_map(Value::from),
            prop::collection::btree_map(KEYS, inner, 0..5)
                .prop_map(|map| map.into_iter().collect()),
        ]
    })
}

proptest! {
    #[test]
    fn random_patches_never_panic(document in any_json(), patch in any_json()) {
        let schema = Schema::builtin();
        let kind = schema.kind("apps", "v1", "Deployment").expect("a built-in kind");
        let text = patch.to_string();
        let _ = strategic(schema, kind, &document, text.as_bytes());
        let _ = merge_patch(&document, text.as_bytes());
        let _ = json_patch(&document, text.as_bytes());
    }

    #[test]
    fn merge_patch_is_idempotent(document in any_json(), patch in any_json()) {
        prop_assume!(patch.is_object());
        let text = patch.to_string();
        let once = merge_patch(&document, text.as_bytes()).expect("an object");
        let twice = merge_patch(&once, text.as_bytes()).expect("an object");
        prop_assert_eq!(once, twice);
    }
}
