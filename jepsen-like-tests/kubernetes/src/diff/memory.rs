//! Remembers the parts of one side's responses that later requests and the masks need.
//!
//! Invariants: objects are identified by their path; a resourceVersion keeps the label it got when
//! it was first seen, so that equal labels on both sides mean the same order of writes.
//!
//! Must not know: which requests are sent, or what differs.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use serde_json::Value;

/// The state remembered from one side's responses.
#[derive(Debug, Default)]
pub struct Memory {
    objects: HashMap<String, KnownObject>,
    labels: BTreeMap<u64, String>,
    bases: BTreeSet<String>,
    own_port: u16,
    /// The values of the placeholders that were defined for this run.
    given: HashMap<&'static str, String>,
    /// The step and the sequence number of the latest resourceVersion label.
    last: (usize, usize),
    continue_token: String,
    list_version: String,
}

#[derive(Debug, Default)]
struct KnownObject {
    version: String,
    uid: String,
}

/// The characters of generated name suffixes.
const SUFFIX: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";
/// The length to which the server truncates a `generateName` prefix.
const BASE_CHARACTERS: usize = 58;

impl Memory {
    /// Creates the memory for a side whose server listens on `own_port`.
    #[must_use]
    pub fn new(own_port: u16) -> Self {
        Self { own_port, ..Self::default() }
    }

    /// Defines the text of a placeholder.
    pub fn set_placeholder(&mut self, name: &'static str, text: String) {
        self.given.insert(name, text);
    }

    /// Returns the text with the values of placeholders replaced by their names.
    #[must_use]
    pub fn without_given(&self, text: &str) -> String {
        let given = self.given.iter();
        given.fold(text.to_owned(), |text, (name, value)| text.replace(value, &format!("<{name}>")))
    }

    /// Returns the text with its placeholders filled in.
    #[must_use]
    pub fn fill(&self, text: &str) -> String {
        let mut filled = String::new();
        let mut rest = text;
        while let Some((before, after)) = rest.split_once("{{") {
            filled += before;
            let Some((name, after)) = after.split_once("}}") else {
                filled += "{{";
                rest = after;
                continue;
            };
            filled += &self.value(name);
            rest = after;
        }
        filled + rest
    }

    fn value(&self, name: &str) -> String {
        let known = |path: &str| self.objects.get(path);
        match name.split_once(':') {
            Some(("rv", path)) => known(path).map_or("1", |known| &known.version).to_owned(),
            Some(("uid", path)) => known(path).map_or("unknown", |known| &known.uid).to_owned(),
            _ if name == "continue" => self.continue_token.clone(),
            _ if name == "list" => self.list_version.clone(),
            _ => self.given.get(name).cloned().unwrap_or_else(|| format!("{{{{{name}}}}}")),
        }
    }

    /// Records the response to a request. `path` has no query.
    pub fn learn(&mut self, method: &str, path: &str, response: &Value, step: usize) {
        let metadata = &response["metadata"];
        if response.get("items").is_some() || response.get("rows").is_some() {
            text(&metadata["continue"]).clone_into(&mut self.continue_token);
            text(&metadata["resourceVersion"]).clone_into(&mut self.list_version);
        } else if let Some(name) = metadata["name"].as_str() {
            let object = object_path(method, path, name);
            let known = self.objects.entry(object).or_default();
            text(&metadata["resourceVersion"]).clone_into(&mut known.version);
            text(&metadata["uid"]).clone_into(&mut known.uid);
        }
        let mut versions = Vec::new();
        gather_versions(response, &mut versions);
        versions.sort_unstable();
        versions.dedup();
        let newest = self.labels.last_key_value().map_or(0, |(version, _)| *version);
        let unknown: Vec<u64> =
            versions.into_iter().filter(|version| !self.labels.contains_key(version)).collect();
        for version in unknown {
            let age = if version > newest { "new" } else { "old" };
            // One step can record several responses in sequence, namely the events of its watches.
            let number = if self.last.0 == step { self.last.1 + 1 } else { 0 };
            self.last = (step, number);
            self.labels.insert(version, format!("<rv {age} {step}.{number}>"));
        }
    }

    /// Records the objects that the server created itself.
    pub fn learn_bootstrap_objects(&mut self, response: &Value) {
        let mut versions = Vec::new();
        gather_versions(response, &mut versions);
        let generated = versions.into_iter().map(|version| (version, "<rv made>".to_owned()));
        self.labels.extend(generated);
    }

    /// Returns the label of a resourceVersion.
    #[must_use]
    pub fn label(&self, version: &str) -> String {
        match version.parse::<u64>() {
            Ok(number) => {
                self.labels.get(&number).cloned().unwrap_or_else(|| "<rv unseen>".to_owned())
            }
            Err(_) => format!("<rv {version:?}>"),
        }
    }

