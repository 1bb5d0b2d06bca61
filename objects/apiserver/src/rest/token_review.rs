//! TokenReview: lets another server find out which user a presented token belongs to.
//!
//! Invariant: the result is the same as if this server authenticated the token itself, for the
//! requested audiences. Nothing is stored.

use api_base::status::Status;
use schema::Value;
use serde_json::json;

use super::recheck::REVOKED;
use super::state::ApiState;

/// Evaluates a TokenReview and returns the same object with its status filled in.
pub(crate) async fn evaluate(state: &ApiState, mut review: Value) -> Result<Value, Status> {
    let token = review["spec"]["token"].as_str().unwrap_or_default();
    if token.is_empty() {
        return Err(Status::bad_request("token is required for TokenReview in authentication"));
    }
    let audiences = review["spec"]["audiences"].as_array().into_iter().flatten();
    let audiences: Vec<String> = audiences.filter_map(Value::as_str).map(str::to_owned).collect();
    let status = match state.authenticator.token(token, &audiences).await {
        Ok(owner) if state.is_revoked(&owner.user) => json!({"user": {}, "error": REVOKED}),
        Ok(owner) => json!({
            "authenticated": true,
            "user": owner.user.to_json(),
            "audiences": owner.audiences,
        }),
        Err(fault) => json!({"user": {}, "error": fault.to_string()}),
    };
    review["status"] = status;
    Ok(review)
}
