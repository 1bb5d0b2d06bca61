//! Masks the values that may differ between two correct runs: UIDs, times, addresses, generated
//! names, and the order of sets.

use std::collections::HashMap;

use serde_json::Value;

use super::mirror::text;

/// The characters of generated name suffixes and template hashes.
const RANDOM_LETTERS: &str = "bcdfghjklmnpqrstvwxz2456789";
/// The fields of which only the presence is compared.
const ARBITRARY: &[&str] = &["resourceVersion", "nodePort", "healthCheckNodePort"];
/// The list fields whose order is not significant.
pub(super) const SETS: &[&str] = &[
    "active",
    "addresses",
    "conditions",
    "endpoints",
    "finalizers",
    "notReadyAddresses",
    "ports",
    "reservedFor",
    "subsets",
    "taints",
    "volumesAttached",
];
/// The patterns to mask, with their replacements. In a pattern, `9` matches any decimal digit and
/// `f` any hexadecimal digit.
const SHAPES: &[(&str, &str)] = &[
    ("ffffffff-ffff-ffff-ffff-ffffffffffff", "<uid>"),
    ("9999-99-99T99:99:99.999999Z", "<time>"),
    ("9999-99-99T99:99:99", "<time>"),
];
/// The prefixes of the address ranges of Services, nodes and pods.
const RANGES: &[&str] = &["10.0.", "10.128.", "10.200.", "10.201.", "10.202.", "10.203."];

/// The masks of one scenario on one side.
#[derive(Debug, Default)]
pub(super) struct Masks {
    pub(super) hides_nodes: bool,
    /// The revision number that replaces each template hash.
    pub(super) revisions: HashMap<String, String>,
}

impl Masks {
    /// Records which revision the hash in the name of a ReplicaSet or ControllerRevision stands
    /// for.
    pub(super) fn learn(&mut self, object: &Value) {
        let metadata = &object["metadata"];
        let revision = match text(&object["kind"]) {
            "ReplicaSet" => text(&metadata["annotations"]["deployment.kubernetes.io/revision"]),
            "ControllerRevision" => &object["revision"].to_string(),
            _ => return,
        };
        let hash = text(&metadata["name"]).rsplit('-').next().unwrap_or_default();
        if looks_random(hash) {
            let known = self.revisions.entry(hash.to_owned()).or_default();
            // Two owners with the same template share its hash.
            *known = format!("<revision {revision}>").max(known.clone());
        }
    }

    pub(super) fn object(&self, mut object: Value) -> Value {
        super::issued::decode_credentials(&mut object);
        // The generation varies between runs. Only whether a status refers to the latest generation
        // is compared.
        let generation = object["metadata"]["generation"].take();
        self.value("", object, &generation)
    }

    fn value(&self, field: &str, value: Value, generation: &Value) -> Value {
        match value {
            _ if ARBITRARY.contains(&field) => "<any>".into(),
            _ if field == "observedGeneration" => {
                if value == *generation { "<current>" } else { "<earlier>" }.into()
            }
            Value::String(hash) if field.ends_with("hash") => {
                self.text(&format!("-{hash}"))[1..].into()
            }
            Value::String(text) => self.text(&text).into(),
            Value::Array(items) => {
                let masked = items.into_iter().map(|it| self.value("", it, generation));
                let mut items: Vec<_> = masked.collect();
                if SETS.contains(&field) {
                    items.sort_by_cached_key(Value::to_string);
                }
                items.into()
            }
            Value::Object(members) => members
                .into_iter()
                .map(|(key, value)| (self.text(&key), self.value(&key, value, generation)))
                .collect(),
            other => other,
        }
    }

    pub(super) fn text(&self, text: &str) -> String {
        if !text.contains('-') && !text.contains("10.") {
            return text.to_owned();
        }
        let (mut masked, mut rest) = (String::new(), text);
        while let Some(first) = rest.chars().next() {
            let (length, mask) = self
                .mask_at(rest, masked.ends_with('-'))
                .unwrap_or((first.len_utf8(), &rest[..first.len_utf8()]));
            masked += mask;
            rest = &rest[length..];
        }
        masked
    }

    /// Returns the length and the replacement of the value to mask at the start of a text, if there
    /// is one.
    fn mask_at(&self, text: &str, follows_dash: bool) -> Option<(usize, &str)> {
        let run = |is_in: fn(char) -> bool| text.find(|c| !is_in(c)).unwrap_or(text.len());
        if follows_dash {
            let word = &text[..run(|c| c.is_ascii_alphanumeric())];
            if looks_random(word) && !has_shape(text, SHAPES[0].0) {
                return Some((word.len(), self.revisions.get(word).map_or("*", String::as_str)));
            }
        }
        if let Some((shape, mask)) = SHAPES.iter().find(|(shape, _)| has_shape(text, shape)) {
            return Some((shape.len(), mask));
        }
        if RANGES.iter().any(|range| text.starts_with(range)) {
            return Some((run(|c| c.is_ascii_digit() || c == '.'), "<address>"));
        }
        (self.hides_nodes && has_shape(text, "node-9")).then_some(("node-9".len(), "<node>"))
    }
}

