//! Tests YAML decoding against recorded results of kube-apiserver 1.37.0. `decode/yaml.json`
//! contains documents of a schemaless kind, each with its decoded value and warnings, or with its
//! error message.

use engram_schema::Value;
use engram_schema::decode::{DecodedDocument, Limits, body_summary, json, type_meta, yaml};
use proptest::prelude::*;
use serde_json::json;

const OBSERVED: &str = include_str!("decode/yaml.json");

fn observed() -> Vec<(String, Value)> {
    serde_json::from_str(OBSERVED).expect("the golden file is JSON")
}

fn read(text: &str) -> Result<DecodedDocument, String> {
    let format_error = |error: engram_schema::decode::DecodeError| {
        format!(
            "the object provided is unrecognized (must be of type Thing): {} ({})",
            error.in_body(),
            body_summary(text.as_bytes())
        )
    };
    let decoded = yaml(text.as_bytes(), Limits::default()).map_err(format_error)?;
    type_meta(&decoded.value).map_err(format_error)?;
    Ok(decoded)
}

/// Returns a document without `apiVersion`, `kind` and `metadata`, which all documents in the
/// golden file share.
fn without_common_fields(value: &Value) -> Value {
    let mut value = value.clone();
    if let Some(object) = value.as_object_mut() {
        for name in ["apiVersion", "kind", "metadata"] {
            object.remove(name);
        }
    }
    if value.is_null() { json!({}) } else { value }
}

/// Documents that Engram decodes differently from kube-apiserver, each with the reason.
const DECODED_DIFFERENTLY: &[(&str, &str)] = &[
    ("x: 9223372036854775808\n", "integers of 64 bits without a sign stay integers"),
    ("x: 18446744073709551615\n", "integers of 64 bits without a sign stay integers"),
    ("x: 123456789012345680000\n", "serde_json reads the golden file's float one bit off"),
    ("x: {a:}\n", "YAML 1.2 reads a colon before a bracket as the end of a key"),
    ("x: {1: a, \"1\": b}\n", "keys that are the same text in JSON are duplicates"),
    ("x: {c: 3, <<: *b}\n", "merged keys are not reported as duplicates"),
    ("x: {<<: [*b, *c]}\n", "merged keys are not reported as duplicates"),
    ("x: \"\u{85}\"\n", "YAML 1.2 has only CR and LF as line breaks"),
    ("x: \n|\na: \n", "an empty block scalar needs its indentation"),
];

/// Documents that Engram accepts although kube-apiserver rejects them, each with the reason.
const ACCEPTED_ONLY_BY_ENGRAM: &[(&str, &str)] = &[
    ("%FOO\n", "a directive's mark within a document is text in YAML 1.2"),
    ("x: \"\\/\"\n", "YAML 1.2 escapes slashes, as JSON does"),
    ("%YAML 1.2\n", "the YAML 1.2 version directive is supported"),
];

fn is_listed(list: &[(&str, &str)], text: &str) -> bool {
    list.iter().any(|(part, _)| text.contains(part))
}

