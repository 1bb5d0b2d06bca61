//! The accepted differences between the responses of kube-apiserver and Engram.
//!
//! Invariants: `docs/testing/kubernetes.md` shows this table. A row accepts no more than its
//! reason explains, and names the suite that fails when the row matches nothing.

use rig::glob;
use serde_json::Value;

use super::report::Difference;

/// A difference that does not fail a suite. In the patterns, `*` matches any text.
#[derive(Debug)]
pub struct AcceptedDifference {
    /// A pattern for the method and resource, such as `PUT deployments/status`.
    pub operation: &'static str,
    /// A text that the request must contain; may be empty.
    pub request: &'static str,
    /// Patterns for the locations in the response. Each must match some difference to count as
    /// used.
    pub places: &'static [&'static str],
    /// The values that the two servers may have at these locations.
    pub values: AcceptedValues,
    /// When the difference occurs.
    pub occurs: Occurrence,
    /// Why the difference is accepted.
    pub reason: &'static str,
}

/// The pairs of values that an accepted difference allows.
#[derive(Debug, Clone, Copy)]
pub enum AcceptedValues {
    /// Two strings, which match the patterns for kube-apiserver and for Engram.
    Texts(&'static str, &'static str),
    /// Two numbers: kube-apiserver's and Engram's.
    Numbers(u64, u64),
    /// Only kube-apiserver has a value, and its text matches the pattern.
    Missing(&'static str),
    /// Only Engram has a value.
    Extra,
    /// Two messages whose first lines are equal and contain this text.
    SameFirstLine(&'static str),
    /// Two messages about an immutable field that are equal except for the quoted value, which
    /// kube-apiserver prints as an internal Go type.
    SameExceptGoValue,
}

/// When an accepted difference occurs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Occurrence {
    /// The difference occurs in the scripted cases of every unfiltered run of `diff`.
    InDiff,
    /// The difference occurs in every unfiltered run of `bad-input`.
    InBadInput,
    /// The difference occurs only in some runs, because of a race in kube-apiserver.
    Race,
}

use AcceptedValues::{Extra, Missing, Numbers, SameExceptGoValue, SameFirstLine, Texts};

/// The two places where a Status repeats a validation error.
const MESSAGES: &[&str] = &["body.message", "body.details.causes[].message"];

const fn in_diff(
    operation: &'static str,
    places: &'static [&'static str],
    values: AcceptedValues,
    reason: &'static str,
) -> AcceptedDifference {
    AcceptedDifference {
        operation,
        request: "",
        places,
        values,
        occurs: Occurrence::InDiff,
        reason,
    }
}

