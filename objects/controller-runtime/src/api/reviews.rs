//! Checks with the API server whether the holder of a bearer token may read a path, such as
//! `/metrics`.

use http::StatusCode;
use kube::Client;
use kube::api::PostParams;
use serde_json::{Value, json};

use crate::api::paths::ResourcePath;
use crate::api::{ResourceEndpoint, body};

/// Authenticates and authorizes a `GET` request. The two clients may belong to different clusters.
///
/// *Errors*: returns the status code to respond with: 401, 403, or 500 if the API server could not
/// decide.
pub async fn authorize_path(
    authenticator: &Client,
    authorizer: &Client,
    token: &str,
    path: &str,
) -> Result<(), StatusCode> {
    let spec = json!({"token": token});
    let status = review(authenticator, "authentication.k8s.io/v1", "TokenReview", spec).await?;
    if status["authenticated"] != true {
        return Err(StatusCode::UNAUTHORIZED);
    }
    let user = &status["user"];
    let spec = json!({
        "user": user["username"],
        "uid": user["uid"],
        "groups": user["groups"],
        "extra": user["extra"],
        "nonResourceAttributes": {"verb": "get", "path": path},
    });
    let status = review(authorizer, "authorization.k8s.io/v1", "SubjectAccessReview", spec).await?;
    if status["allowed"] == true { Ok(()) } else { Err(StatusCode::FORBIDDEN) }
}

/// Creates a review, and returns its status.
async fn review(
    client: &Client,
    api_version: &str,
    kind: &str,
    spec: Value,
) -> Result<Value, StatusCode> {
    let path = ResourcePath::new(api_version, "", &format!("{}s", kind.to_lowercase()));
    let review = body(&json!({"apiVersion": api_version, "kind": kind, "spec": spec}));
    let request = path.create(&PostParams::default(), review);
    let call = ResourceEndpoint { client: client.clone(), path }.send(request);
    match call.returning::<Value>().await {
        Ok(review) => Ok(review["status"].clone()),
        Err(error) => {
            tracing::warn!(kind, %error, "cannot check a request for metrics");
            Err(StatusCode::INTERNAL_SERVER_ERROR)
        }
    }
}
