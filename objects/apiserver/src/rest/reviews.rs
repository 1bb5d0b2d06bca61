//! Authentication and access reviews: objects that are evaluated immediately and never stored.
//!
//! Invariant: the result of a review is the decision that the server enforces for real requests.

use schema::Value;
use serde_json::json;

use super::access_reviews::{self, ReviewSubject};
use crate::access::authz::Authorizers;
use crate::access::user::User;
use crate::status::Status;

/// Returns whether a resource is an authentication or access review.
pub(crate) fn is_review(group: &str, plural: &str) -> bool {
    matches!(
        (group, plural),
        ("authentication.k8s.io", "tokenreviews" | "selfsubjectreviews")
            | (
                "authorization.k8s.io",
                "subjectaccessreviews"
                    | "selfsubjectaccessreviews"
                    | "localsubjectaccessreviews"
                    | "selfsubjectrulesreviews"
            )
    )
}

/// Evaluates a review and returns the same object with its status filled in.
pub(crate) fn evaluate(
    authorizers: &Authorizers,
    user: &User,
    plural: &str,
    namespace: &str,
    mut review: Value,
) -> Result<Value, Status> {
    review["status"] = match plural {
        "selfsubjectreviews" => {
            let now = values::time::text(jiff::Timestamp::now());
            review["metadata"]["creationTimestamp"] = now.into();
            json!({"userInfo": user.to_json()})
        }
        "selfsubjectrulesreviews" => {
            let namespace = review["spec"]["namespace"].as_str().unwrap_or_default().to_owned();
            if namespace.is_empty() {
                return Err(Status::bad_request("no namespace on request"));
            }
            review["spec"] = json!({});
            access_reviews::rules(authorizers, user, &namespace)
        }
        "selfsubjectaccessreviews" => {
            access_reviews::evaluate(authorizers, ReviewSubject::Caller(user), &review)?
        }
        "localsubjectaccessreviews" => {
            access_reviews::evaluate(authorizers, ReviewSubject::NamedIn(namespace), &review)?
        }
        _ => access_reviews::evaluate(authorizers, ReviewSubject::Named, &review)?,
    };
    Ok(review)
}
