//! Compares defaulting and validation of the built-in kinds with recorded responses of
//! kube-apiserver 1.37.0. `engram-kubernetes record` records them again.
//!
//! `jepsen-like-tests/kubernetes/cases/README.md` describes the format of `golden/*.txt`. These
//! tests call a kind's hooks without a server, so they know only the verbs `create`, `show`,
//! `update`, `status` and `given`.

use admission::{
    default_toleration_seconds, storage_object_in_use_protection, taint_nodes_by_condition,
};
use api_base::status::FieldErrors;
use api_base::validation::at::At;
use api_base::validation::edit;
use registry::empty_parts::SentEmptyParts;
use registry::kind::Hooks;
use resources::KINDS;
use schema::Value;
use schema::types::{Schema, TypeId};
use serde_json::json;

const UID: &str = "uid-0";

struct Base {
    version: String,
    kind: String,
    namespaced: bool,
    object: Value,
    given: String,
}

impl Base {
    fn hooks(&self) -> &'static Hooks {
        let group = self.version.split_once('/').map_or("", |(group, _)| group);
        &KINDS.get(group, &self.kind).hooks
    }

    fn type_id(&self) -> TypeId {
        let (group, version) = self.version.split_once('/').unwrap_or(("", &self.version));
        Schema::builtin().kind(group, version, &self.kind).expect("a kind of the schema")
    }

    /// Returns the root of an object for validation. Reading a path that its type lacks panics.
    fn root<'v>(&self, object: &'v Value) -> At<'v, 'v> {
        let core_event = Schema::builtin().kind("", "v1", "Event").filter(|_| self.is_new_event());
        At::of_type(object, core_event.unwrap_or_else(|| self.type_id()))
    }

    fn normalized(&self, value: Value) -> Value {
        let normalized = schema::typed::normalize(Schema::builtin(), self.type_id(), value);
        normalized.expect("golden objects have the right types")
    }

    /// Returns the object as it is just before validation on create.
    fn prepared(&self, changes: &str) -> Value {
        let mut object = self.normalized(changed(&self.object, changes));
        self.renamed(&mut object, true);
        let hooks = self.hooks();
        (hooks.default)(&mut object);
        admit(&self.kind, &mut object);
        let metadata = edit::ensure_object(&mut object, "metadata").expect("an object");
        edit::set(metadata, "uid", UID);
        edit::set(metadata, "creationTimestamp", "2020-01-01T00:00:00Z");
        if self.namespaced {
            edit::fill(metadata, "namespace", "default");
        }
        (hooks.prepare_create)(&mut object);
        if self.is_new_event() { object } else { self.normalized(object) }
    }

    fn is_new_event(&self) -> bool {
        self.version == "events.k8s.io/v1"
    }

    /// Converts an `events.k8s.io` Event to or from the core group's form, which its hooks expect.
    fn renamed(&self, object: &mut Value, to_core: bool) {
        const NAMES: [(&str, &str); 5] = [
            ("regarding", "involvedObject"),
            ("note", "message"),
            ("reportingController", "reportingComponent"),
            ("deprecatedCount", "count"),
            ("deprecatedSource", "source"),
        ];
        let Some(map) = object.as_object_mut().filter(|_| self.is_new_event()) else { return };
        for (newer, core) in NAMES {
            let (from, to) = if to_core { (newer, core) } else { (core, newer) };
            if let Some(value) = map.remove(from) {
                map.insert(to.to_owned(), value);
            }
        }
    }

    /// Removes the pod fields that the Priority admission plugin sets, because that plugin depends
    /// on other objects.
    fn without_priority(&self, mut object: Value) -> Value {
        if self.kind == "Pod" {
            edit::with(&mut object, "spec", |spec| {
                edit::remove(spec, "priority");
                edit::remove(spec, "preemptionPolicy");
            });
        }
        object
    }

    fn created(&self, changes: &str) -> (Value, FieldErrors) {
        let object = self.prepared(changes);
        let mut errors = FieldErrors::new();
        self.hooks().validate_create(&self.root(&object), self.namespaced, &mut errors);
        let sent = changed(&self.object, changes);
        let parts = schema::typed::empty_parts(Schema::builtin(), self.type_id(), &sent);
        SentEmptyParts::new(parts).restore_in_errors(&mut errors);
        (object, errors)
    }

    fn replaced(&self, changes: &str, status: bool) -> FieldErrors {
        let mut old = self.prepared("");
        let metadata = edit::find(&mut old, "metadata").expect("prepared objects have metadata");
        edit::set(metadata, "resourceVersion", "1");
        let old = changed(&old, &self.given);
        let mut served = old.clone();
        self.renamed(&mut served, false);
        let mut new = self.normalized(changed(&served, changes));
        self.renamed(&mut new, true);
        let hooks = self.hooks();
        (hooks.default)(&mut new);
        let mut errors = FieldErrors::new();
        if status {
            (hooks.prepare_status)(&mut new, &old);
            keep_system_metadata(&mut new, &old);
            hooks.validate_status_update(
                &self.root(&new),
                &self.root(&old),
                self.namespaced,
                &mut errors,
            );
        } else {
            if old.get("status").is_some() {
                edit::take_from(&mut new, &old, "status");
            }
            if self.kind == "Pod" {
                admit(&self.kind, &mut new);
            }
            (hooks.prepare_update)(&mut new, &old);
            keep_system_metadata(&mut new, &old);
            hooks.validate_update(&self.root(&new), &self.root(&old), self.namespaced, &mut errors);
        }
        errors
    }
}

