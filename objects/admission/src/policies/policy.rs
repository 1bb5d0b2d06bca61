//! Validating and mutating admission policies and their bindings, with compiled expressions.

use api_base::status::Reason;
use api_base::tables::read::{items, text, texts};
use cel_rules::admission::{AdmissionCompiler, Expression, PolicyVariables, Purpose};
use resources::admissionregistration::parameter_kind::ParameterKind;
use schema::Value;

use super::parameters::ParameterReference;
use crate::request::filter::RequestFilter;
use crate::request::view::compile_conditions;

/// A compiled admission policy. A validating policy has no mutations, and a mutating policy has no
/// validations or audit annotations.
#[derive(Debug)]
pub(super) struct AdmissionPolicy {
    pub(super) name: String,
    pub(super) filter: RequestFilter,
    pub(super) parameter_kind: Option<ParameterKind>,
    /// Whether a request is allowed if the policy cannot be evaluated (`failurePolicy: Ignore`).
    pub(super) ignores_errors: bool,
    pub(super) conditions: Vec<Expression>,
    pub(super) variables: PolicyVariables,
    pub(super) validations: Vec<PolicyValidation>,
    /// The key and value expression of each audit annotation.
    pub(super) annotations: Vec<(String, Expression)>,
    pub(super) mutations: Vec<(Purpose, Expression)>,
    /// Whether the policy may be reinvoked in the second round of mutations (`reinvocationPolicy:
    /// IfNeeded`).
    pub(super) allows_reinvocation: bool,
}

/// One rule of a validating policy.
#[derive(Debug)]
pub(super) struct PolicyValidation {
    pub(super) expression: Expression,
    pub(super) message_expression: Option<Expression>,
    /// The failure message to use if `messageExpression` is absent or yields no message.
    pub(super) message: String,
    pub(super) reason: Reason,
}

/// A binding, which puts an admission policy into effect.
#[derive(Debug)]
pub(super) struct PolicyBinding {
    pub(super) name: String,
    pub(super) policy: String,
    pub(super) filter: Option<RequestFilter>,
    pub(super) parameters: Option<ParameterReference>,
    /// The binding's validation actions: any of `Deny`, `Warn` and `Audit`.
    pub(super) actions: Vec<String>,
}

impl AdmissionPolicy {
    pub(super) fn read(policy: &Value) -> Self {
        let spec = &policy["spec"];
        let parameter_kind = ParameterKind::from_policy(policy);
        let mut compiler = AdmissionCompiler::new(parameter_kind.is_some());
        compiler.declare_variables();
        for variable in items(spec, "variables") {
            compiler.define(text(variable, "name"), text(variable, "expression"));
        }
        let [validations, annotations, mutations] =
            ["validations", "auditAnnotations", "mutations"].map(|field| items(spec, field).iter());
        Self {
            name: text(policy, "metadata.name").to_owned(),
            filter: RequestFilter::from_policy(&spec["matchConstraints"]),
            parameter_kind,
            ignores_errors: spec["failurePolicy"] == "Ignore",
            conditions: compile_conditions(spec, &mut compiler),
            validations: validations.map(|it| compile_validation(it, &mut compiler)).collect(),
            annotations: annotations.map(|it| compile_annotation(it, &mut compiler)).collect(),
            mutations: mutations.map(|it| compile_mutation(it, &mut compiler)).collect(),
            variables: compiler.into_variables(),
            allows_reinvocation: spec["reinvocationPolicy"] == "IfNeeded",
        }
    }
}

fn compile_validation(rule: &Value, compiler: &mut AdmissionCompiler) -> PolicyValidation {
    let (expression, message) = (text(rule, "expression"), text(rule, "messageExpression"));
    PolicyValidation {
        expression: compiler.compile(expression, Purpose::Condition),
        message_expression: (!message.is_empty())
            .then(|| compiler.compile(message, Purpose::Message)),
        message: match text(rule, "message").trim() {
            "" => format!("failed expression: {}", expression.trim()),
            message => message.to_owned(),
        },
        reason: match text(rule, "reason") {
            "Forbidden" => Reason::Forbidden,
            "RequestEntityTooLarge" => Reason::RequestEntityTooLarge,
            _ => Reason::Invalid,
        },
    }
}

fn compile_annotation(
    annotation: &Value,
    compiler: &mut AdmissionCompiler,
) -> (String, Expression) {
    let value = compiler.compile(text(annotation, "valueExpression"), Purpose::Annotation);
    (text(annotation, "key").to_owned(), value)
}

fn compile_mutation(mutation: &Value, compiler: &mut AdmissionCompiler) -> (Purpose, Expression) {
    let (purpose, field) = match text(mutation, "patchType") {
        "JSONPatch" => (Purpose::JsonPatch, "jsonPatch.expression"),
        _ => (Purpose::ApplyConfiguration, "applyConfiguration.expression"),
    };
    (purpose, compiler.compile(text(mutation, field), purpose))
}

impl PolicyBinding {
    pub(super) fn read(binding: &Value) -> Self {
        let spec = &binding["spec"];
        Self {
            name: text(binding, "metadata.name").to_owned(),
            policy: text(spec, "policyName").to_owned(),
            filter: spec.get("matchResources").map(RequestFilter::from_policy),
            parameters: spec.get("paramRef").map(ParameterReference::read),
            actions: texts(spec, "validationActions").into_iter().map(str::to_owned).collect(),
        }
    }
}
