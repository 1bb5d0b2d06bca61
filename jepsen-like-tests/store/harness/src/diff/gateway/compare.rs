//! Compares two HTTP responses, ignoring the parts that may legitimately differ.
//!
//! Must not know: how the responses were obtained.

use anyhow::{Context, Result};
use serde_json::Value;

use crate::http_client::{GatewayResponse, send_request};

const OWN_VERSION: &str = "`engram` in the response to `/version`";
const MISDIRECTED: &str = "the text of 421 Misdirected Request";

/// The entries of [`LEFT_OUT`] that must hide a difference in every run. The suite fails if one of
/// them does not.
pub(super) const ALWAYS_DIFFERENT: [&str; 2] = [OWN_VERSION, MISDIRECTED];

/// The parts that the HTTP comparison ignores, each with the reason.
pub const LEFT_OUT: &[(&str, &str)] = &[
    (OWN_VERSION, "Engram adds its own version to etcd's fields."),
    (MISDIRECTED, "The text names the program and the flag."),
    ("the order of the lines of `/readyz?verbose`", "The order is random in etcd."),
    (
        "headers other than `Content-Type`, `Grpc-Metadata-Content-Type`, `Allow`, `Location`, \
         `X-Content-Type-Options`, `WWW-Authenticate` and the CORS headers",
        "Clients do not depend on them.",
    ),
    (
        "the body of a response to a hand-made gRPC frame, except for health checks",
        "These cases test the status, and `diff` compares the bodies.",
    ),
    ("the header of a watch response", "Its revision depends on when the response was sent."),
    ("`/debug/vars` (not sent)", "The page has Go's memory statistics."),
    (
        "a JSON request that lets the server choose an ID (not sent)",
        "Both servers choose a random ID.",
    ),
];

/// The response headers that matter to clients and are therefore compared.
const HEADERS: &[&str] = &[
    "content-type",
    "grpc-metadata-content-type",
    "allow",
    "location",
    "x-content-type-options",
    "www-authenticate",
    "access-control-allow-origin",
    "access-control-allow-methods",
    "access-control-allow-headers",
];

/// Returns a description of both responses if they differ.
pub(super) fn describe_difference(
    path: &str,
    etcd_response: &GatewayResponse,
    engram_response: &GatewayResponse,
) -> Option<String> {
    let (etcd, engram) = (normalize(path, etcd_response), normalize(path, engram_response));
    (etcd != engram).then(|| format!("    etcd:   {etcd}\n    engram: {engram}"))
}

/// Returns the entry of [`ALWAYS_DIFFERENT`] that hides a difference between two responses.
pub(super) fn hidden_by(
    path: &str,
    etcd_response: &GatewayResponse,
    engram_response: &GatewayResponse,
) -> Option<&'static str> {
    match engram_response.code {
        421 if etcd_response.body != engram_response.body => Some(MISDIRECTED),
        200 if path == "/version" && engram_response.body.contains("\"engram\":") => {
            Some(OWN_VERSION)
        }
        _ => None,
    }
}

/// Formats a response as normalized text, which is equal exactly when two responses are equivalent.
fn normalize(path: &str, response: &GatewayResponse) -> String {
    let text = head(response);
    let body = match response.code {
        421 => "…".to_owned(),
        _ if path.starts_with("/readyz") && path.contains("verbose") => sorted(&response.body),
        _ => response.body.lines().map(|line| mask_line(path, line)).collect::<Vec<_>>().join("\n"),
    };
    format!("{text}\n            {body}")
}

/// Formats the status code and the compared headers of a response.
pub(crate) fn head(response: &GatewayResponse) -> String {
    let mut text = response.code.to_string();
    for name in HEADERS {
        if let Some(value) = response.header(name) {
            text.push_str(&format!(" {name}={value}"));
        }
    }
    text
}

fn sorted(body: &str) -> String {
    let mut lines: Vec<&str> = body.lines().collect();
    lines.sort_unstable();
    lines.join("\n")
}

/// Masks the server-specific values in a JSON line. Other lines are returned unchanged.
pub(super) fn mask_line(path: &str, line: &str) -> String {
    let Ok(mut value) = serde_json::from_str::<Value>(line) else { return line.to_owned() };
    mask(&mut value, path);
    value.to_string()
}

fn mask(value: &mut Value, path: &str) {
    match value {
        Value::Array(elements) => elements.iter_mut().for_each(|element| mask(element, path)),
        Value::Object(fields) => {
            if let Some(Value::Object(header)) = fields.get_mut("header") {
                for drawn in ["cluster_id", "member_id", "raft_term"] {
                    header.entry(drawn).and_modify(|id| *id = "<present>".into());
                }
            }
            if path == "/version" || path == "//version" {
                fields.remove("engram");
            }
            if path.ends_with("timetolive") {
                fields.entry("TTL").and_modify(|ttl| *ttl = sign(ttl));
            }
            for unordered in ["leases", "keys"] {
                if let Some(Value::Array(elements)) = fields.get_mut(unordered) {
                    elements.sort_by_key(Value::to_string);
                }
            }
            fields.values_mut().for_each(|field| mask(field, path));
        }
        // Compat: depending on the build, protojson puts either a normal or a non-breaking space
        // after its error prefix.
        Value::String(text) => *text = text.replace('\u{a0}', " "),
        _ => {}
    }
}

/// Reduces a remaining TTL to its sign, because the exact number of seconds depends on timing.
fn sign(ttl: &Value) -> Value {
    let seconds = ttl.as_str().and_then(|text| text.parse::<i64>().ok()).unwrap_or(0);
    Value::from(seconds.signum())
}

/// Fetches the current revision of the server at `url`.
pub(super) async fn revision(url: &str) -> Result<i64> {
    let response = send_request(url, "POST", "/v3/kv/range", "", b"{\"key\":\"cmV2\"}").await?;
    let value: Value = serde_json::from_str(&response.body)?;
    let revision = value["header"]["revision"].as_str().context("a revision")?;
    Ok(revision.parse()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generated_page_lists_everything_the_comparison_ignores() {
        rig::generated::check_table("docs/testing/etcd.md", "## HTTP requests", LEFT_OUT);
    }

    #[test]
    fn comparison_ignores_id_values_but_reports_other_differences() {
        let response =
            |body: &str| GatewayResponse { code: 200, headers: Vec::new(), body: body.to_owned() };
        let one = response(r#"{"header":{"cluster_id":"1","revision":"2"},"count":"1"}"#);
        let two = response(r#"{"header":{"revision":"2","cluster_id":"5"},"count":"1"}"#);
        assert_eq!(describe_difference("/v3/kv/range", &one, &two), None);
        for other in [
            r#"{"header":{"cluster_id":"1","revision":"2"},"count":1}"#,
            r#"{"header":{"revision":"2"},"count":"1"}"#,
        ] {
            assert!(
                describe_difference("/v3/kv/range", &one, &response(other)).is_some(),
                "{other}"
            );
        }
    }
}
