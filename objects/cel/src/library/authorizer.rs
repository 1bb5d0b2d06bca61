//! Authorization checks in CEL: `authorizer.group("").resource("pods").check("list").allowed()`.
//!
//! The API server decides them; this file only collects the attributes of each check.

use std::sync::Arc;

use values::formats;

use super::extended::outcome;
use super::{Arguments, Functions};
use crate::value::extension::ExtensionValue;
use crate::value::extension::access::{Access, Stage};
pub use crate::value::extension::access::{
    AuthorizationCheck, Authorizer, CheckPrincipal, Decision,
};
use crate::value::{EvalResult, Failure, Value};

/// Returns the value of the variable `authorizer`.
#[must_use]
pub fn authorizer_value<'a>(authorizer: Arc<dyn Authorizer>) -> Value<'a> {
    let attributes = AuthorizationCheck::default();
    Value::Extended(ExtensionValue::Access(Arc::new(Access {
        authorizer,
        attributes,
        stage: Stage::Authorizer,
    })))
}

/// Returns the value of `authorizer.requestResource`: a resource check that lacks only its verb.
#[must_use]
pub fn resource_check_value<'a>(
    authorizer: Arc<dyn Authorizer>,
    attributes: AuthorizationCheck,
) -> Value<'a> {
    Value::Extended(ExtensionValue::Access(Arc::new(Access {
        authorizer,
        attributes,
        stage: Stage::Resource,
    })))
}

pub(super) const FUNCTIONS: Functions = &[
    ("path", |a| {
        let path = non_blank_text(a, 1)?;
        next(a, Stage::Path, |check| check.path = Some(path))
    }),
    ("group", |a| {
        let group = a.text(1)?.to_string();
        next(a, Stage::Group, |check| check.group = group)
    }),
    ("resource", |a| {
        let resource = non_blank_text(a, 1)?;
        next(a, Stage::Resource, |check| check.resource = resource)
    }),
    ("subresource", |a| with(a, |check, text| check.subresource = text)),
    ("namespace", |a| with(a, |check, text| check.namespace = text)),
    ("name", |a| with(a, |check, text| check.name = text)),
    ("fieldSelector", |a| with(a, |check, text| check.field_selector = text)),
    ("labelSelector", |a| with(a, |check, text| check.label_selector = text)),
    ("serviceAccount", service_account),
    ("check", |a| {
        let access = access(a)?;
        let mut check = access.attributes.clone();
        check.verb = a.text(1)?.to_string();
        let decision = access.authorizer.decide(&check);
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
        _ => Err(Failure::NoOverload),
    }
}

fn decision<'v>(arguments: &Arguments<'v, '_>) -> Result<&'v Decision, Failure> {
    match &access(arguments)?.stage {
        Stage::Decided(decision) => Ok(decision),
        _ => Err(Failure::NoOverload),
    }
}

/// Returns a string argument, or an error if it is blank.
fn non_blank_text(arguments: &Arguments<'_, '_>, at: usize) -> Result<String, Failure> {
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
    change: impl FnOnce(&mut AuthorizationCheck),
) -> EvalResult<'a> {
    let mut next = Access { stage, ..access(arguments)?.clone() };
    change(&mut next.attributes);
    outcome(ExtensionValue::Access(Arc::new(next)))
}

fn with<'a>(
    arguments: &Arguments<'_, 'a>,
    change: fn(&mut AuthorizationCheck, String),
) -> EvalResult<'a> {
    let text = arguments.text(1)?.to_string();
    next(arguments, Stage::Resource, |attributes| change(attributes, text))
}

fn service_account<'a>(arguments: &Arguments<'_, 'a>) -> EvalResult<'a> {
    let (namespace, name) = (arguments.text(1)?.to_string(), arguments.text(2)?.to_string());
    if !formats::dns_subdomain(&name).is_empty() {
        return Err(Failure::error("Invalid service account name"));
    }
    if !formats::dns_label(&namespace).is_empty() {
        return Err(Failure::error("Invalid service account namespace"));
    }
    let principal = CheckPrincipal::ServiceAccount { namespace, name };
    next(arguments, Stage::Authorizer, |attributes| attributes.principal = principal)
}
