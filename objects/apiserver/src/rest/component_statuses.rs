//! Serves the ComponentStatus resource from the health checks of the server.

use api_base::access::path::ResourcePath;
use api_base::status::Status;
use api_base::tables::Headers;
use http::StatusCode;
use serde_json::json;

use super::negotiate::ResponseForm;
use super::resource_request::ResourceRequest;
use super::response::{self, HttpResponse};
use super::shapes::Shaper;
use super::warnings::warn;

/// Handles a get or list. Compat: the resource is deprecated since 1.19. The store is the only
/// component reported.
pub(super) fn handle(
    request: &ResourceRequest<'_>,
    path: &ResourcePath,
    form: ResponseForm,
) -> Result<HttpResponse, Status> {
    const STORE: &str = "etcd-0";
    let condition = match request.state.health.fault("etcd") {
        None => json!({"type": "Healthy", "status": "True", "message": "ok"}),
        Some(it) => json!({"type": "Healthy", "status": "False", "message": it, "error": it}),
    };
    let mut component = json!({"metadata": {"name": STORE}, "conditions": [condition]});
    let shaper = Shaper::new(request)?;
    let document = match path.name.as_deref() {
        None => shaper.list([&component].into_iter(), &json!({}), form)?,
        Some(STORE) => {
            component["kind"] = "ComponentStatus".into();
            component["apiVersion"] = "v1".into();
            shaper.single(&component, form, Headers::Shown)?
        }
        Some(name) => return Err(Status::not_found("", "componentstatus", name)),
    };
    let mut response = response::document(StatusCode::OK, form, &document);
    warn(&mut response, &["v1 ComponentStatus is deprecated in v1.19+".to_owned()]);
    Ok(response)
}
