//! Serves the ComponentStatus resource from the health checks of the server.

use api_base::access::path::ResourcePath;
use api_base::status::Status;
use http::StatusCode;
use serde_json::json;

use super::negotiate::ResponseForm;
use super::response::{self, HttpResponse};
use super::state::ApiState;
use super::warnings::warn;

/// Handles a get or list. Compat: the resource is deprecated since 1.19. The store is the only
/// component reported.
pub(super) fn handle(
    state: &ApiState,
    path: &ResourcePath,
    form: ResponseForm,
) -> Result<HttpResponse, Status> {
    const STORE: &str = "etcd-0";
    let (status, message) = match state.health.fault("etcd") {
        None => ("True", "ok".to_owned()),
        Some(fault) => ("False", fault),
    };
    let conditions = json!([{"type": "Healthy", "status": status, "message": message}]);
    let mut component = json!({"metadata": {"name": STORE}, "conditions": conditions});
    let document = match path.name.as_deref() {
        None => json!({
            "kind": "ComponentStatusList", "apiVersion": "v1", "metadata": {},
            "items": [component],
        }),
        Some(STORE) => {
            component["kind"] = "ComponentStatus".into();
            component["apiVersion"] = "v1".into();
            component
        }
        Some(name) => return Err(Status::not_found("", "componentstatuses", name)),
    };
    let mut response = response::document(StatusCode::OK, form, &document);
    warn(&mut response, &["v1 ComponentStatus is deprecated in v1.19+".to_owned()]);
    Ok(response)
}
