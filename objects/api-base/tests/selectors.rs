//! Compares selector parsing with kube-apiserver 1.37.0. `selectors/observed.json` holds selectors,
//! some handwritten and many random, each with kube-apiserver's error message, or null if it was
//! accepted.

use std::collections::BTreeMap;

use engram_api_base::selector::{
    FieldLabels, FieldSelector, LabelSelector, Selector, UnknownFieldMessage,
};
use serde_json::{Value, json};

const OBSERVED: &str = include_str!("selectors/observed.json");

const POD: FieldLabels = FieldLabels {
    supported: &[
        "metadata.name",
        "metadata.namespace",
        "spec.hostNetwork",
        "spec.nodeName",
        "spec.restartPolicy",
        "spec.schedulerName",
        "spec.serviceAccountName",
        "status.nominatedNodeName",
        "status.phase",
        "status.podIP",
        "status.podIPs",
    ],
    renamed: &[("spec.host", "spec.nodeName")],
    message_style: UnknownFieldMessage::NotSupported,
};

/// Returns the selectors of one list in the golden file, each with its observed error message.
fn observed(list: &str) -> Vec<(String, Option<String>)> {
    let file: Value = serde_json::from_str(OBSERVED).expect("the golden file is JSON");
    serde_json::from_value(file[list].clone()).expect("pairs of a text and a message")
}

fn assert_observed<T: std::fmt::Display + PartialEq + std::fmt::Debug, E: std::fmt::Display>(
    list: &str,
    parse: impl Fn(&str) -> Result<T, E>,
) {
    let mut differences = Vec::new();
    let mut accepted = 0;
    for (text, message) in observed(list) {
        match parse(&text) {
            Ok(selector) => {
                accepted += 1;
                let printed = selector.to_string();
                match parse(&printed) {
                    Ok(again) => assert_eq!(again, selector, "{text} printed as {printed}"),
                    Err(error) => panic!("{text} printed as {printed}: {error}"),
                }
                if let Some(message) = message {
                    differences.push(format!("{text:?} is accepted, but should fail: {message}"));
                }
            }
            Err(error) if Some(error.to_string()) == message => {}
            Err(error) => differences.push(format!(
                "{text:?}\n  Engram   {error}\n  observed {}",
                message.unwrap_or_default()
            )),
        }
    }
    assert!(accepted >= 25, "{accepted} texts are read");
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn label_selector_parsing_matches_kube_apiserver() {
    assert_observed("labels", LabelSelector::parse);
}

#[test]
fn field_selector_parsing_matches_kube_apiserver() {
    assert_observed("fields", |text| FieldSelector::parse(text, &POD));
}

#[test]
fn unsupported_selector_fields_get_the_kind_specific_error_message() {
    let file: Value = serde_json::from_str(OBSERVED).expect("the golden file is JSON");
    let style_of = |kind: &str| match kind {
        "Job" => UnknownFieldMessage::NotSupportedForKind("Job"),
        "ConfigMap" => UnknownFieldMessage::OnlyMetadata,
        "ResourceSlice" => {
            UnknownFieldMessage::NotSupportedFor("resource.k8s.io/v1, Kind=ResourceSlice")
        }
        _ => UnknownFieldMessage::NotSupported,
    };
    for row in file["unknown"].as_array().into_iter().flatten() {
        let [kind, text, message] = [0, 1, 2].map(|i| row[i].as_str().unwrap_or_default());
        let by = FieldLabels { supported: &[], renamed: &[], message_style: style_of(kind) };
        let error = FieldSelector::parse(text, &by).expect_err("the field is not supported");
        assert_eq!(error.to_string(), message, "{kind}");
    }
}

/// Returns the names of the sample label maps that a selector matches.
fn selected(text: &str) -> Vec<&'static str> {
    let selector = LabelSelector::parse(text).expect("a selector");
    let maps = [
        ("none", json!({})),
        ("a=1", json!({ "a": "1" })),
        ("a=2", json!({ "a": "2" })),
        ("a=x,b", json!({ "a": "x", "b": "" })),
    ];
    maps.iter().filter(|(_, labels)| selector.matches(labels)).map(|(name, _)| *name).collect()
}