/// Sorts the names of conflicting autoscalers in an object's messages. The upstream controller
/// prints them in hash map order, which changes with each sync. This is applied only to the
/// upstream side; Engram must print the names sorted.
pub(super) fn sort_rival_autoscalers(value: &mut Value) {
    const START: &str = "more than one HPA (e.g. [";
    match value {
        Value::Array(items) => items.iter_mut().for_each(sort_rival_autoscalers),
        Value::Object(members) => members.values_mut().for_each(sort_rival_autoscalers),
        Value::String(message) => {
            let Some((head, rest)) = message.split_once(START) else { return };
            let Some((names, tail)) = rest.split_once(']') else { return };
            let mut names: Vec<_> = names.split(' ').collect();
            names.sort_unstable();
            *message = format!("{head}{START}{}]{tail}", names.join(" "));
        }
        _ => {}
    }
}

/// Removes the nominated node of a pod that has claims. Like kube-scheduler, Engram makes one
/// attempt to nominate a pod that awaits a volume or a device, so a fault can lose that write.
pub(super) fn remove_nomination_for_claims(pod: &mut Value) {
    let is_claim = |it: &Value| it.get("persistentVolumeClaim").or(it.get("ephemeral")).is_some();
    let mut volumes = pod["spec"]["volumes"].as_array().into_iter().flatten();
    if (volumes.any(is_claim) || pod["spec"]["resourceClaims"].is_array())
        && let Some(status) = pod.get_mut("status").and_then(Value::as_object_mut)
    {
        status.remove("nominatedNodeName");
    }
}

/// Removes the annotation with which Engram's scheduler fences an interrupted write.
pub(super) fn remove_fence(object: &mut Value) {
    if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut)
        && let Some(annotations) = metadata.get_mut("annotations").and_then(Value::as_object_mut)
        && annotations.remove("engram.dev/fenced-version").is_some()
        && annotations.is_empty()
    {
        metadata.remove("annotations");
    }
}

/// Whether a word is a generated suffix, a hash, or the minute in the name of a CronJob's Job.
fn looks_random(word: &str) -> bool {
    let is_minute = word.len() == 8 && has_shape(word, "99999999");
    is_minute || (5..=10).contains(&word.len()) && word.chars().all(|c| RANDOM_LETTERS.contains(c))
}

fn has_shape(text: &str, shape: &str) -> bool {
    text.len() >= shape.len()
        && shape.bytes().zip(text.bytes()).all(|(wanted, byte)| match wanted {
            b'9' => byte.is_ascii_digit(),
            b'f' => byte.is_ascii_hexdigit(),
            _ => wanted == byte,
        })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn random_suffixes_are_masked_and_ordinals_and_revisions_are_kept() {
        let mut masks = Masks::default();
        let metadata = json!({"name": "db-7c9d5f6b4"});
        masks.learn(&json!({"kind": "ControllerRevision", "metadata": metadata, "revision": 2}));
        assert_eq!(
            masks.text("db-7c9d5f6b4-x2kqz and db-1 on node-2 at 10.200.1.7, not 192.0.2.1"),
            "db-<revision 2>-* and db-1 on node-2 at <address>, not 192.0.2.1"
        );
    }

    #[test]
    fn a_fence_is_removed_and_other_annotations_are_kept() {
        for mut metadata in [json!({}), json!({"annotations": {"a": "b"}})] {
            let expected = json!({"metadata": metadata});
            metadata["annotations"]["engram.dev/fenced-version"] = "7".into();
            let mut object = json!({"metadata": metadata});
            remove_fence(&mut object);
            assert_eq!(object, expected);
        }
    }

    #[test]
    fn conflicting_autoscaler_names_are_sorted_and_the_rest_of_the_message_is_kept() {
        let object = |names| {
            let message = format!("pods [z y] are controlled by more than one HPA (e.g. {names})");
            json!({"status": {"conditions": [{"message": message}]}})
        };
        let mut upstream = object("[n/b n/a]");
        let masked = |object| Masks::default().object(object);
        assert_ne!(masked(upstream.clone()), masked(object("[n/a n/b]")));
        sort_rival_autoscalers(&mut upstream);
        assert_eq!(upstream, object("[n/a n/b]"));
    }
}
