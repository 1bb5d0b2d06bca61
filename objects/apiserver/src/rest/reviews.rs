//! Authentication and access reviews: objects that are evaluated immediately and never stored.
//!
//! Invariant: the result of a review is the decision that the server enforces for real requests.

use api_base::access::user::User;
use api_base::status::Status;
use http::StatusCode;
use registry::{CreateOptions, prepare, strict};
use schema::Value;
use serde_json::json;

use super::access_reviews::{self, ReviewSubject};
use super::body::{self, Media, RequestBody};
use super::negotiate::ResponseForm;
use super::resource_request::ResourceRequest;
use super::response::{self, HttpResponse};
use super::state::ApiState;
use super::token_review;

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

/// Handles the creation of a review.
pub(super) async fn handle(
    request: &ResourceRequest<'_>,
    body: RequestBody<'_>,
    form: ResponseForm,
) -> Result<HttpResponse, Status> {
    let (state, info, resource) = (request.state, request.info, request.resource());
    let wanted = resource.body_type(None).ok_or_else(Status::no_such_path)?;
    let options = CreateOptions::for_create(info.query.pairs())?;
    let bytes = body::read(body).await?;
    let media = Media::of(info.content_type())?;
    let review = async {
        let mut input = body::object(&resource.schema, &wanted, None, media, &bytes)?;
        let warnings = strict::report_findings(input.findings, options.field_validation, &wanted)?;
        prepare::check_namespace(resource, &request.target.namespace, &mut input.value)?;
        state.registry.track_new(&request.context, &request.target, &options, &mut input.value);
        let (user, namespace) = (&info.attributes.user, &request.target.namespace);
        let value = match resource.plural() {
            "tokenreviews" => token_review::evaluate(state, input.value).await?,
            plural => evaluate(state, user, plural, namespace, input.value).await?,
        };
        let mut response = response::document(StatusCode::CREATED, form, &value);
        super::warnings::warn(&mut response, &warnings);
        Ok(response)
    };
    request.run_write(&bytes, review).await
}

/// Evaluates a review and returns the same object with its status filled in.
async fn evaluate(
    state: &ApiState,
    user: &User,
    plural: &str,
    namespace: &str,
    mut review: Value,
) -> Result<Value, Status> {
    // Clients cache a denial, so it must not rest on rules that are not loaded.
    if plural != "selfsubjectreviews" {
        state.authorizers.ready().await?;
    }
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
            review["metadata"] = json!({});
            review["spec"] = json!({});
            access_reviews::rules(&state.authorizers, user, &namespace)
        }
        "selfsubjectaccessreviews" => {
            access_reviews::evaluate(state, ReviewSubject::Caller(user), &review).await?
        }
        "localsubjectaccessreviews" => {
            access_reviews::evaluate(state, ReviewSubject::NamedIn(namespace), &review).await?
        }
        _ => access_reviews::evaluate(state, ReviewSubject::Named, &review).await?,
    };
    Ok(review)
}
