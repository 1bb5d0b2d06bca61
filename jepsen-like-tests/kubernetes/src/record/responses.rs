//! Formats a response as the lines of a recorded case, and compares such lines.
//!
//! Invariant: values that differ between runs (UIDs, times, long texts) are normalized.

use anyhow::{Context, Result};
use http::HeaderMap;
use serde_json::Value;

use super::changes::value_at;
use crate::client::ApiHttpResponse;

/// The placeholder that replaces every UID.
const UID: &str = "uid-0";
/// The placeholder that replaces the current time in a response.
const NOW: &str = "2020-01-01T00:00:00Z";
/// The prefix of the volume that the ServiceAccount plugin adds to a pod.
const TOKEN_VOLUME: &str = "kube-api-access-";
/// The length in bytes from which a quoted string is truncated.
const LONG_BYTES: usize = 200;
/// The number of bytes kept from a truncated string.
const CUT_BYTES: usize = 19;
/// The metadata fields that the server sets, which differ between runs.
const GIVEN: [&str; 5] =
    ["uid", "resourceVersion", "generation", "creationTimestamp", "managedFields"];

/// The part of a returned object that a case compares.
#[derive(Debug, Clone, Copy)]
pub(super) enum ComparedPart<'a> {
    Nothing,
    Object,
    /// Paths, separated by spaces.
    Fields(&'a str),
}

/// Returns the lines that represent a response.
pub(super) fn format_response(
    response: &ApiHttpResponse,
    part: ComparedPart<'_>,
) -> Result<Vec<String>> {
    let text = String::from_utf8_lossy(&response.body);
    let reply = body(response).unwrap_or_else(|_| Value::from(&*text));
    if !response.status.is_success() {
        let message = reply["message"].as_str().unwrap_or(&text);
        return Ok(match reply["details"]["causes"].as_array() {
            Some(causes) if !causes.is_empty() => causes.iter().map(format_cause).collect(),
            _ => vec![first_line(&format!("{} {message}", response.status.as_u16()))],
        });
    }
    let result = match part {
        ComparedPart::Nothing => "ok".to_owned(),
        ComparedPart::Object => format_object(reply),
        ComparedPart::Fields(paths) => {
            let values = paths.split(' ').map(|path| value_at(&reply, path).cloned());
            normalize(&values.collect::<Result<Value>>()?, &reply["metadata"]["creationTimestamp"])
        }
    };
    let warnings = warnings(&response.headers).map(|text| format!("warning {text}"));
    Ok([result].into_iter().chain(warnings).collect())
}

/// Returns the lines that only one side has. Their order does not count, because kube-apiserver
/// returns some lines in the order of a Go map, which varies between runs.
pub(super) fn compare(recorded: &[String], response: &[String]) -> Vec<String> {
    let parse = |line: &str| serde_json::from_str(line).unwrap_or_else(|_| Value::from(line));
    let mut surplus: Vec<&String> = response.iter().collect();
    let mut differences = Vec::new();
    for line in recorded {
        match surplus.iter().position(|other| parse(other) == parse(line)) {
            Some(index) => _ = surplus.remove(index),
            None => differences.push(format!("- {line}")),
        }
    }
    differences.extend(surplus.iter().map(|line| format!("+ {line}")));
    differences
}

pub(super) fn body(response: &ApiHttpResponse) -> Result<Value> {
    serde_json::from_slice(&response.body)
        .with_context(|| String::from_utf8_lossy(&response.body).into_owned())
}

/// Formats a status cause as one line.
fn format_cause(cause: &Value) -> String {
    let text = |name: &str| cause[name].as_str().unwrap_or_default();
    first_line(&format!("{} {}: {}", text("reason"), text("field"), text("message")))
}

fn first_line(message: &str) -> String {
    shortened(&with_one_uid(message.lines().next().unwrap_or_default()))
}

/// Truncates long quoted strings.
fn shortened(line: &str) -> String {
    let quoted = line.split('"').enumerate().map(|(index, part)| match index % 2 {
        1 if part.len() >= LONG_BYTES => {
            format!("{}...", &part[..part.floor_char_boundary(CUT_BYTES)])
        }
        _ => part.to_owned(),
    });
    quoted.collect::<Vec<_>>().join("\"")
}

