//! Masks the parts of responses that are not compared, and gives the reason for each.
//!
//! Must not know: how responses are obtained.

use std::sync::LazyLock;
use std::time::SystemTime;

use serde_json::Value;

use super::memory::Memory;

/// The parts of responses that are not compared, each with the reason.
pub const MASKS: &[(&str, &str)] = &[
    ("uids", "random; their presence is compared"),
    (
        "times from yesterday to a year from now",
        "read from each server's clock; other times are compared",
    ),
    (
        "resourceVersions, also in messages",
        "specific to each store; an object's must belong to the same write on both sides, and a \
         list's must not be older than its objects",
    ),
    (
        "the order of owners in metadata.managedFields",
        "by times, which may fall into one second on one side and into two on the other",
    ),
    ("the five characters after `generateName`", "random; only the length is compared"),
    (
        "cluster IPs and node ports within their ranges, also those that a request chose",
        "each server allocates its own",
    ),
    ("the order of causes and of type errors", "random in Go, also where a message lists them"),
    ("the server's own address and port", "each server has its own"),
    ("continue tokens", "specific to each server; the pages that they lead to are compared"),
    ("ages in Tables", "they count seconds"),
    ("bookmarks, except the one that ends the initial events", "sent when time has passed"),
    ("the order of an object's members", "JSON gives it no meaning; Engram sorts them by name"),
    ("the order of the paths in `/`, and the hashes in `/openapi/v3`", "the paths are compared"),
    ("bodies that are neither text nor an object in protobuf", "their headers are compared"),
    (
        "all but the last certificate of `client-ca-file` in `extension-apiserver-authentication`",
        "Engram puts its generated CA before the configured one",
    ),
    (
        "admission plugins",
        "PodGroupProtection, which Engram lacks, is off, and so is ServiceAccount, because no \
         controller creates accounts in these runs; webhooks and policies have their own runs; \
         all other default plugins are on",
    ),
];

/// The day on which this process first masked a time, counted from 1970.
static TODAY: LazyLock<i64> = LazyLock::new(|| {
    let seconds = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    i64::try_from(seconds / 86_400).unwrap_or_default()
});

/// Prepares the two pages that list paths, so that they are compared path by path.
pub fn mask_index(page: &str, body: &mut Value) {
    match (page, body.get_mut("paths")) {
        ("/", Some(paths)) => {
            let mut counts = serde_json::Map::new();
            for path in paths.as_array().into_iter().flatten().filter_map(Value::as_str) {
                let count = counts.get(path).and_then(Value::as_u64).unwrap_or_default();
                counts.insert(path.to_owned(), (count + 1).into());
            }
            *paths = counts.into();
        }
        ("/openapi/v3", Some(Value::Object(paths))) => {
            for url in paths.values_mut().filter_map(|it| it.get_mut("serverRelativeURL")) {
                if let Some((path, _)) = url.as_str().and_then(|url| url.split_once("?hash=")) {
                    *url = format!("{path}?hash=<hash>").into();
                }
            }
        }
        _ => {}
    }
}

/// Masks the server-specific parts of a value.
pub fn mask(value: &mut Value, memory: &Memory) {
    match value {
        Value::Object(fields) => {
            if fields.contains_key("causes") {
                sort_causes(fields);
            }
            if fields.get("reason").is_some_and(|reason| reason == "Invalid") {
                fold_message(fields);
            }
            if let Some(Value::String(message)) = fields.get_mut("message") {
                sort_type_errors(message);
            }
            let is_list = fields.contains_key("items") || fields.contains_key("rows");
            if let Some(Value::Object(metadata)) = fields.get_mut("metadata") {
                mask_metadata(metadata, memory, is_list);
            }
            for (name, value) in fields.iter_mut() {
                match name.as_str() {
                    "nodePort" | "healthCheckNodePort"
                        if value.as_u64().is_some_and(is_node_port) =>
                    {
                        *value = "<node port>".into();
                    }
                    "serverAddress" => *value = "<address>".into(),
                    "cells" => mask_cells(value, memory),
                    _ => mask(value, memory),
                }
            }
        }
        Value::Array(items) => items.iter_mut().for_each(|item| mask(item, memory)),
        Value::Number(number) if is_server_port(number, memory) => *value = "<own port>".into(),
        Value::String(text) => {
            *text = memory.without_generated(mask_text(&memory.without_given(text)));
        }
        _ => {}
    }
}