/// Applies the mutations of the default admission plugins that need no other objects.
pub(super) fn admit(kind: &str, object: &mut Value) {
    match kind {
        "Pod" => edit::with(object, "spec", |spec| {
            default_toleration_seconds::add_default_tolerations(spec, Default::default());
        }),
        "Node" => taint_nodes_by_condition::taint_as_not_ready(object),
        _ => {}
    }
    let resources = Schema::builtin().resources().iter().filter(|facts| facts.kind == kind);
    for facts in resources {
        let resource = (facts.group.as_str(), facts.plural.as_str(), "");
        if let Some(finalizer) = storage_object_in_use_protection::finalizer(resource) {
            edit::add_finalizer(object, finalizer);
        }
    }
}

/// Preserves the metadata fields that the registry keeps regardless of what the client sends.
fn keep_system_metadata(new: &mut Value, old: &Value) {
    let (metadata, was) =
        (edit::ensure_object(new, "metadata").expect("an object"), &old["metadata"]);
    edit::take_from(metadata, was, "creationTimestamp");
    edit::take_from(metadata, was, "generation");
    edit::fill(metadata, "uid", UID);
}

fn changed(object: &Value, changes: &str) -> Value {
    let mut object = object.clone();
    for change in changes.split(" ; ").map(str::trim).filter(|change| !change.is_empty()) {
        match change.split_once('=') {
            Some((path, value)) => change_at(&mut object, path, Some(literal(value))),
            None => change_at(&mut object, change.trim_end_matches('-'), None),
        }
    }
    object
}

fn literal(text: &str) -> Value {
    if let Some(inner) = text.strip_prefix("repeat(").and_then(|text| text.strip_suffix(')')) {
        let (part, count) = inner.rsplit_once(',').expect("repeat(text,count)");
        let part: String = serde_json::from_str(part).expect("a JSON text");
        return json!(part.repeat(count.parse().expect("a count")));
    }
    serde_json::from_str(text).unwrap_or_else(|fault| panic!("{text}: {fault}"))
}

