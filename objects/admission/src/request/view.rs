//! Exposes a request to CEL expressions, and evaluates match conditions against the request.

use std::sync::Arc;

use api_base::access::action::{ActedOn, Action, ActionDetails, ActionObject};
use api_base::access::authz::Authorizers;
use api_base::access::user::{SERVICE_ACCOUNT, User, service_account_groups};
use api_base::selector::FieldSelector;
use api_base::status::aggregated;
use api_base::tables::read::{items, text};
use cel_rules::admission::{
    AdmissionCompiler, BudgetExceeded, Evaluator, Expression, ExpressionError, PolicyVariables,
    Purpose, RequestValues,
};
use cel_rules::authorizer::{AuthorizationCheck, Authorizer, CheckPrincipal, Decision};
use cel_rules::limits::MATCH_CONDITIONS_COST_MAX;
use registry::ServedResource;
use schema::Value;

use super::AdmissionRequest;

/// A request as CEL expressions see it, in one API version.
pub(crate) struct RequestView {
    attributes: Value,
    authorizer: Arc<dyn Authorizer>,
    /// The attributes of the requested resource, for `authorizer.requestResource`.
    resource: AuthorizationCheck,
}

/// Compiles the `matchConditions` of a webhook or of a policy's spec.
pub(crate) fn compile_conditions(
    owner: &Value,
    compiler: &mut AdmissionCompiler,
) -> Vec<Expression> {
    let conditions = items(owner, "matchConditions").iter();
    conditions.map(|it| compiler.compile(text(it, "expression"), Purpose::Condition)).collect()
}

/// Match conditions cannot be evaluated.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConditionError {
    /// The conditions together exceed the CEL cost budget.
    #[error(transparent)]
    Budget(#[from] BudgetExceeded),
    /// No condition is false, but some failed to evaluate.
    #[error("{}", aggregated(.0.iter().map(ToString::to_string)).unwrap_or_default())]
    Evaluation(Vec<ExpressionError>),
}

impl RequestView {
    pub(crate) fn new(request: &AdmissionRequest<'_>, served: &ServedResource) -> Self {
        let (context, target) = (request.context(), request.target());
        let (user, authorizers) = (Arc::clone(&context.user), context.authorizers.clone());
        let resource = AuthorizationCheck {
            group: target.resource.group().to_owned(),
            resource: target.resource.plural().to_owned(),
            subresource: target.subresource.clone().unwrap_or_default(),
            namespace: request.namespace().to_owned(),
            name: request.name().to_owned(),
            ..AuthorizationCheck::default()
        };
        let authorizer = Arc::new(RequestAuthorizer { user, authorizers });
        Self { attributes: request.review_fields(served), authorizer, resource }
    }

    /// Returns the values of the CEL variables, with the parameters and the namespace set to null.
    pub(crate) fn values<'a>(&'a self, [object, old_object]: &'a [Value; 2]) -> RequestValues<'a> {
        let (request, null) = (&self.attributes, &Value::Null);
        RequestValues { object, old_object, request, params: null, namespace: null }
    }

    /// Returns an evaluator whose expressions may query the authorizer.
    pub(crate) fn evaluator<'a>(
        &self,
        values: RequestValues<'a>,
        variables: &'a PolicyVariables,
        budget: u64,
    ) -> Evaluator<'a> {
        let evaluator = Evaluator::new(values, variables, budget);
        evaluator.with_authorizer(Arc::clone(&self.authorizer), self.resource.clone())
    }

    /// Returns whether all match conditions are true. A false condition takes precedence over
    /// errors in other conditions.
    ///
    /// *Errors*: the conditions cannot be evaluated. The caller then applies the failure policy.
    pub(crate) fn matches_conditions(
        &self,
        conditions: &[Expression],
        values: RequestValues<'_>,
        variables: &PolicyVariables,
    ) -> Result<bool, ConditionError> {
        if conditions.is_empty() {
            return Ok(true);
        }
        // Compat: match conditions see no namespace object, and see the resource in the API version
        // of the original request.
        let original = &self.attributes["requestResource"];
        let unconverted = (self.attributes["resource"] != *original).then(|| {
            let mut attributes = self.attributes.clone();
            attributes["resource"] = original.clone();
            attributes
        });
        let request = unconverted.as_ref().unwrap_or(&self.attributes);
        let values = RequestValues { request, namespace: &Value::Null, ..values };
        let mut evaluator = self.evaluator(values, variables, MATCH_CONDITIONS_COST_MAX);
        let (mut holds, mut errors) = (true, Vec::new());
        for condition in conditions {
            match evaluator.evaluate(condition)? {
                Ok(value) => holds &= value.as_bool() != Some(false),
                Err(error) => errors.push(error),
            }
        }
        if holds && !errors.is_empty() {
            Err(ConditionError::Evaluation(errors))
        } else {
            Ok(holds)
        }
    }
}

/// Implements CEL's `authorizer.….check()` with the server's authorizers.
struct RequestAuthorizer {
    user: Arc<User>,
    authorizers: Option<Arc<Authorizers>>,
}

impl Authorizer for RequestAuthorizer {
    fn decide(&self, question: &AuthorizationCheck) -> Decision {
        let Some(authorizers) = &self.authorizers else { return Decision::default() };
        let user = match &question.principal {
            CheckPrincipal::User => &*self.user,
            CheckPrincipal::ServiceAccount { namespace, name } => &User {
                name: format!("{SERVICE_ACCOUNT}{namespace}:{name}"),
                groups: service_account_groups(namespace),
                ..User::default()
            },
        };
        let AuthorizationCheck { verb, group, resource, subresource, namespace, name, .. } =
            question;
        let fields = &FieldSelector::terms_of(&question.field_selector).unwrap_or_default();
        let objects = ActedOn { group, resource, subresource, namespace, name, fields };
        let path = question.path.as_deref();
        let object = path.map_or(ActionObject::Resource(objects), ActionObject::Page);
        let details =
            ActionDetails { labels: &question.label_selector, ..ActionDetails::default() };
        let verdict = authorizers.verdict_with_details(&Action { user, verb, object }, details);
        Decision { allowed: verdict.is_allowed, reason: verdict.reason, error: verdict.error }
    }
}
