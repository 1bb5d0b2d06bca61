//! Tests that a patch cannot nest a document deeply enough to overflow the stack.

use engram_schema::patch::json_patch;
use serde_json::json;

#[test]
fn copying_a_value_into_itself_fails_at_the_depth_limit() {
    let deep = (0..80).fold(json!({}), |inner, _| json!({ "a": inner }));
    let mut operations = vec![json!({"op": "add", "path": "/m", "value": deep})];
    let mut depth = 80;
    while depth < 400_000 {
        let into = format!("/m{}", "/a".repeat(depth + 1));
        operations.push(json!({"op": "copy", "from": "/m", "path": into}));
        depth = 2 * depth + 1;
    }
    let patch = serde_json::to_vec(&operations).expect("JSON");
    assert!(patch.len() < 3 << 20, "the patch fits a body");
    let error = json_patch(&json!({}), &patch).expect_err("too deep");
    assert!(error.cause.contains("exceeded max depth"), "{error:?}");
}