/// Splits a path such as `a.b[0]["c.d"]` into its segments.
fn steps(path: &str) -> Vec<String> {
    let mut steps = Vec::new();
    let mut rest = path;
    while !rest.is_empty() {
        if let Some(quoted) = rest.strip_prefix("[\"") {
            let (step, after) = quoted.split_once("\"]").expect("a closed bracket");
            steps.push(step.to_owned());
            rest = after;
        } else if let Some(index) = rest.strip_prefix('[') {
            let (step, after) = index.split_once(']').expect("a closed bracket");
            steps.push(step.to_owned());
            rest = after;
        } else {
            let rest_of = rest.trim_start_matches('.');
            let end = rest_of.find(['.', '[']).unwrap_or(rest_of.len());
            steps.push(rest_of[..end].to_owned());
            rest = &rest_of[end..];
        }
    }
    steps
}

fn change_at(object: &mut Value, path: &str, value: Option<Value>) {
    let steps = steps(path);
    let (last, above) = steps.split_last().expect("a path has steps");
    let mut at = object;
    for (step, next) in above.iter().zip(&steps[1..]) {
        let is_list = next.bytes().all(|byte| byte.is_ascii_digit());
        at = child(at, step);
        if at.is_null() {
            *at = if is_list { json!([]) } else { json!({}) };
        }
    }
    match (value, at) {
        (Some(value), at) => *child(at, last) = value,
        (None, Value::Array(list)) => {
            list.remove(last.parse().expect("an index"));
        }
        (None, at) => edit::remove(at, last),
    }
}

fn child<'v>(at: &'v mut Value, step: &str) -> &'v mut Value {
    if let Value::Array(list) = at {
        let index: usize = step.parse().expect("an index");
        while list.len() <= index {
            list.push(Value::Null);
        }
        return &mut list[index];
    }
    &mut at[step]
}

/// Formats error causes as they appear in the golden files.
fn causes(errors: &FieldErrors) -> Vec<String> {
    let lines: Vec<String> = errors
        .iter()
        .map(|error| {
            let text = format!("{} {}: {}", error.kind.cause_reason(), error.path, error.body());
            shortened(text.lines().next().unwrap_or_default())
        })
        .collect();
    lines
}

/// Truncates quoted strings of 200 bytes or more.
fn shortened(line: &str) -> String {
    let parts: Vec<String> = line
        .split('"')
        .enumerate()
        .map(|(index, part)| match index % 2 {
            1 if part.len() >= 200 => format!("{}...", &part[..19]),
            _ => part.to_owned(),
        })
        .collect();
    parts.join("\"")
}

fn without_server_metadata(mut object: Value) -> Value {
    let metadata = edit::ensure_object(&mut object, "metadata").expect("an object");
    for field in ["uid", "resourceVersion", "generation", "creationTimestamp", "managedFields"] {
        edit::remove(metadata, field);
    }
    object
}

/// Describes the first difference between two values, showing both sides.
fn first_difference(path: &str, actual: &Value, recorded: &Value) -> Option<String> {
    if let (Value::Object(one), Value::Object(other)) = (actual, recorded) {
        let mut keys: Vec<&String> = one.keys().chain(other.keys()).collect();
        keys.sort();
        return keys.into_iter().find_map(|key| {
            first_difference(
                &format!("{path}.{key}"),
                &actual[key.as_str()],
                &recorded[key.as_str()],
            )
        });
    }
    (actual != recorded).then(|| format!("{path}: actual {actual}, recorded {recorded}"))
}

fn check(base: &Base, verb: &str, changes: &str, expected: &[&str]) -> Option<String> {
    let (object, errors) = match verb {
        "create" | "show" => {
            let (mut object, errors) = base.created(changes);
            base.renamed(&mut object, false);
            (object, errors)
        }
        _ => (Value::Null, base.replaced(changes, verb == "status")),
    };
    let found = causes(&errors);
    let causes: Vec<&str> =
        expected.iter().copied().filter(|line| !line.starts_with("warning ")).collect();
    if verb == "show" && causes.first().is_some_and(|line| line.starts_with('{')) {
        if !found.is_empty() {
            return Some(format!("rejected: {found:?}"));
        }
        let recorded: Value = serde_json::from_str(causes[0]).expect("an object");
        let compared = [without_server_metadata(object.clone()), recorded]
            .map(|object| base.without_priority(object));
        let differs = first_difference("", &compared[0], &compared[1]);
        return differs.or_else(|| compare_warnings(base, &object, expected));
    }
    let wanted: Vec<&str> = if causes == ["ok"] { Vec::new() } else { causes };
    if found != wanted {
        return Some(format!(
            "\n    actual     {}\n    recorded   {}",
            found.join("\n               "),
            wanted.join("\n               ")
        ));
    }
    if verb == "create" && found.is_empty() {
        compare_warnings(base, &object, expected)
    } else {
        None
    }
}