/// Sorts the causes in the details of a Status by their text.
fn sort_causes(details: &mut serde_json::Map<String, Value>) {
    if let Some(Value::Array(causes)) = details.get_mut("causes") {
        causes.sort_by_key(Value::to_string);
    }
}

/// Sorts the type errors of an applied object, which Go reports in map order.
fn sort_type_errors(message: &mut String) {
    let Some((before, errors)) = message.split_once("): errors:\n") else { return };
    let mut errors: Vec<&str> = errors.lines().collect();
    errors.sort_unstable();
    *message = format!("{before}): errors:\n{}", errors.join("\n"));
}

/// Replaces the list of causes in a Status message with a placeholder, if the message repeats every
/// cause.
fn fold_message(status: &mut serde_json::Map<String, Value>) {
    let causes = status.get("details").and_then(|details| details["causes"].as_array());
    let texts: Vec<String> = causes
        .into_iter()
        .flatten()
        .map(|cause| {
            let text = |name: &str| cause[name].as_str().unwrap_or_default();
            format!("{}: {}", text("field"), text("message"))
        })
        .collect();
    let Some(Value::String(message)) = status.get_mut("message") else { return };
    if let Some((before, list)) = message.split_once(" is invalid: [")
        && texts.iter().all(|text| list.contains(text.as_str()))
    {
        *message = format!("{before} is invalid: [<its causes>]");
    }
}

fn is_node_port(port: u64) -> bool {
    (30_000..=32_767).contains(&port)
}

fn is_server_port(number: &serde_json::Number, memory: &Memory) -> bool {
    memory.own_port() > 0 && number.as_u64() == Some(u64::from(memory.own_port()))
}

fn mask_metadata(metadata: &mut serde_json::Map<String, Value>, memory: &Memory, is_list: bool) {
    if let Some(Value::Array(owners)) = metadata.get_mut("managedFields") {
        mask_managed_fields(owners, memory);
    }
    if let Some(Value::String(version)) = metadata.get_mut("resourceVersion") {
        *version = match is_list {
            true => memory.list_label(version).to_owned(),
            false => memory.label(version),
        };
    }
    if let Some(Value::String(token)) = metadata.get_mut("continue")
        && !token.is_empty()
    {
        *token = "<continue>".to_owned();
    }
}

/// Masks and sorts `managedFields`. Its field names contain the keys of list elements, such as
/// UIDs.
fn mask_managed_fields(owners: &mut [Value], memory: &Memory) {
    for owner in owners.iter_mut() {
        mask_names(&mut owner["fieldsV1"], memory);
    }
    let key = |owner: &Value| {
        ["operation", "manager", "subresource", "apiVersion", "time"]
            .map(|name| owner[name].as_str().unwrap_or_default().to_owned())
    };
    owners.sort_by_cached_key(key);
}

fn mask_names(fields: &mut Value, memory: &Memory) {
    let Value::Object(members) = fields else { return };
    *members = std::mem::take(members)
        .into_iter()
        .map(|(name, mut inner)| {
            mask_names(&mut inner, memory);
            (memory.without_generated(mask_text(&name)), inner)
        })
        .collect();
}

/// Masks the cells of a Table row, including ages.
fn mask_cells(cells: &mut Value, memory: &Memory) {
    for cell in cells.as_array_mut().into_iter().flatten() {
        if let Value::String(text) = cell {
            *text = match is_age(text) {
                true => "<age>".to_owned(),
                false => memory.without_generated(mask_text(text)),
            };
        }
    }
}

