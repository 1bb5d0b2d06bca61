//! TokenReview: whose a token is, asked by a server that was shown it.
//!
//! Invariant: the answer is what this server would make of the token itself, for the audiences that
//! are asked about. Nothing is stored.

use schema::Value;
use serde_json::json;

use super::door::ApiState;
use crate::status::Status;

/// Answers a review: the same object with its status.
pub(crate) async fn answer(door: &ApiState, mut review: Value) -> Result<Value, Status> {
    let token = review["spec"]["token"].as_str().unwrap_or_default();
    if token.is_empty() {
        return Err(Status::bad_request("token is required for TokenReview in authentication"));
    }
    let audiences = review["spec"]["audiences"].as_array().into_iter().flatten();
    let audiences: Vec<String> = audiences.filter_map(Value::as_str).map(str::to_owned).collect();
    let status = match door.authenticator.token(token, &audiences).await {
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