#[test]
fn yaml_documents_decode_to_the_same_values_as_in_kube_apiserver() {
    let mut differences = Vec::new();
    let mut compared = 0;
    for (text, observed) in
        observed().iter().filter(|(text, _)| !is_listed(DECODED_DIFFERENTLY, text))
    {
        if !observed["value"].is_object() {
            continue;
        }
        compared += 1;
        match read(text) {
            Ok(actual) => {
                let expected = (&observed["value"], &observed["warnings"]);
                let actual = (without_common_fields(&actual.value), json!(actual.duplicates));
                if (&actual.0, &actual.1) != expected {
                    differences
                        .push(format!("{text:?}\n  actual   {actual:?}\n  observed {expected:?}"));
                }
            }
            Err(message) => differences.push(format!("{text:?} is rejected by Engram: {message}")),
        }
    }
    assert!(compared >= 240, "{compared} documents");
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn yaml_documents_that_kube_apiserver_rejects_are_rejected() {
    let mut accepted = Vec::new();
    let (mut rejected, mut same_message) = (0, 0);
    for (text, observed) in
        observed().iter().filter(|(text, _)| !is_listed(ACCEPTED_ONLY_BY_ENGRAM, text))
    {
        let Some(expected) = observed["message"].as_str() else { continue };
        // A valid document without a kind is rejected later, not by the decoder.
        if expected.contains("Object 'Kind' is missing") {
            continue;
        }
        match read(text) {
            Ok(decoded) => accepted.push(format!("{text:?} is read as {}", decoded.value)),
            Err(actual) => {
                rejected += 1;
                same_message += usize::from(actual == expected);
            }
        }
    }
    assert!(accepted.is_empty(), "{}", accepted.join("\n"));
    // The two parsers check for errors in a different order, so some messages differ, mostly for
    // randomly generated documents.
    assert!(same_message * 100 >= rejected * 85, "{same_message} of {rejected}");
}

#[test]
fn common_yaml_errors_have_kube_apiserver_messages() {
    let message =
        |text: &str| yaml(text.as_bytes(), Limits::default()).expect_err(text).to_string();
    assert_eq!(message("a: b: c"), "yaml: mapping values are not allowed in this context");
    assert_eq!(message("a:\n\tb: 1"), "yaml: line 2: found character that cannot start any token");
    assert_eq!(message("["), "yaml: line 1: did not find expected node content");
    assert_eq!(message("{a: 1"), "yaml: line 1: did not find expected ',' or '}'");
    assert_eq!(message("a: \"x"), "yaml: found unexpected end of stream");
    assert_eq!(message("a: &x [*x]\n"), "yaml: anchor 'x' value contains itself");
    assert_eq!(message("a: *nope"), "yaml: unknown anchor 'nope' referenced");
    assert_eq!(message("a: \u{1}"), "yaml: control characters are not allowed");
    let invalid = yaml(b"a: \xff", Limits::default()).expect_err("no UTF-8").to_string();
    assert_eq!(invalid, "yaml: invalid leading UTF-8 octet");
}

#[test]
fn byte_order_mark_selects_utf_16_or_utf_8() {
    let text = "a: \u{20ac}\u{1f600}\r\n";
    let units = || text.encode_utf16();
    let little: Vec<u8> = units().flat_map(u16::to_le_bytes).collect();
    let big: Vec<u8> = units().flat_map(u16::to_be_bytes).collect();
    let marked = |mark: &[u8], rest: &[u8]| [mark, rest].concat();
    for bytes in [
        marked(&[0xff, 0xfe], &little),
        marked(&[0xfe, 0xff], &big),
        marked(&[0xef, 0xbb, 0xbf], text.as_bytes()),
    ] {
        let decoded = yaml(&bytes, Limits::default()).expect("YAML");
        assert_eq!(decoded.value, json!({ "a": "\u{20ac}\u{1f600}" }));
    }
    let cut = yaml(&[0xff, 0xfe, b'a'], Limits::default()).expect_err("half a character");
    assert_eq!(cut.to_string(), "yaml: incomplete UTF-16 character");
    assert!(yaml(&little, Limits::default()).is_err(), "without its mark");
}

#[test]
fn duplicate_keys_are_reported_with_line_numbers() {
    let text = "a: 1\nb:\n  c: 1\n  c: 2\na: 3\n";
    let decoded = yaml(text.as_bytes(), Limits::default()).expect("YAML");
    assert_eq!(decoded.value, json!({ "a": 3, "b": { "c": 2 } }));
    let messages = ["line 4: key \"c\" already set in map", "line 5: key \"a\" already set in map"];
    assert_eq!(decoded.duplicates, messages);
}

#[test]
fn yaml_documents_after_the_first_are_ignored() {
    let decoded = yaml(b"a: 1\n---\nb: [\n", Limits::default()).expect("YAML");
    assert_eq!(decoded.value, json!({ "a": 1 }));
}

/// Builds a YAML bomb in which each list contains nine aliases of the previous list.
fn bomb(levels: usize) -> String {
    let mut text = String::from("a0: &a0 [x,x,x,x,x,x,x,x,x]\n");
    for level in 1..levels {
        let aliases = vec![format!("*a{}", level - 1); 9].join(",");
        text.push_str(&format!("a{level}: &a{level} [{aliases}]\n"));
    }
    text
}

#[test]
fn alias_bombs_are_rejected_before_expansion() {
    for levels in [5, 8, 20, 200] {
        let error = yaml(bomb(levels).as_bytes(), Limits::default()).expect_err("a bomb");
        assert_eq!(error.to_string(), "yaml: document contains excessive aliasing", "{levels}");
    }
    let modest = yaml(bomb(2).as_bytes(), Limits::default()).expect("not a bomb");
    assert_eq!(modest.value["a1"].as_array().map(Vec::len), Some(9));
}

#[test]
fn aliases_of_long_strings_count_towards_the_text_size_limit() {
    let limits = Limits { text_bytes_max: 10_000, ..Limits::default() };
    let text = format!("a: &a {}\nb: [{}]\n", "x".repeat(1000), vec!["*a"; 20].join(","));
    let error = yaml(text.as_bytes(), limits).expect_err("20,000 bytes");
    assert_eq!(error.to_string(), "yaml: document contains excessive aliasing");
}

#[test]
fn nested_anchors_count_towards_the_node_limit() {
    let limits = Limits { nodes_max: 10_000, ..Limits::default() };
    let mut text = String::new();
    for depth in 0..90 {
        text.push_str(&format!("&a{depth} ["));
    }
    text.push_str(&vec!["1"; 200].join(","));
    text.push_str(&"]".repeat(90));
    let error = yaml(text.as_bytes(), limits).expect_err("kept 90 times over");
    assert_eq!(error.to_string(), "yaml: document contains excessive aliasing");
}

#[test]
fn nesting_beyond_the_depth_limit_is_rejected() {
    let depth_max = Limits::default().depth_max;
    let nested = |depth: usize| format!("a: {}{}", "[".repeat(depth), "]".repeat(depth));
    assert!(yaml(nested(depth_max - 1).as_bytes(), Limits::default()).is_ok());
    for text in [nested(depth_max), nested(100_000), "- ".repeat(100_000), "{a: ".repeat(9_999)] {
        let error = yaml(text.as_bytes(), Limits::default()).expect_err("too deep").to_string();
        assert!(error.contains("max depth"), "{error}");
    }
    let by_alias = "a: &a [[[[1]]]]\nb: [[[[*a]]]]\n";
    let limits = Limits { depth_max: 6, ..Limits::default() };
    assert!(yaml(by_alias.as_bytes(), limits).is_err());
}

proptest! {
    #[test]
    fn yaml_decoder_never_panics_on_random_text(
        text in r##"[a-c\[\]{}:,&*!|>?%@`'"#~ \n\t0-9.\-]{0,60}"##,
    ) {
        let _ = yaml(text.as_bytes(), Limits::default());
    }

    #[test]
    fn yaml_decoder_never_panics_on_random_bytes(
        bytes in prop::collection::vec(any::<u8>(), 0..100),
    ) {
        let _ = yaml(&bytes, Limits::default());
    }

    #[test]
    fn json_text_decodes_to_the_same_value_as_yaml(
        keys in prop::collection::btree_map("[a-z]{1,8}", any::<i64>(), 0..5),
    ) {
        let text = serde_json::to_string(&json!({ "x": keys, "l": [true, null, "y"] }))
            .expect("JSON");
        let as_json = json(text.as_bytes(), Limits::default()).expect("JSON");
        prop_assert_eq!(yaml(text.as_bytes(), Limits::default()).expect("YAML"), as_json);
    }
}

/// The expected values are those of `sigs.k8s.io/yaml` 1.6.0.
#[test]
fn a_block_scalar_at_the_end_of_the_input_gains_no_line_break() {
    for (text, expected) in [
        ("a: |\n  x", "x"),
        ("a: |+\n  x", "x"),
        ("a: >\n  x\n  y", "x y"),
        ("a: |\n  x\n", "x\n"),
        ("a: |+\n  x\n  ", "x\n"),
    ] {
        let decoded = yaml(text.as_bytes(), Limits::default()).expect("YAML");
        assert_eq!(decoded.value, json!({"a": expected}), "{text:?}");
    }
}
