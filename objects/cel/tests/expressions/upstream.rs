//! Runs the test tables of cel-go, of the CEL conformance suite and of Kubernetes against this
//! crate. The tables are read from Go's module cache.
//!
//! Rows that test features that Kubernetes lacks (protocol buffers) are skipped and counted.

mod go;
mod proto;
mod schemas;

use engram_cel::{Bindings, Environment, Evaluation, Program, Shape, limits};
use go::Go;
use serde_json::Value as Json;

const DEFINITIONS: &str = "k8s.io/apiextensions-apiserver@v0.37.0/pkg/apiserver/schema/cel";
const CONFORMANCE: &str = "cel.dev/expr@v0.25.1/tests/simple/testdata";

/// The counts of passed, failed and skipped rows of one table.
#[derive(Default)]
struct Tally {
    agree: usize,
    differ: Vec<String>,
    unread: usize,
}

impl Tally {
    fn note(&mut self, row: &str, result: Result<(), String>) {
        match result {
            Ok(()) => self.agree += 1,
            Err(reason) => self.differ.push(format!("{row}\n    {reason}")),
        }
    }

    /// Prints the rows that differ, and fails if there are more than the `differ_max` known
    /// differences.
    fn finish(self, table: &str, differ_max: usize) {
        let Tally { agree, differ, unread } = self;
        println!("{table}: {agree} agree, {} differ, {unread} are of other parts", differ.len());
        for row in &differ {
            println!("  {row}");
        }
        assert!(agree > 0, "{table}: nothing was read");
        assert!(differ.len() <= differ_max, "{table}: {} rows differ", differ.len());
    }
}

/// A test case for custom resource rules: a schema, an object and its old version.
struct RuleCase {
    shape: std::sync::Arc<Shape>,
    environment: Environment,
    object: Option<Json>,
    old: Option<Json>,
}

impl RuleCase {
    fn new(row: &Go, is_root: bool) -> Option<RuleCase> {
        let schema = schemas::schema(row.field("schema")?)?;
        let shape = Shape::from_schema(&schema, "self", is_root)?;
        let environment = Environment::new()
            .variable("self", &shape)
            .variable("oldSelf", &shape)
            .sized_by(&shape);
        let value = |name: &str| row.field(name).and_then(schemas::value);
        Some(RuleCase { environment, object: value("obj"), old: value("oldObj"), shape })
    }

    /// Returns the value and cost of a rule, or the error message that a user would see.
    fn run(&self, rule: &str) -> Result<(Option<bool>, u64), String> {
        let program =
            Program::compile(rule, &self.environment).map_err(|error| error.to_string())?;
        let object = self.object.as_ref().ok_or("the object cannot be read")?;
        let mut bindings = Bindings::new().json("self", object, &self.shape);
        if let Some(old) = &self.old {
            bindings = bindings.json("oldSelf", old, &self.shape);
        }
        let Evaluation { outcome, cost } = program.evaluate(&bindings, limits::CALL_COST_MAX);
        outcome.map(|value| (value.as_bool(), cost)).map_err(|failure| failure.to_string())
    }
}

#[test]
#[ignore = "needs cel-tests"]
fn custom_resource_rules_pass_and_fail_as_in_upstream_tests() {
    let folder = rig::go_module(DEFINITIONS);
    let source = std::fs::read_to_string(folder.join("validation_test.go")).expect("it is there");
    let mut tally = Tally::default();
    for row in go::rows(&source, "func TestValidationExpressions(") {
        let rules = row.field("valid").map(Go::elements).unwrap_or_default();
        let errors = row.field("errors").map(Go::entries).unwrap_or_default();
        let flag = |name: &str| row.field(name).and_then(Go::as_bool).unwrap_or(false);
        let (is_root, is_skipped) = (flag("isRoot"), flag("expectSkipped"));
        let Some(case) =
            RuleCase::new(&row, is_root).filter(|case| case.object.is_some() && !is_skipped)
        else {
            tally.unread += rules.len() + errors.len();
            continue;
        };
        let expected_cost = row.field("expectedCost").and_then(Go::as_u64);
        for rule in rules.iter().filter_map(|rule| rule.as_text()) {
            let result = match case.run(&rule) {
                Ok((Some(true), cost)) => match expected_cost {
                    Some(expected) if expected != cost => {
                        Err(format!("costs {cost}, not {expected}"))
                    }
                    _ => Ok(()),
                },
                other => Err(format!("{other:?}")),
            };
            tally.note(&rule, result);
        }
        for (rule, message) in errors {
            let (Some(rule), Some(message)) = (rule.as_text(), message.as_text()) else { continue };
            // Strip the text that the API server adds around CEL's own error messages.
            let message = message.rsplit("compilation failed: ").next().unwrap_or_default();
            let message = message.rsplit("instantiation failed: ").next().unwrap_or_default();
            let message = message.split(" evaluating rule").next().unwrap_or_default();
            let result = match case.run(&rule) {
                Ok((Some(false), _)) if message.contains("failed rule") => Ok(()),
                Err(error) if error.contains(message) => Ok(()),
                other => Err(format!("{other:?}, not {message}")),
            };
            tally.note(&rule, result);
        }
    }
    tally.finish("validation_test.go", 0);
}