/// All accepted differences.
pub const ACCEPTED: &[AcceptedDifference] = &[
    in_diff(
        "GET version",
        &["body.compiler", "body.goVersion", "body.gitCommit"],
        Texts("*", "*"),
        "they describe how each program was built",
    ),
    in_diff("GET version", &["body.engramVersion"], Extra, "Engram adds its own version"),
    in_diff(
        "*",
        &["*.columnDefinitions[].description"],
        Texts("*", "*"),
        "Engram has its own descriptions of a Table's columns",
    ),
    in_diff(
        "GET apis",
        &["body.groups[].versions[batch/v1beta1]", "body.items[].versions[v1beta1]"],
        Extra,
        "Engram also serves `batch/v1beta1`",
    ),
    in_diff("GET ", &["body.paths./apis/batch/v1beta1"], Extra, "the same, in the list of paths"),
    in_diff("GET openapi/v3", &["body.paths.apis/batch/v1beta1"], Extra, "the same, in OpenAPI"),
    in_diff(
        "GET ",
        &["body.paths./healthz/*", "body.paths./livez/*", "body.paths./readyz/*"],
        Missing("*"),
        "Engram has fewer health checks",
    ),
    in_diff(
        "GET ",
        &["body.paths./healthz/informer-sync"],
        Extra,
        "Engram also offers this readiness check under `/healthz`",
    ),
    in_diff(
        "GET openapi/v3",
        &[
            "body.paths.version",
            "body.paths..well-known/openid-configuration",
            "body.paths.openid/v1/jwks",
        ],
        Missing("*"),
        "Engram serves these pages, but has no OpenAPI documents for them",
    ),
    in_diff(
        "GET componentstatuses",
        &["body.items[/controller-manager]", "body.items[/scheduler]"],
        Missing("*"),
        "Engram reports only its store",
    ),
    in_diff(
        "P* pods",
        MESSAGES,
        SameFirstLine("pod updates may not change fields"),
        "kube-apiserver appends a diff of its internal Go types",
    ),
    in_diff(
        "P* persistentvolumeclaims",
        MESSAGES,
        SameFirstLine("spec is immutable after creation"),
        "kube-apiserver appends a diff of its internal Go types",
    ),
    in_diff(
        "P* persistentvolumes",
        MESSAGES,
        SameFirstLine("spec.persistentvolumesource is immutable after creation"),
        "kube-apiserver appends a diff of its internal Go types",
    ),
    in_diff("P* jobs", MESSAGES, SameExceptGoValue, "Engram quotes the value in its JSON form"),
    in_diff(
        "P* statefulsets",
        MESSAGES,
        SameExceptGoValue,
        "Engram quotes the value in its JSON form",
    ),
    AcceptedDifference {
        operation: "PATCH widgets",
        request: "a.b/c",
        places: &["body.details.causes length"],
        values: Numbers(2, 1),
        occurs: Occurrence::InDiff,
        reason: "kube-apiserver lists an error in the metadata of a custom object twice",
    },
    AcceptedDifference {
        operation: "GET namespaces",
        request: "/api/v1/namespaces//configmaps",
        places: &["body.items[kube-system/extension-apiserver-authentication]"],
        values: Extra,
        occurs: Occurrence::InBadInput,
        reason: "this path lists all ConfigMaps; Engram publishes its generated client CA, and \
            kube-apiserver has none in this run",
    },
    AcceptedDifference {
        operation: "P* configmaps",
        request: "application/yaml",
        places: &["body.message"],
        values: Texts("*: yaml: line *: found a tab*", "*: yaml: while scanning *, found a tab*"),
        occurs: Occurrence::InBadInput,
        reason: "the YAML parsers word this error differently",
    },
    AcceptedDifference {
        operation: "WATCH configmaps",
        request: "watch=1&timeoutSeconds=-1",
        places: &["events length"],
        values: Numbers(0, 1),
        occurs: Occurrence::Race,
        reason: "when a watch times out at once, kube-apiserver sometimes sends an error event, \
            and Engram always does",
    },
    AcceptedDifference {
        operation: "PATCH deployments",
        request: "$setElementOrder/",
        places: &["header.warning"],
        values: Missing("*unknown field*$setElementOrder/*"),
        occurs: Occurrence::Race,
        reason: "kube-apiserver first patches its cached copy, which may be older, and also warns \
            about that attempt",
    },
];

impl AcceptedDifference {
    /// Returns the entry of `places` under which this row accepts a difference.
    #[must_use]
    pub fn accepting_place(&self, difference: &Difference) -> Option<&'static str> {
        let place = self.places.iter().find(|place| glob(place, &difference.place))?;
        let is_accepted = glob(self.operation, &difference.operation)
            && difference.request.contains(self.request)
            && self.values.accept(difference.upstream.as_ref(), difference.engram.as_ref());
        is_accepted.then_some(place)
    }
}

impl AcceptedValues {
    fn accept(self, reference: Option<&Value>, actual: Option<&Value>) -> bool {
        let texts = reference.and_then(Value::as_str).zip(actual.and_then(Value::as_str));
        match self {
            Texts(upstream, engram) => {
                texts.is_some_and(|(a, b)| glob(upstream, a) && glob(engram, b))
            }
            Numbers(upstream, engram) => {
                reference == Some(&upstream.into()) && actual == Some(&engram.into())
            }
            Missing(upstream) => {
                actual.is_none() && reference.is_some_and(|it| glob(upstream, &it.to_string()))
            }
            Extra => reference.is_none(),
            SameFirstLine(text) => texts.is_some_and(|(a, b)| {
                let [a, b] = [a, b].map(|message| message.lines().next().unwrap_or_default());
                // In a list of errors, more errors would follow the diff.
                a == b && a.contains(text) && !a.contains(" is invalid: [")
            }),
            SameExceptGoValue => texts.is_some_and(|(a, b)| {
                split_at_value(a).zip(split_at_value(b)).is_some_and(|(a, b)| {
                    let is_go_type = a[1].contains("\"Spec\":") || a[1].contains("\"Rules\":");
                    is_go_type && a[0] == b[0] && a[2] == b[2] && a[2] == ": field is immutable"
                })
            }),
        }
    }