#[test]
fn labels_are_matched_by_every_operator() {
    assert_eq!(selected(""), ["none", "a=1", "a=2", "a=x,b"]);
    assert_eq!(selected("a=1"), ["a=1"]);
    assert_eq!(selected("a==2"), ["a=2"]);
    assert_eq!(selected("a!=1"), ["none", "a=2", "a=x,b"]);
    assert_eq!(selected("a in (1,x)"), ["a=1", "a=x,b"]);
    assert_eq!(selected("a notin (1,x)"), ["none", "a=2"]);
    assert_eq!(selected("a"), ["a=1", "a=2", "a=x,b"]);
    assert_eq!(selected("!a"), ["none"]);
    assert_eq!(selected("a>1"), ["a=2"]);
    assert_eq!(selected("a<2"), ["a=1"]);
    assert_eq!(selected("b="), ["a=x,b"]);
    assert_eq!(selected("a=1,b"), Vec::<&str>::new());
}

#[test]
fn label_selectors_print_sorted_by_key_with_sorted_values() {
    let printed = |text: &str| LabelSelector::parse(text).expect("a selector").to_string();
    assert_eq!(printed("z=1, a in ( c,b , b ),!m"), "a in (b,c),!m,z=1");
    assert_eq!(printed("x notin (),y==q,w!=e,v>4"), "v>4,w!=e,x notin (),y==q");
}

#[test]
fn an_absent_label_selector_selects_nothing_and_an_empty_one_everything() {
    let of = |object: Value| LabelSelector::from_object(&object).expect("a selector");
    let labels: BTreeMap<String, String> = BTreeMap::from([("a".to_owned(), "b".to_owned())]);
    assert!(!of(Value::Null).matches(&labels));
    assert!(!of(Value::Null).is_everything());
    assert!(of(json!({})).matches(&labels) && of(json!({})).is_everything());
    let selector = of(json!({
        "matchLabels": { "z": "1" },
        "matchExpressions": [{ "key": "a", "operator": "In", "values": ["c", "b"] }],
    }));
    assert_eq!(selector.to_string(), "a in (b,c),z=1");
    let wrong = json!({ "matchExpressions": [{ "key": "a", "operator": "Near" }] });
    let error = LabelSelector::from_object(&wrong).expect_err("no such operator");
    assert_eq!(error.to_string(), "\"Near\" is not a valid label selector operator");
}

#[test]
fn field_selectors_treat_an_absent_field_as_the_empty_string() {
    let fields = [("spec.nodeName", "n"), ("status.phase", "")];
    let matches =
        |text: &str| FieldSelector::parse(text, &POD).expect("a selector").matches(&fields);
    assert!(matches("spec.nodeName=n") && !matches("spec.nodeName!=n"));
    assert!(matches("status.phase=") && matches("status.podIP="));
    assert!(!matches("status.podIP!="));
    assert!(matches("spec.host=n"), "a renamed field is looked up by its stored name");
    assert!(!matches("spec.nodeName=n,status.phase=Running"));
}

#[test]
fn field_selector_reports_the_exact_value_that_it_requires() {
    let required = |text: &str| {
        let selector = FieldSelector::parse(text, &POD).expect("a selector");
        selector.required("metadata.name").map(str::to_owned)
    };
    assert_eq!(required("status.phase=x,metadata.name=a"), Some("a".to_owned()));
    assert_eq!(required("metadata.name!=a"), None);
    assert_eq!(required(""), None);
}

#[test]
fn a_selector_matches_only_if_both_labels_and_fields_match() {
    let selector = Selector::parse("a=1", "metadata.name=x", &POD).expect("a selector");
    let labels = json!({ "a": "1" });
    assert!(selector.matches(&labels, &[("metadata.name", "x")]));
    assert!(!selector.matches(&labels, &[("metadata.name", "y")]));
    assert!(!selector.matches(&json!(null), &[("metadata.name", "x")]));
    assert!(Selector::default().is_everything() && !selector.is_everything());
    let error = Selector::parse("-", "-", &POD).expect_err("both are wrong");
    assert!(error.to_string().starts_with("unable to parse requirement"), "labels come first");
}
