//! Checks the rules of a CRD when it is written: they must compile, have the right type and stay
//! within the cost limits.

use serde_json::{Value as Json, json};

use super::{FaultReason, FaultValue, RuleEnvironments, RuleFault, text};
use crate::program::Program;
use crate::shape::Shape;
use crate::types::Type;

/// The limit on a rule's estimated cost, multiplied by how often its field can occur in an object.
const RULE_COST_MAX: u64 = 10_000_000;
/// The limit on the total estimated cost of all rules in a schema.
const SCHEMA_COST_MAX: u64 = 100_000_000;
/// The number of most expensive rules that the error names when the total cost is too high.
const NAMED_MAX: usize = 4;
/// The limit on the total bytes in the paths of all fields and rules of a schema that has rules.
/// The name of each CEL type repeats the names of the fields above it.
const PATH_BYTES_MAX: u64 = 32 << 20;

/// Returns the errors in the rules of an `openAPIV3Schema`, which must be structural and otherwise
/// valid. `path` is the field path of the schema.
#[must_use]
pub fn check_rules(schema: &Json, path: &str) -> Vec<RuleFault> {
    let mut check = RuleChecker { faults: Vec::new(), total: 0, expensive: Vec::new() };
    let (rule_count, path_bytes) = measure(schema, 0);
    if rule_count == 0 {
        return Vec::new();
    }
    if path_bytes > PATH_BYTES_MAX {
        let detail = "the paths of the fields and rules exceed 32 MiB in total; use shorter names";
        check.report(path.to_owned(), FaultReason::Forbidden, None, detail);
        return check.faults;
    }
    let root =
        SchemaPart { schema, path: path.to_owned(), times_max: Some(1), uncorrelatable_at: None };
    check.part(&root, true);
    check.finish(path)
}

/// Returns whether the paths in a schema are short enough for its rules to be compiled.
pub(super) fn has_bounded_paths(schema: &Json) -> bool {
    measure(schema, 0).1 <= PATH_BYTES_MAX
}

/// Returns the number of rules in a schema, and the bytes in the paths of all its fields and rules.
fn measure(schema: &Json, own_path_bytes: u64) -> (u64, u64) {
    let rules = schema.get("x-kubernetes-validations").and_then(Json::as_array);
    let rule_count = rules.map_or(0, Vec::len) as u64;
    let properties = schema.get("properties").and_then(Json::as_object).into_iter().flatten();
    let properties = properties.map(|(name, inner)| (name.as_str(), inner));
    let elements = ["items", "additionalProperties"].into_iter();
    let elements = elements.filter_map(|name| Some((name, schema.get(name)?)));
    let parts = properties.chain(elements);
    let sizes = parts.map(|(name, inner)| measure(inner, own_path_bytes + name.len() as u64 + 1));
    let own = (rule_count, own_path_bytes * (rule_count + 1));
    sizes.fold(own, |sum, size| (sum.0 + size.0, sum.1 + size.1))
}

/// A node of the schema, with the context needed to check its rules.
struct SchemaPart<'j> {
    schema: &'j Json,
    path: String,
    /// The maximum number of times that the node can occur in an object; `None` if unbounded.
    times_max: Option<u64>,
    /// The path of the enclosing list whose elements cannot be correlated with their old values, if
    /// there is one.
    uncorrelatable_at: Option<String>,
}

struct RuleChecker {
    faults: Vec<RuleFault>,
    total: u64,
    /// The most expensive rules, each with its cost and path.
    expensive: Vec<(u64, String)>,
}

impl RuleChecker {
    fn part(&mut self, part: &SchemaPart<'_>, is_resource: bool) {
        for inner in part.inner() {
            self.part(&inner, false);
        }
        let rules = part.schema.get("x-kubernetes-validations").and_then(Json::as_array);
        let Some(rules) = rules.filter(|rules| !rules.is_empty()) else { return };
        let place = format!("{}.x-kubernetes-validations", part.path);
        let has_type = part.schema.get("type").is_some()
            || part.schema.get("x-kubernetes-int-or-string").is_some();
        let shape = Shape::from_schema(part.schema, "self", is_resource);
        let Some(shape) = shape.filter(|_| has_type) else {
            let detail = "internal error: failed to construct type information for \
                          x-kubernetes-validations rules: unable to convert structural schema to \
                          CEL declarations";
            return self.report(place, FaultReason::Internal, None, detail);
        };
        let environments = RuleEnvironments::new(&shape);
        for (index, rule) in rules.iter().enumerate() {
            self.rule(part, rule, &format!("{place}[{index}]"), &environments);
        }
    }

