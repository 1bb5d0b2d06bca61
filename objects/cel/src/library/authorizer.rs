//! Questions of access: `authorizer.group("").resource("pods").check("list").allowed()`.
//!
//! The API server answers them; this file only gathers what is asked.

use std::fmt;
use std::sync::Arc;

use values::formats;

use super::extended::{ExtensionValue, outcome};
use super::{Arguments, Functions};
use crate::program::Failure;
use crate::run::EvalResult;
use crate::value::Value;

/// Answers permission checks.
pub trait Authorizer: Send + Sync {
    /// Decides. It is called while an expression is evaluated, at most twice for each evaluation.
    fn decide(&self, question: &Question) -> Decision;
}

/// Who asks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Asker {
    /// The user of the request.
    #[default]
    User,
    /// A service account.
    ServiceAccount {
        /// Its namespace.
        namespace: String,
        /// Its name.
        name: String,
    },
}

/// What is asked.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Question {
    /// For whom.
    pub asker: Asker,
    /// The verb.
    pub verb: String,
    /// The path where this is not about a resource.
    pub path: Option<String>,
    /// The API group.
    pub group: String,
    /// The resource.
    pub resource: String,
    /// Its part, empty for the resource itself.
    pub subresource: String,
    /// The namespace, empty for all.
    pub namespace: String,
    /// The object's name, empty for all.
    pub name: String,
    /// A selector of fields, unparsed; empty for none.
    pub field_selector: String,
    /// A selector of labels, unparsed; empty for none.
    pub label_selector: String,
}

/// The answer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Decision {
    /// Whether it is allowed.
    pub allowed: bool,
    /// Why.
    pub reason: String,
    /// What went wrong, if anything did.
    pub error: Option<String>,
}

/// How far a question has got.
#[derive(Clone)]
#[doc(hidden)]
pub struct Access {
    authorizer: Arc<dyn Authorizer>,
    question: Question,
    stage: Stage,
}

#[derive(Clone, Debug)]
enum Stage {
    Authorizer,
    Path,
    Group,
    Resource,
    Decided(Decision),
}

impl fmt::Debug for Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Access")
            .field("question", &self.question)
            .field("stage", &self.stage)
            .finish()
    }
}

impl Access {
    pub(crate) fn type_name(&self) -> &'static str {
        match self.stage {
            Stage::Authorizer => "kubernetes.authorization.Authorizer",
            Stage::Path => "kubernetes.authorization.PathCheck",
            Stage::Group => "kubernetes.authorization.GroupCheck",
            Stage::Resource => "kubernetes.authorization.ResourceCheck",
            Stage::Decided(_) => "kubernetes.authorization.Decision",
        }
    }
}

/// The value of the variable `authorizer`.
#[must_use]
pub fn authorizer_value<'a>(authorizer: Arc<dyn Authorizer>) -> Value<'a> {
    let question = Question::default();
    Value::Extended(ExtensionValue::Access(Arc::new(Access {
        authorizer,
        question,
        stage: Stage::Authorizer,
    })))
}

/// The value of `authorizer.requestResource`: a question that has everything but its verb.
#[must_use]
pub fn resource_check_value<'a>(authorizer: Arc<dyn Authorizer>, question: Question) -> Value<'a> {
    Value::Extended(ExtensionValue::Access(Arc::new(Access {
        authorizer,
        question,
        stage: Stage::Resource,
    })))
}

pub(super) const FUNCTIONS: Functions = &[
    ("path", |a| {
        let path = filled(a, 1)?;
        next(a, Stage::Path, |question| question.path = Some(path))
    }),
    ("group", |a| {
        let group = a.text(1)?.to_string();
        next(a, Stage::Group, |question| question.group = group)
    }),
    ("resource", |a| {
        let resource = filled(a, 1)?;
        next(a, Stage::Resource, |question| question.resource = resource)
    }),
    ("subresource", |a| with(a, |question, text| question.subresource = text)),
    ("namespace", |a| with(a, |question, text| question.namespace = text)),
    ("name", |a| with(a, |question, text| question.name = text)),
    ("fieldSelector", |a| with(a, |question, text| question.field_selector = text)),
    ("labelSelector", |a| with(a, |question, text| question.label_selector = text)),
    ("serviceAccount", service_account),
    ("check", |a| {
        let access = access(a)?;
        let mut question = access.question.clone();
        question.verb = a.text(1)?.to_string();
        let decision = access.authorizer.decide(&question);
        next(a, Stage::Decided(decision), |_| {})
    }),
    ("allowed", |a| Ok(Value::Bool(decision(a)?.allowed))),
    ("reason", |a| Ok(Value::text(decision(a)?.reason.as_str()))),
    ("errored", |a| Ok(Value::Bool(decision(a)?.error.is_some()))),
    ("error", |a| Ok(Value::text(decision(a)?.error.as_deref().unwrap_or_default()))),
];

fn access<'v>(arguments: &Arguments<'v, '_>) -> Result<&'v Access, Failure> {
    match arguments.get(0)? {
        Value::Extended(ExtensionValue::Access(access)) => Ok(access),
        _ => Err(Failure::no_overload()),
    }
}

fn decision<'v>(arguments: &Arguments<'v, '_>) -> Result<&'v Decision, Failure> {
    match &access(arguments)?.stage {
        Stage::Decided(decision) => Ok(decision),
        _ => Err(Failure::no_overload()),
    }
}

/// A text that must not be empty.
fn filled(arguments: &Arguments<'_, '_>, at: usize) -> Result<String, Failure> {
    let text = arguments.text(at)?;
    if !text.trim().is_empty() {
        return Ok(text.to_string());
    }
    let what = if matches!(access(arguments)?.stage, Stage::Group) { "resource" } else { "path" };
    Err(Failure::error(format!("{what} must not be empty")))
}

fn next<'a>(
    arguments: &Arguments<'_, 'a>,
    stage: Stage,
    change: impl FnOnce(&mut Question),
) -> EvalResult<'a> {
    let mut next = Access { stage, ..access(arguments)?.clone() };
    change(&mut next.question);
    outcome(ExtensionValue::Access(Arc::new(next)))
}

fn with<'a>(arguments: &Arguments<'_, 'a>, change: fn(&mut Question, String)) -> EvalResult<'a> {
    let text = arguments.text(1)?.to_string();
    next(arguments, Stage::Resource, |question| change(question, text))
}

fn service_account<'a>(arguments: &Arguments<'_, 'a>) -> EvalResult<'a> {
    let (namespace, name) = (arguments.text(1)?.to_string(), arguments.text(2)?.to_string());
    if !formats::dns_subdomain(&name).is_empty() {
        return Err(Failure::error("Invalid service account name"));
    }
    if !formats::dns_label(&namespace).is_empty() {
        return Err(Failure::error("Invalid service account namespace"));
    }
    let asker = Asker::ServiceAccount { namespace, name };
    next(arguments, Stage::Authorizer, |question| question.asker = asker)
}