/// Returns whether a text is an age, such as `5s`, `2m3s` or `4d`. `250m` is an amount of CPU.
#[must_use]
pub fn is_age(text: &str) -> bool {
    if text
        .strip_suffix('m')
        .is_some_and(|minutes| minutes.parse::<u64>().is_ok_and(|it| it >= 100))
    {
        return false;
    }
    let mut digits = 0;
    for byte in text.bytes() {
        match byte {
            b'0'..=b'9' => digits += 1,
            b's' | b'm' | b'h' | b'd' | b'y' if digits > 0 => digits = 0,
            _ => return false,
        }
    }
    !text.is_empty() && digits == 0
}

/// Masks UIDs, timestamps of this run and allocated addresses in a text.
#[must_use]
pub fn mask_text(text: &str) -> String {
    let mut masked = String::new();
    let mut rest = text;
    while !rest.is_empty() {
        let starts_word =
            rest.starts_with(':') || !masked.ends_with(|last: char| last.is_ascii_alphanumeric());
        let found = if starts_word { server_specific_prefix(rest) } else { None };
        let (length, word) = found.unwrap_or_else(|| {
            let length = rest.chars().next().map_or(1, char::len_utf8);
            (length, &rest[..length])
        });
        masked += word;
        rest = &rest[length..];
    }
    mask_quoted(&masked)
}

/// Masks the resourceVersions and objects that messages quote from each server's store.
fn mask_quoted(text: &str) -> String {
    let mut text = mask_current(text);
    for before in ["ResourceVersion in record (", "ResourceVersion in object meta: "] {
        if let Some((start, after)) = text.split_once(before) {
            let after = after.trim_start_matches(|next: char| next.is_ascii_digit());
            text = format!("{start}{before}<rv>{after}");
        }
    }
    let Some((before, after)) = text.split_once("Invalid value: \"{") else { return text };
    let quoted = after.rsplit_once("}\": ").and_then(|(object, after)| {
        Some(format!("{before}Invalid value: {}: {after}", quoted_object(object)?))
    });
    quoted.unwrap_or(text)
}

/// Normalizes a JSON object that a message quotes, given without its outer braces: sorts its
/// members and masks its resourceVersion.
fn quoted_object(escaped: &str) -> Option<String> {
    let text: String = serde_json::from_str(&format!("\"{{{escaped}}}\"")).ok()?;
    let mut object: Value = serde_json::from_str(&text).ok()?;
    if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) {
        if let Some(version) = metadata.get_mut("resourceVersion") {
            *version = "<rv>".into();
        }
        if let Some(Value::Array(owners)) = metadata.get_mut("managedFields") {
            mask_managed_fields(owners, &Memory::default());
        }
    }
    Some(object.to_string())
}

/// Masks the number in `…, current: 53`, which is each store's own revision.
fn mask_current(text: &str) -> String {
    match text.split_once(", current: ") {
        Some((before, number)) if number.bytes().all(|byte| byte.is_ascii_digit()) => {
            format!("{before}, current: <rv>")
        }
        _ => text.to_owned(),
    }
}

/// Returns the length and the replacement of a server-specific value at the start of a text, if
/// there is one.
fn server_specific_prefix(text: &str) -> Option<(usize, &'static str)> {
    if starts_with_pattern(text, "xxxxxxxx-xxxx-xxxx-xxxx-xxxxxxxxxxxx") {
        return Some((36, "<uid>"));
    }
    if let Some(rest) = text.strip_prefix(':')
        && starts_with_pattern(rest, "3dddd/")
    {
        return Some((6, ":<node port>"));
    }
    if starts_with_pattern(text, "dddd-dd-ddTdd:dd:dd") && is_from_a_clock(text, *TODAY) {
        let fraction = text[19..]
            .strip_prefix('.')
            .map_or(0, |rest| 1 + rest.bytes().take_while(u8::is_ascii_digit).count());
        let word = if fraction > 0 { "<precise time>" } else { "<time>" };
        let zone = usize::from(text[19 + fraction..].starts_with('Z'));
        return Some((19 + fraction + zone, word));
    }
    for (prefix, word) in [("10.0.0.", "<ip>"), ("127.0.0.1:", "<address>")] {
        if let Some(rest) = text.strip_prefix(prefix) {
            let digits = rest.bytes().take_while(u8::is_ascii_digit).count();
            if digits > 0 && !rest[digits..].starts_with('/') {
                return Some((prefix.len() + digits, word));
            }
        }
    }
    None
}