    fn report(
        &mut self,
        path: String,
        reason: FaultReason,
        value: Option<FaultValue>,
        detail: impl Into<String>,
    ) {
        let detail = detail.into();
        self.faults.push(RuleFault { path, reason, value, detail, is_unchanged: false });
    }

    fn rule(&mut self, part: &SchemaPart<'_>, rule: &Json, place: &str, all: &RuleEnvironments) {
        let source = text(rule, "rule");
        let environment = all.of(rule);
        let path = format!("{place}.rule");
        let compiled = match Program::compile(source, environment) {
            Ok(program) if *program.result_type() == Type::Bool => Ok(program),
            Ok(_) => Err("cel expression must evaluate to a bool".to_owned()),
            Err(error) if error.problems.is_empty() => {
                Err(format!("program instantiation failed: {error}"))
            }
            Err(error) => Err(format!("compilation failed: {error}")),
        };
        let program = match compiled {
            Ok(program) => program,
            Err(detail) => {
                self.report(path, FaultReason::Invalid, Some(format_rule(rule)), detail);
                return self.reject_optional_old(rule, place);
            }
        };
        let times = part.times_max.unwrap_or_else(|| all.shape.cardinality_max());
        let cost = program.cost_estimate().max.saturating_mul(times);
        self.charge(path.clone(), "estimated rule cost", cost);
        self.message(rule, place, environment);
        if program.uses("oldSelf") {
            if let Some(uncorrelatable_at) = &part.uncorrelatable_at {
                let detail = format!(
                    "oldSelf cannot be used on the uncorrelatable portion of the schema within \
                     {uncorrelatable_at}"
                );
                self.report(
                    path,
                    FaultReason::Invalid,
                    Some(FaultValue::Json(json!(source))),
                    detail,
                );
            }
        } else {
            self.reject_optional_old(rule, place);
        }
    }

    /// Rejects `optionalOldSelf` in a rule that does not use `oldSelf`, or does not compile.
    fn reject_optional_old(&mut self, rule: &Json, place: &str) {
        if let Some(flag) = rule.get("optionalOldSelf").filter(|flag| !flag.is_null()) {
            let detail = "may not be set if oldSelf is not used in rule";
            let path = format!("{place}.optionalOldSelf");
            self.report(path, FaultReason::Invalid, Some(FaultValue::Json(flag.clone())), detail);
        }
    }

    fn message(&mut self, rule: &Json, place: &str, environment: &crate::Environment) {
        let source = text(rule, "messageExpression");
        if source.is_empty() {
            return;
        }
        let path = format!("{place}.messageExpression");
        let detail = match Program::compile(source, environment) {
            Ok(program) if *program.result_type() == Type::String => {
                let cost = program.cost_estimate().max;
                return self.charge(path, "estimated messageExpression cost", cost);
            }
            Ok(_) => "messageExpression must evaluate to a string".to_owned(),
            Err(error) if error.problems.is_empty() => {
                format!("messageExpression instantiation failed: {error}")
            }
            Err(error) => format!("messageExpression compilation failed: {error}"),
        };
        self.report(path, FaultReason::Invalid, Some(format_rule(rule)), detail);
    }

    fn charge(&mut self, path: String, what: &str, cost: u64) {
        if cost > RULE_COST_MAX {
            let detail = excess_cost_message(what, cost, RULE_COST_MAX);
            self.report(path.clone(), FaultReason::Forbidden, None, detail);
        }
        self.total = self.total.saturating_add(cost);
        if cost >= SCHEMA_COST_MAX / 100 {
            self.expensive.push((cost, path));
            self.expensive.sort_by_key(|rule| std::cmp::Reverse(rule.0));
            self.expensive.truncate(NAMED_MAX);
        }
    }