#[test]
#[ignore = "needs cel-tests"]
fn rule_costs_match_upstream_tests() {
    let folder = rig::go_module(DEFINITIONS);
    let mut tally = Tally::default();
    for (file, start, is_estimate) in [
        ("celcoststability_test.go", "func TestCelCostStability(", false),
        ("celcoststability_test.go", "func TestCelEstimatedCostStability(", true),
    ] {
        let source = std::fs::read_to_string(folder.join(file)).expect("it is there");
        for row in go::rows(&source, start) {
            let costs = row.field("expectCost").map(Go::entries).unwrap_or_default();
            let Some(case) =
                RuleCase::new(&row, true).filter(|case| is_estimate || case.object.is_some())
            else {
                tally.unread += costs.len();
                continue;
            };
            for (rule, expected) in costs {
                let (Some(rule), Some(expected)) = (rule.as_text(), expected.as_u64()) else {
                    continue;
                };
                let cost = if is_estimate {
                    let program = Program::compile(&rule, &case.environment);
                    program.map(|program| program.cost_estimate().max).map_err(|e| e.to_string())
                } else {
                    case.run(&rule).map(|(_, cost)| cost)
                };
                let result = match cost {
                    Ok(cost) if cost == expected => Ok(()),
                    other => Err(format!("{other:?}, not {expected}")),
                };
                tally.note(&rule, result);
            }
        }
    }
    tally.finish("costs of rules", 0);
}

#[test]
#[ignore = "needs cel-tests"]
fn expressions_pass_the_cel_conformance_tests() {
    let folder = rig::go_module(CONFORMANCE);
    let mut tally = Tally::default();
    for file in [
        "basic",
        "bindings_ext",
        "comparisons",
        "conversions",
        "fp_math",
        "integer_math",
        "lists",
        "logic",
        "macros",
        "macros2",
        "optionals",
        "parse",
        "plumbing",
        "string",
        "string_ext",
        "timestamps",
    ] {
        let path = folder.join(format!("{file}.textproto"));
        let source = std::fs::read_to_string(&path).expect("it is there");
        for test in proto::tests(&source) {
            let Some((expression, expected)) = proto::expectation(&test) else {
                tally.unread += 1;
                continue;
            };
            match conforms(&expression, expected) {
                // CEL allows lists and maps of mixed types, but Kubernetes rejects them.
                Err(reason) if reason.contains("expected type") => tally.unread += 1,
                result => tally.note(&expression, result),
            }
        }
    }
    tally.finish("conformance tests", 0);
}

/// Checks that an expression equals the expression `expected`, or fails if `expected` is `None`.
fn conforms(expression: &str, expected: Option<String>) -> Result<(), String> {
    let environment = Environment::new().with_bindings();
    let text = match &expected {
        Some(expected) => format!("dyn({expression}) == dyn({expected})"),
        None => expression.to_owned(),
    };
    let program = Program::compile(&text, &environment).map_err(|error| error.to_string());
    let outcome = program.as_ref().map_err(Clone::clone).and_then(|program| {
        let evaluation = program.evaluate(&Bindings::new(), limits::CALL_COST_MAX);
        evaluation.outcome.map(|value| value.as_bool()).map_err(|failure| failure.to_string())
    });
    match (outcome, expected) {
        (Ok(Some(true)), Some(_)) | (Err(_), None) => Ok(()),
        (other, expected) => Err(format!("{other:?}, not {expected:?}")),
    }
}
