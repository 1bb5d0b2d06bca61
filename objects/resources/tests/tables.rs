//! Compares tables with those of kube-apiserver 1.37.0. For every kind that it lists,
//! `tables/observed.json` holds the columns, and the rows of sample objects at a known time.

use api_base::tables::{Headers, IncludeObject, Printer, table};
use engram_resources::KINDS;
use jiff::Timestamp;
use serde_json::{Value, json};

const OBSERVED: &str = include_str!("tables/observed.json");
const HIDDEN_METRICS: &str = "autoscaling.alpha.kubernetes.io/metrics";

fn printer(group: &str, kind: &str) -> &'static Printer {
    &KINDS.get(group, kind).printer
}

fn observed() -> Vec<Value> {
    serde_json::from_str(OBSERVED).expect("the golden file is JSON")
}

fn text<'a>(value: &'a Value, name: &str) -> &'a str {
    value[name].as_str().unwrap_or_default()
}

fn printer_of(kind: &Value) -> &'static Printer {
    printer(text(kind, "group"), text(kind, "kind"))
}

fn render_table(kind: &Value) -> Value {
    let now: Timestamp = text(kind, "now").parse().expect("a time");
    let objects: Vec<_> = rows(kind).iter().map(|row| &row["object"]).collect();
    let list = json!({ "resourceVersion": "7", "continue": "c", "remainingItemCount": 3 });
    table(printer_of(kind), objects, &list, IncludeObject::None, Headers::Shown, now)
}

fn rows(kind: &Value) -> &[Value] {
    kind["rows"].as_array().map_or(&[], Vec::as_slice)
}

#[test]
fn columns_of_every_kind_match_kube_apiserver() {
    let kinds = observed();
    assert!(kinds.len() >= 60);
    for kind in &kinds {
        let table = render_table(kind);
        let columns = table["columnDefinitions"].as_array().expect("columns are shown").iter();
        let columns: Vec<Value> = columns
            .map(|column| {
                json!([column["name"], column["type"], column["format"], column["priority"]])
            })
            .collect();
        assert_eq!(json!(columns), kind["columns"], "{} {}", kind["group"], kind["kind"]);
    }
}

#[test]
fn cells_of_every_row_match_kube_apiserver() {
    let mut differences = Vec::new();
    let mut compared = 0;
    for kind in &observed() {
        let table = render_table(kind);
        for (actual, expected) in rows(&table).iter().zip(rows(kind)) {
            // `autoscaling/v1` hides most metrics in an annotation. Tables are made from the
            // stored form, which is v2.
            if !expected["object"]["metadata"]["annotations"][HIDDEN_METRICS].is_null() {
                continue;
            }
            compared += 1;
            if actual["cells"] != expected["cells"]
                || actual.get("conditions") != expected.get("conditions")
            {
                let (actual, expected) = (&actual["cells"], &expected["cells"]);
                differences
                    .push(format!("{}\n  Engram   {actual}\n  observed {expected}", kind["kind"]));
            }
        }
    }
    assert!(compared >= 140, "{compared} rows");
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn an_empty_object_has_a_cell_in_every_column() {
    let now = Timestamp::UNIX_EPOCH;
    for kind in &observed() {
        let printer = printer_of(kind);
        for empty in [json!({}), json!(null), json!({ "spec": 1, "status": [] })] {
            let table =
                table(printer, [&empty], &json!({}), IncludeObject::None, Headers::Shown, now);
            let cells = table["rows"][0]["cells"].as_array().map_or(0, Vec::len);
            assert_eq!(cells, printer.columns.len() + printer.extra_cells.len());
        }
    }
}

#[test]
fn include_object_controls_how_much_of_the_object_a_row_has() {
    let pod = json!({ "kind": "Pod", "metadata": { "name": "a" }, "spec": { "nodeName": "n" } });
    let row = |include| {
        let now = Timestamp::UNIX_EPOCH;
        let table =
            table(printer("", "Pod"), [&pod], &pod["metadata"], include, Headers::Hidden, now);
        assert_eq!(table["columnDefinitions"], Value::Null);
        table["rows"][0]["object"].clone()
    };
    assert_eq!(row(IncludeObject::None), Value::Null);
    assert_eq!(row(IncludeObject::Object), pod);
    let metadata = json!({
        "kind": "PartialObjectMetadata",
        "apiVersion": "meta.k8s.io/v1",
        "metadata": { "name": "a" },
    });
    assert_eq!(row(IncludeObject::Metadata), metadata);
}

#[test]
fn a_table_keeps_only_the_metadata_needed_for_pagination() {
    let kind = &observed()[0];
    let metadata = &render_table(kind)["metadata"];
    let expected = json!({ "resourceVersion": "7", "continue": "c", "remainingItemCount": 3 });
    assert_eq!(metadata, &expected);
    let single = json!({ "name": "a", "labels": {}, "resourceVersion": "9" });
    let now = Timestamp::UNIX_EPOCH;
    let table =
        table(printer("", "Pod"), [&json!({})], &single, IncludeObject::None, Headers::Shown, now);
    assert_eq!(table["metadata"], json!({ "resourceVersion": "9" }));
}

#[test]
fn only_a_list_marks_the_default_storage_class() {
    let class = json!({ "metadata": {
        "name": "a",
        "annotations": { "storageclass.kubernetes.io/is-default-class": "true" },
    }});
    let name = |metadata: &Value| {
        let printer = printer("storage.k8s.io", "StorageClass");
        let now = Timestamp::UNIX_EPOCH;
        let table = table(printer, [&class], metadata, IncludeObject::None, Headers::Shown, now);
        table["rows"][0]["cells"][0].clone()
    };
    assert_eq!(name(&json!({ "resourceVersion": "1" })), "a (default)");
    assert_eq!(name(&class["metadata"]), "a");
}

#[test]
fn a_scale_table_shows_desired_and_current_replicas() {
    let scale = json!({
        "kind": "Scale",
        "metadata": { "name": "web" },
        "spec": { "replicas": 3 },
        "status": { "replicas": 2 },
    });
    let now = Timestamp::UNIX_EPOCH;
    let printer = printer("autoscaling", "Scale");
    let table =
        table(printer, [&scale], &scale["metadata"], IncludeObject::None, Headers::Shown, now);
    assert_eq!(table["rows"][0]["cells"], json!(["web", 3, 2, "<unknown>"]));
    assert_eq!(table["columnDefinitions"][0]["format"], "");
}