/// Replaces every UID with the same placeholder.
fn with_one_uid(text: &str) -> String {
    let mut rest = text;
    let mut written = String::new();
    while let Some(next) = rest.chars().next() {
        let found = rest.get(..36).filter(|word| is_uid(word));
        let step = if found.is_some() { 36 } else { next.len_utf8() };
        written.push_str(if found.is_some() { UID } else { &rest[..step] });
        rest = &rest[step..];
    }
    written
}

fn is_uid(word: &str) -> bool {
    word.bytes().enumerate().all(|(place, byte)| match place {
        8 | 13 | 18 | 23 => byte == b'-',
        _ => matches!(byte, b'0'..=b'9' | b'a'..=b'f'),
    })
}

/// Formats an object as one line, without server-set metadata and with the current time normalized.
fn format_object(mut object: Value) -> String {
    let created = object["metadata"]["creationTimestamp"].clone();
    if let Some(Value::Object(metadata)) = object.get_mut("metadata") {
        metadata.retain(|name, _| !GIVEN.contains(&name.as_str()));
    }
    normalize(&object, &created)
}

/// Formats a value with placeholders for UIDs, for times on the day of `created`, and for the
/// random suffix of a service account's volume.
fn normalize(value: &Value, created: &Value) -> String {
    let (text, created) = (value.to_string(), created.as_str().unwrap_or_default());
    let Some((day, _)) = created.split_once('T') else { return with_one_uid(&text) };
    let quoted = text.split('"').map(|part| {
        let is_now = part.len() == NOW.len() && part.starts_with(day);
        let is_volume = part.strip_prefix(TOKEN_VOLUME).is_some_and(|suffix| suffix.len() == 5);
        if is_now {
            NOW
        } else if is_volume {
            TOKEN_VOLUME
        } else {
            part
        }
    });
    with_one_uid(&quoted.collect::<Vec<_>>().join("\""))
}

/// Extracts the texts from `Warning` headers of the form `299 - "text"`.
fn warnings(headers: &HeaderMap) -> impl Iterator<Item = String> {
    let values = headers.get_all("warning").iter().flat_map(|it| str::from_utf8(it.as_bytes()));
    let quoted = values.filter_map(|value| value.split_once('"')?.1.strip_suffix('"'));
    quoted.map(|text| text.replace("\\\"", "\"").replace("\\\\", "\\"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn values_that_vary_between_runs_are_normalized() {
        let uid = "0b5c1a2e-1234-4abc-9def-0123456789ab";
        let long = "é".repeat(100);
        let reported = json!({
            "reason": "FieldValueInvalid", "field": "spec",
            "message": format!("Invalid value: \"{uid}\", \"{}\" and 'é'\nmore", "a".repeat(200)),
        });
        let wanted = format!(
            "FieldValueInvalid spec: Invalid value: \"uid-0\", \"{}...\" and 'é'",
            "a".repeat(19)
        );
        assert_eq!(format_cause(&reported), wanted);
        assert_eq!(with_one_uid(&long), long);
        let object = json!({
            "metadata": {"name": "a", "uid": uid, "creationTimestamp": "2031-05-06T07:08:09Z"},
            "status": {"now": "2031-05-06T07:08:10Z", "then": "2031-05-07T00:00:00Z"},
        });
        let wanted = json!({
            "metadata": {"name": "a"}, "status": {"now": NOW, "then": "2031-05-07T00:00:00Z"},
        });
        assert_eq!(format_object(object), wanted.to_string());
    }

    #[test]
    fn reordered_lines_count_as_the_same_response() {
        let lines = |text: &str| text.split(' ').map(str::to_owned).collect::<Vec<_>>();
        assert!(compare(&lines("ok b a"), &lines("ok a b")).is_empty());
        assert_eq!(compare(&lines("ok a"), &lines("ok a b")), ["+ b"]);
        assert_eq!(compare(&lines("ok a a"), &lines("ok a b")), ["- a", "+ b"]);
    }

    #[test]
    fn warnings_are_read_from_their_headers() {
        let mut headers = HeaderMap::new();
        let value = http::HeaderValue::from_static("299 - \"a \\\"b\\\" c\"");
        headers.append("warning", value);
        assert_eq!(warnings(&headers).collect::<Vec<_>>(), ["a \"b\" c"]);
    }
}
