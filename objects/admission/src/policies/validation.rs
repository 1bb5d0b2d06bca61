//! Evaluates a validating policy once. Must not know: how a binding enforces a violation.

use api_base::status::Reason;
use cel_rules::admission::{BudgetExceeded, Evaluator, ExpressionError, RequestValues};
use cel_rules::limits::{MESSAGE_BYTES_MAX, OBJECT_COST_MAX};

use super::metrics::CheckFailure;
use super::policy::{AdmissionPolicy, PolicyValidation};
use crate::request::view::RequestView;

/// The maximum length of an audit annotation value. Longer values are truncated.
const ANNOTATION_BYTES_MAX: usize = 10 * 1024;
/// The total size of the messages to keep, which is more than a response or an audit event shows.
pub(super) const KEPT_BYTES_MAX: usize = 1 << 20;

/// The result of evaluating a policy against a request.
#[derive(Default)]
pub(super) struct PolicyFindings {
    pub(super) violations: Vec<PolicyViolation>,
    pub(super) annotations: Vec<AuditValue>,
}

/// The key of an audit annotation with its value, or with the error of its expression.
type AuditValue = (String, Result<String, ExpressionError>);

/// A validation that evaluated to false or could not be evaluated.
pub(super) struct PolicyViolation {
    /// The index of the validation in the policy's `validations`.
    pub(super) index: usize,
    pub(super) message: String,
    pub(super) reason: Reason,
    /// Why the validation could not be evaluated, in which case the failure policy applies.
    pub(super) error: Option<CheckFailure>,
}

impl PolicyViolation {
    fn error(index: usize, failure: CheckFailure, message: String) -> Self {
        Self { index, message, reason: Reason::Invalid, error: Some(failure) }
    }
}

/// Evaluates match conditions, validations, messages and audit annotations.
pub(super) fn validate(
    policy: &AdmissionPolicy,
    view: &RequestView,
    values: RequestValues<'_>,
) -> PolicyFindings {
    let evaluate = || -> Result<_, BudgetExceeded> {
        let violations = evaluate_validations(policy, view, values)?;
        Ok(PolicyFindings { violations, annotations: evaluate_annotations(policy, values)? })
    };
    let findings = match view.matches_conditions(&policy.conditions, values, &policy.variables) {
        Ok(true) => evaluate().map_err(|error| (CheckFailure::Budget, error.to_string())),
        Ok(false) => Ok(PolicyFindings::default()),
        Err(error) => Err((CheckFailure::from(&error), error.to_string())),
    };
    findings.unwrap_or_else(|(failure, problem)| PolicyFindings {
        violations: vec![PolicyViolation::error(0, failure, problem)],
        annotations: Vec::new(),
    })
}

fn evaluate_validations<'a>(
    policy: &'a AdmissionPolicy,
    view: &RequestView,
    values: RequestValues<'a>,
) -> Result<Vec<PolicyViolation>, BudgetExceeded> {
    let rules = &policy.validations;
    let mut evaluator = view.evaluator(values, &policy.variables, OBJECT_COST_MAX);
    let results = rules.iter().map(|rule| evaluator.evaluate(&rule.expression));
    let results = results.collect::<Result<Vec<_>, _>>()?;
    // Compat: the message expressions of validations that pass also count against the cost budget.
    let mut evaluator = Evaluator::new(values, &policy.variables, evaluator.budget());
    let violated = results.iter().map(|it| it.as_ref().is_ok_and(|it| it.as_bool() != Some(true)));
    let messages = evaluate_messages(rules.iter().zip(violated), &mut evaluator);
    let mut violations = Vec::new();
    for (index, (rule, result)) in rules.iter().zip(results).enumerate() {
        violations.push(match (result, &messages) {
            (Err(error), _) => {
                PolicyViolation::error(index, CheckFailure::from(&error), error.to_string())
            }
            (_, Err(problem)) => {
                let message = format!("failed messageExpression: {problem}");
                PolicyViolation::error(index, CheckFailure::Invalid, message)
            }
            (Ok(value), _) if value.as_bool() == Some(true) => continue,
            (_, Ok(messages)) => {
                let message = messages[index].as_ref().unwrap_or(&rule.message).clone();
                PolicyViolation { index, message, reason: rule.reason, error: None }
            }
        });
    }
    Ok(violations)
}

/// Evaluates the message of each rule, which is paired with whether it is violated. Keeps only the
/// messages of the first violations, because a short expression can yield a long message.
fn evaluate_messages<'a>(
    rules: impl Iterator<Item = (&'a PolicyValidation, bool)>,
    evaluator: &mut Evaluator<'a>,
) -> Result<Vec<Option<String>>, BudgetExceeded> {
    let (mut messages, mut bytes) = (Vec::new(), 0);
    for (rule, is_violated) in rules {
        let is_kept = is_violated && bytes < KEPT_BYTES_MAX;
        let message = evaluate_message(rule, evaluator)?.filter(|_| is_kept);
        bytes += message.as_ref().map_or(0, String::len);
        messages.push(message);
    }
    Ok(messages)
}

/// Returns the value of a rule's `messageExpression`, if that value is a single short line.
fn evaluate_message<'a>(
    rule: &'a PolicyValidation,
    evaluator: &mut Evaluator<'a>,
) -> Result<Option<String>, BudgetExceeded> {
    let Some(expression) = &rule.message_expression else { return Ok(None) };
    let Ok(value) = evaluator.evaluate(expression)? else { return Ok(None) };
    let text = value.as_str().unwrap_or_default().trim();
    let fits = (1..=MESSAGE_BYTES_MAX).contains(&text.len()) && !text.contains('\n');
    Ok(fits.then(|| text.to_owned()))
}

/// Evaluates the policy's audit annotations. Compat: their expressions have a separate cost budget
/// and no authorizer.
fn evaluate_annotations<'a>(
    policy: &'a AdmissionPolicy,
    values: RequestValues<'a>,
) -> Result<Vec<AuditValue>, BudgetExceeded> {
    let mut evaluator = Evaluator::new(values, &policy.variables, OBJECT_COST_MAX);
    let mut annotations = Vec::new();
    for (key, expression) in &policy.annotations {
        let text = evaluator.evaluate(expression)?.map(|value| {
            let text = value.as_str().unwrap_or_default().trim();
            text[..text.floor_char_boundary(ANNOTATION_BYTES_MAX)].to_owned()
        });
        if !text.as_ref().is_ok_and(String::is_empty) {
            annotations.push((format!("{}/{key}", policy.name), text));
        }
    }
    Ok(annotations)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_messages_of_the_first_violations_are_kept() {
        let rule = json!({"expression": "false", "messageExpression": "string(object.text)"});
        let policy = AdmissionPolicy::read(&json!({"spec": {"validations": [rule]}}));
        let (object, null) = (&json!({"text": "x".repeat(4096)}), &json!(null));
        let values = RequestValues {
            object,
            old_object: null,
            request: null,
            params: null,
            namespace: null,
        };
        let mut evaluator = Evaluator::new(values, &policy.variables, OBJECT_COST_MAX);
        let rules = (0..1000).map(|index| (&policy.validations[0], index >= 500));
        let messages = evaluate_messages(rules, &mut evaluator).expect("within the budget");
        assert_eq!(messages.iter().flatten().count(), KEPT_BYTES_MAX / 4096);
        assert_eq!(messages.iter().position(Option::is_some), Some(500));
    }
}