    fn finish(mut self, path: &str) -> Vec<RuleFault> {
        if self.total > SCHEMA_COST_MAX {
            for (_, path) in std::mem::take(&mut self.expensive) {
                let detail = "contributed to estimated rule cost total exceeding cost limit for \
                              entire OpenAPIv3 schema";
                self.report(path, FaultReason::Forbidden, None, detail);
            }
            let what =
                "x-kubernetes-validations estimated rule cost total for entire OpenAPIv3 schema";
            let detail = excess_cost_message(what, self.total, SCHEMA_COST_MAX);
            self.report(path.to_owned(), FaultReason::Forbidden, None, detail);
        }
        self.faults
    }
}

impl<'j> SchemaPart<'j> {
    /// Returns the direct children of this schema node.
    fn inner(&self) -> Vec<SchemaPart<'j>> {
        let schema = self.schema;
        let limit = |name: &str| schema.get(name).map(|limit| limit.as_u64().unwrap_or(0));
        let values = schema.get("additionalProperties").filter(|values| values.is_object());
        let more = match text(schema, "type") {
            "object" if schema.get("additionalProperties").is_some() => limit("maxProperties"),
            "array" => limit("maxItems"),
            _ => Some(1),
        };
        let times_max = self.times_max.zip(more).map(|(times, more)| times.saturating_mul(more));
        let part = |schema: &'j Json, path: String| SchemaPart {
            schema,
            path,
            times_max,
            uncorrelatable_at: self.uncorrelatable_at.clone(),
        };
        let properties = schema.get("properties").and_then(Json::as_object).into_iter().flatten();
        let properties = properties
            .map(|(name, inner)| part(inner, format!("{}.properties[{name}]", self.path)));
        let values = values.map(|inner| part(inner, format!("{}.additionalProperties", self.path)));
        let items = schema.get("items").filter(|items| items.is_object()).map(|inner| {
            // Only the elements of a list with map keys can be correlated with their old values.
            let is_uncorrelatable = text(schema, "x-kubernetes-list-type") != "map";
            let uncorrelatable_at = self
                .uncorrelatable_at
                .clone()
                .or_else(|| is_uncorrelatable.then(|| self.path.clone()));
            SchemaPart { uncorrelatable_at, ..part(inner, format!("{}.items", self.path)) }
        });
        properties.chain(values).chain(items).collect()
    }
}

/// Formats a rule as Kubernetes does in errors: all fields, in the order of the Go struct.
fn format_rule(rule: &Json) -> FaultValue {
    let fields = [
        ("Rule", "rule", json!("")),
        ("Message", "message", json!("")),
        ("MessageExpression", "messageExpression", json!("")),
        ("Reason", "reason", Json::Null),
        ("FieldPath", "fieldPath", json!("")),
        ("OptionalOldSelf", "optionalOldSelf", Json::Null),
    ];
    let fields = fields.map(|(name, field, unset)| {
        let value = rule.get(field).unwrap_or(&unset).to_string();
        // Compat: Go's JSON encoder escapes the HTML characters `<`, `>` and `&`.
        let value = value.replace('<', "\\u003c").replace('>', "\\u003e").replace('&', "\\u0026");
        format!("\"{name}\":{value}")
    });
    FaultValue::Raw(format!("{{{}}}", fields.join(",")))
}

/// Builds the message that reports by what factor a cost exceeds its limit.
fn excess_cost_message(what: &str, cost: u64, cost_max: u64) -> String {
    let times = cost as f64 / cost_max as f64;
    let factor = if times > 100.0 {
        "more than 100x".to_owned()
    } else if times < 1.5 {
        format!("{times:.6}x")
    } else {
        format!("{times:.1}x")
    };
    format!(
        "{what} exceeds budget by factor of {factor} (try simplifying the rule, or adding maxItems, \
         maxProperties, and maxLength where arrays, maps, and strings are declared)"
    )
}