/// Returns whether a text starts with a date that a server may have derived from its clock: today,
/// or an expiry time. The dates in requests are years ago.
fn is_from_a_clock(text: &str, today: i64) -> bool {
    day_number(text).is_some_and(|day| (today - 1..=today + 366).contains(&day))
}

/// Returns the days from 1970 to the date `YYYY-MM-DD` at the start of a text.
fn day_number(text: &str) -> Option<i64> {
    let [year, month, day] = [0..4, 5..7, 8..10].map(|at| text.get(at)?.parse::<i64>().ok());
    // Counting years from March puts the leap day at their end.
    let (year, month) = (year? - i64::from(month? < 3), (month? + 9) % 12);
    let leap_days = year / 4 - year / 100 + year / 400;
    Some(year * 365 + leap_days + (153 * month + 2) / 5 + day? - 719_469)
}

/// Returns whether a text starts with a pattern, in which `x` matches a hexadecimal digit and `d` a
/// decimal digit.
fn starts_with_pattern(text: &str, pattern: &str) -> bool {
    let begin = text.as_bytes().get(..pattern.len());
    begin.is_some_and(|begin| {
        begin.iter().zip(pattern.bytes()).all(|(byte, wanted)| match wanted {
            b'x' => byte.is_ascii_hexdigit(),
            b'd' => byte.is_ascii_digit(),
            other => *byte == other,
        })
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn server_specific_values_are_masked_and_other_text_is_kept() {
        let cases = [
            ("uid: 01234567-89ab-cdef-0123-456789abcdef.", "uid: <uid>."),
            ("2001-01-01T00:00:00Z", "2001-01-01T00:00:00Z"),
            ("80:30123/TCP", "80:<node port>/TCP"),
            ("10.0.0.17", "<ip>"),
            ("10.0.0.0/24", "10.0.0.0/24"),
            (
                "Too large resource version: 9, current: 53",
                "Too large resource version: 9, current: <rv>",
            ),
        ];
        for (text, masked) in cases {
            assert_eq!(mask_text(text), masked);
        }
    }

    #[test]
    fn ages_are_distinguished_from_other_table_cells() {
        assert!(is_age("5s") && is_age("2m3s"));
        assert!(!is_age("") && !is_age("5") && !is_age("sum") && !is_age("1/1"));
        assert!(!is_age("250m"));
    }

    #[test]
    fn a_generated_name_keeps_its_base() {
        let mut value = json!({"metadata": {"generateName": "a-", "name": "a-x2f4b"}});
        let mut memory = Memory::default();
        memory.learn_request(&json!({"metadata": {"generateName": "a-"}}));
        mask(&mut value, &memory);
        assert_eq!(value["metadata"]["name"], "a-<5>");
    }

    #[test]
    fn times_are_masked_by_their_distance_from_today_in_any_year() {
        assert_eq!(day_number("1970-01-01"), Some(0));
        assert_eq!(day_number("2000-03-01"), Some(11_017));
        let today = day_number("2030-01-01").unwrap();
        assert!(is_from_a_clock("2029-12-31", today) && is_from_a_clock("2030-06-01", today));
        assert!(!is_from_a_clock("2026-11-21", today) && !is_from_a_clock("2999-01-01", today));

        let mut new_years = (1970..).map(|year| format!("{year}-01-01"));
        let next = new_years.find(|date| day_number(date) >= Some(*TODAY)).unwrap();
        assert_eq!(mask_text(&format!("{next}T12:00:00Z")), "<time>");
        assert_eq!(mask_text(&format!("{next}T12:00:00.123456Z")), "<precise time>");
    }
}