fn compare_warnings(base: &Base, object: &Value, expected: &[&str]) -> Option<String> {
    let actual = (base.hooks().warnings)(object, None);
    let recorded: Vec<&str> =
        expected.iter().filter_map(|line| line.strip_prefix("warning ")).collect();
    (actual != recorded)
        .then(|| format!("\n    actual     {actual:?}\n    recorded   {recorded:?}"))
}

/// Runs the cases of a golden file. Returns the failures and the number of cases.
fn run(text: &str) -> (Vec<String>, usize) {
    let mut lines = text.lines().peekable();
    let (mut failures, mut count) = (Vec::new(), 0);
    let mut base: Option<Base> = None;
    let mut differs = false;
    while let Some(line) = lines.next() {
        let (word, rest) = line.split_once(' ').unwrap_or((line, ""));
        match word {
            "" => {}
            "#" => differs = rest.starts_with("differs:"),
            "base" => {
                let parts: Vec<&str> = rest.split(' ').collect();
                let object = lines.next().expect("an object follows its base");
                base = Some(Base {
                    version: parts[0].to_owned(),
                    kind: parts[1].to_owned(),
                    namespaced: parts[2] == "namespaced",
                    object: serde_json::from_str(object).expect("an object"),
                    given: String::new(),
                });
            }
            "given" => base.as_mut().expect("a base").given = rest.to_owned(),
            verb => {
                let mut expected = Vec::new();
                while let Some(cause) = lines.next_if(|line| line.starts_with("  ")) {
                    expected.push(cause.trim_start());
                }
                let base = base.as_ref().expect("cases follow a base");
                let skip = std::mem::take(&mut differs);
                count += usize::from(!skip);
                if !skip && let Some(reason) = check(base, verb, rest, &expected) {
                    failures.push(format!("{} {verb} {rest}: {reason}", base.kind));
                }
            }
        }
    }
    (failures, count)
}

fn assert_matches_golden(text: &str, at_least: usize) {
    let (failures, count) = run(text);
    assert!(count >= at_least, "only {count} cases");
    assert!(failures.is_empty(), "{} of {count} differ:\n{}", failures.len(), failures.join("\n"));
}

#[test]
fn pod_defaults_and_validation_match_kube_apiserver() {
    assert_matches_golden(include_str!("golden/pods.txt"), 200);
}

#[test]
fn workload_defaults_and_validation_match_kube_apiserver() {
    assert_matches_golden(include_str!("golden/workloads.txt"), 160);
}

#[test]
fn job_defaults_and_validation_match_kube_apiserver() {
    assert_matches_golden(include_str!("golden/jobs.txt"), 115);
}

#[test]
fn core_kind_defaults_and_validation_match_kube_apiserver() {
    assert_matches_golden(include_str!("golden/core.txt"), 160);
}

#[test]
fn network_kind_defaults_and_validation_match_kube_apiserver() {
    assert_matches_golden(include_str!("golden/network.txt"), 100);
}

#[test]
fn driver_certificate_and_flow_control_validation_matches_kube_apiserver() {
    assert_matches_golden(include_str!("golden/more.txt"), 100);
}

#[test]
fn cluster_kind_defaults_and_validation_match_kube_apiserver() {
    assert_matches_golden(include_str!("golden/cluster.txt"), 125);
}

#[test]
fn policy_device_and_api_extension_validation_matches_kube_apiserver() {
    assert_matches_golden(include_str!("golden/policies.txt"), 80);
}