    /// Records the `generateName` of a request body, which is the prefix of a name that the server
    /// will generate.
    pub fn learn_request(&mut self, body: &Value) {
        let base = text(&body["metadata"]["generateName"]);
        if !base.is_empty() {
            self.bases.insert(base.chars().take(BASE_CHARACTERS).collect());
        }
    }

    /// Returns the server's port, which appears in the objects that the server creates itself.
    #[must_use]
    pub fn own_port(&self) -> u16 {
        self.own_port
    }

    /// Returns the text with the random suffixes of generated names masked.
    #[must_use]
    pub fn without_generated(&self, mut text: String) -> String {
        for base in &self.bases {
            let mut masked = String::new();
            let mut rest = text.as_str();
            while let Some((before, after)) = rest.split_once(base.as_str()) {
                masked += before;
                masked += base;
                rest = after_suffix(after).inspect(|_| masked += "<5>").unwrap_or(after);
            }
            masked += rest;
            text = masked;
        }
        text
    }

    /// Returns the label of a list's resourceVersion, which may be any version that is not older
    /// than those seen before.
    #[must_use]
    pub fn list_label(&self, version: &str) -> &'static str {
        let newest = self.labels.last_key_value().map_or(0, |(version, _)| *version);
        match version.parse::<u64>() {
            Ok(number) if number >= newest => "<list rv>",
            Ok(_) => "<list rv older than an object's>",
            Err(_) => "<list rv is no number>",
        }
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Returns the path of the object in the response to a request.
#[must_use]
pub fn object_path(method: &str, path: &str, name: &str) -> String {
    if method == "POST" && !path.contains(&format!("/{name}/")) {
        return format!("{path}/{name}");
    }
    match path.find(&format!("/{name}")) {
        Some(at) => {
            // A namespace may have the same name as the object, so use the last occurrence.
            let at = path.rfind(&format!("/{name}")).unwrap_or(at);
            path[..at + 1 + name.len()].to_owned()
        }
        None => path.to_owned(),
    }
}

/// Returns the text after a five-character generated suffix, if `rest` starts with one.
fn after_suffix(rest: &str) -> Option<&str> {
    let suffix = rest.get(..5)?;
    let generated = suffix.bytes().all(|byte| SUFFIX.contains(&byte));
    let after = &rest[5..];
    let ends = !after.starts_with(|next: char| next.is_ascii_alphanumeric() || next == '-');
    (generated && ends).then_some(after)
}

/// Collects the resourceVersions of objects, but not those of lists.
fn gather_versions(value: &Value, versions: &mut Vec<u64>) {
    match value {
        Value::Object(fields) => {
            let is_list = fields.contains_key("items") || fields.contains_key("rows");
            for (name, value) in fields {
                match value {
                    Value::Object(metadata) if name == "metadata" => {
                        let version = metadata.get("resourceVersion").and_then(Value::as_str);
                        let number = version.and_then(|version| version.parse::<u64>().ok());
                        versions.extend(number.filter(|_| !is_list));
                    }
                    other => gather_versions(other, versions),
                }
            }
        }
        Value::Array(items) => items.iter().for_each(|item| gather_versions(item, versions)),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::Memory;

    #[test]
    fn placeholders_are_filled_from_responses() {
        let mut memory = Memory::default();
        let response = json!({"metadata": {"name": "a", "resourceVersion": "7", "uid": "u"}});
        memory.learn("POST", "/api/v1/nodes", &response, 1);
        assert_eq!(memory.fill("x={{rv:/api/v1/nodes/a}}&{{uid:/api/v1/nodes/a}}"), "x=7&u");
        assert_eq!(memory.fill("{{rv:/nowhere}} {{other}} {{"), "1 {{other}} {{");
    }

    #[test]
    fn a_resource_version_keeps_its_label_and_an_older_one_is_labeled_old() {
        let mut memory = Memory::default();
        let at = |version: &str| json!({"metadata": {"name": "a", "resourceVersion": version}});
        memory.learn("GET", "/n/a", &at("7"), 1);
        memory.learn("GET", "/n/a", &at("9"), 2);
        memory.learn("GET", "/n/a", &at("8"), 3);
        assert_eq!(memory.label("7"), "<rv new 1.0>");
        assert_eq!(memory.label("9"), "<rv new 2.0>");
        assert_eq!(memory.label("8"), "<rv old 3.0>");
        assert_eq!(memory.list_label("8"), "<list rv older than an object's>");
    }
}