    /// Describes the values for the compatibility page.
    #[must_use]
    pub fn describe(self) -> String {
        match self {
            Texts("*", "*") => "any two texts".to_owned(),
            Texts(upstream, engram) => {
                format!("`{upstream}` in kube-apiserver, `{engram}` in Engram")
            }
            Numbers(upstream, engram) => {
                format!("{upstream} in kube-apiserver, {engram} in Engram")
            }
            Missing("*") => "missing in Engram".to_owned(),
            Missing(upstream) => format!("`{upstream}`, missing in Engram"),
            Extra => "only in Engram".to_owned(),
            SameFirstLine(text) => format!("the lines after `{text}`"),
            SameExceptGoValue => "the value before `field is immutable`".to_owned(),
        }
    }
}

/// Splits a message into the text before `Invalid value: `, the JSON value, and the rest.
fn split_at_value(message: &str) -> Option<[&str; 3]> {
    let (before, rest) = message.split_once("Invalid value: ")?;
    let mut values = serde_json::Deserializer::from_str(rest).into_iter::<Value>();
    values.next()?.ok()?;
    let (value, after) = rest.split_at_checked(values.byte_offset())?;
    Some([before, value, after])
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::super::compare::compare;
    use super::super::report::{DiffReport, Difference};
    use super::Occurrence;

    /// Compares two bodies as a conversation does.
    fn report(operation: &str, request: &str, reference: &Value, actual: &Value) -> DiffReport {
        let mut report = DiffReport::default();
        for place in compare(&json!({"body": reference}), &json!({"body": actual})) {
            report.add(Difference::new("a test", operation.to_owned(), request.to_owned(), place));
        }
        report
    }

    #[test]
    fn a_namespace_that_is_removed_from_a_list_fails_the_comparison() {
        let list = |names: &[&str]| {
            let items: Value = names.iter().map(|it| json!({"metadata": {"name": it}})).collect();
            json!({"kind": "NamespaceList", "items": items})
        };
        let (whole, short) = (list(&["default", "kube-system"]), list(&["default"]));
        for request in ["GET /api/v1/namespaces", "GET /api/v1/namespaces//configmaps"] {
            assert_eq!(report("GET namespaces", request, &whole, &whole).unaccepted(), 0);
            assert_eq!(report("GET namespaces", request, &whole, &short).unaccepted(), 1);
            assert_eq!(report("GET namespaces", request, &short, &whole).unaccepted(), 1);
        }
    }

    fn is_accepted(operation: &str, reference: &str, actual: &str) -> bool {
        let [reference, actual] = [reference, actual].map(|message| json!({"message": message}));
        report(operation, "", &reference, &actual).unaccepted() == 0
    }

    #[test]
    fn the_message_of_a_job_may_differ_only_in_the_quoted_go_value() {
        let upstream = r#"spec.template: Invalid value: {"Spec":{}}: field is immutable"#;
        let accepts = |actual| is_accepted("PUT jobs", upstream, actual);
        assert!(accepts(r#"spec.template: Invalid value: {"spec":{}}: field is immutable"#));
        assert!(!accepts(r#"spec.selector: Invalid value: {"spec":{}}: field is immutable"#));
        assert!(!accepts(r#"spec.template: Invalid value: {"spec":{}}: must not be empty"#));
        assert!(!accepts("internal error"));
        let labels = |value| format!("Invalid value: {{\"a\":\"{value}\"}}: field is immutable");
        assert!(!is_accepted("PUT jobs", &labels("b"), &labels("c")));
    }

    #[test]
    fn the_message_of_a_pod_may_differ_only_in_its_diff() {
        let upstream = "spec: pod updates may not change fields\n@@ -1 +1 @@";
        assert!(is_accepted("PUT pods", upstream, "spec: pod updates may not change fields\n  a"));
        assert!(!is_accepted(
            "PUT pods",
            upstream,
            "status: pod updates may not change fields\n  a"
        ));
    }

    #[test]
    fn each_location_of_an_accepted_difference_is_unused_until_it_matches() {
        let [reference, actual] = ["gc", "rustc"].map(|compiler| json!({"compiler": compiler}));
        let unused = report("GET version", "", &reference, &actual).unused(Occurrence::InDiff);
        assert!(unused.contains(&"GET version: body.goVersion".to_owned()), "{unused:?}");
        assert!(!unused.contains(&"GET version: body.compiler".to_owned()), "{unused:?}");
        assert!(!unused.iter().any(|row| row.contains("configmaps")), "{unused:?}");
    }
}
