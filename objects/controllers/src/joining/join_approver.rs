//! Approves the first client certificate of a machine that joins with a token, and the renewals
//! of a node that still has its Node.
//!
//! Invariant: a token alone never gets the name of an existing Node, of a server, or of the
//! administrator's node. That certificate could read the Secrets of the node's pods, and request a
//! serving certificate for the node's address, which may be an API server's. Such a request stays
//! pending, with an event, until an administrator deletes the Node or approves the request. Only
//! the machine that holds a Node's join key gets that name again.

use std::sync::Arc;
use std::time::Duration;

use controller_runtime::api::Api;
use controller_runtime::context::Context;
use controller_runtime::controller::{queue_changes, reconcile_keys};
use controller_runtime::error::{Error, ReconcileResult};
use controller_runtime::key::ObjectKey;
use controller_runtime::queue::Queue;
use controller_runtime::recorder::Severity;
use credentials::CertificateRequest;
use credentials::digest::sha256_hex;
use futures::FutureExt as _;
use k8s_openapi::api::certificates::v1::CertificateSigningRequest;
use kube::ResourceExt as _;
use serde_json::json;

use super::admin::ApproverSettings;
use super::api::{ClusterApi, JoinError};
use super::node_watch::{COMPONENT, node_reference};
use crate::access::certificates::approving::approve;
use crate::access::certificates::{KUBELET_CLIENT, kubelet};

/// The user group of all join tokens.
pub(super) const TOKEN_GROUP: &str = "system:bootstrappers:engram";
const RETRY_AFTER: Duration = Duration::from_secs(5);
/// The Node annotation with the SHA-256 hash of the public key with which its machine joins.
pub const JOIN_KEY_ANNOTATION: &str = "engram.dev/join-key";

/// The state of the name that a request asks for.
enum NameState {
    Revoked,
    /// No Node has the name. It is reserved if it belongs to a server or an administrator.
    Unused {
        is_reserved: bool,
    },
    /// A Node has the name. A token may claim it only with that Node's join key.
    Registered {
        is_claimable: bool,
    },
}

pub(super) async fn run(context: Context, settings: ApproverSettings) {
    let queue = Queue::new();
    let requests = context.informer::<CertificateSigningRequest>();
    queue_changes(&requests, &queue, |change| is_pending(change.object()));
    let it = Arc::new((context.clone(), settings));
    reconcile_keys(&context, "join-approver", 1, &queue, &it, |it, key| {
        decide(&it.0, &it.1, key).boxed()
    })
    .await;
}

fn is_pending(request: &CertificateSigningRequest) -> bool {
    let conditions = request.status.as_ref().and_then(|status| status.conditions.as_ref());
    request.spec.signer_name == KUBELET_CLIENT
        && (is_from(request, TOKEN_GROUP) || is_from(request, "system:nodes"))
        && conditions.is_none_or(Vec::is_empty)
}

fn is_from(request: &CertificateSigningRequest, group: &str) -> bool {
    request.spec.groups.iter().flatten().any(|it| it == group)
}

async fn decide(
    context: &Context,
    settings: &ApproverSettings,
    key: &ObjectKey,
) -> ReconcileResult {
    let object = context.informer::<CertificateSigningRequest>().get(key);
    let Some(object) = object.filter(|it| is_pending(it)) else { return Ok(None) };
    let Some((name, key_digest)) = read_request(&object) else { return Ok(None) };
    let user = object.spec.username.as_deref().unwrap_or_default();
    let is_renewal = !is_from(&object, TOKEN_GROUP);
    if is_renewal && !(settings.decides_renewals() && user == format!("system:node:{name}")) {
        return Ok(None);
    }
    let state = read_name(context, settings, &name, &key_digest).await;
    match state.map_err(|error| Error::Object(format!("cannot check the name {name}: {error}")))? {
        NameState::Revoked => {
            let message = format!("the worker {name} is revoked: join with another --node-name");
            return deny(context, &object, &message).await;
        }
        NameState::Unused { .. } if is_renewal => {
            return deny(context, &object, &format!("the Node {name} does not exist")).await;
        }
        NameState::Registered { .. } if is_renewal => {
            return approve(&context.client, &object, "The node renews its certificate.").await;
        }
        NameState::Unused { is_reserved: false } | NameState::Registered { is_claimable: true } => {
            tracing::info!(node = name, user, "approving the certificate of a joining worker");
            return approve(&context.client, &object, "No other machine has this name.").await;
        }
        NameState::Unused { .. } | NameState::Registered { .. } => {}
    }
    let message = format!(
        "a machine with a join token requests this node's name: if it replaces the node, use \
         `kubectl certificate approve {}`",
        key.name
    );
    let recorder = context.recorder(COMPONENT);
    recorder.record(node_reference(&name), Severity::Warning, "NodeNameTaken", message);
    Ok(Some(RETRY_AFTER))
}

/// Returns the node's name and the hash of its key, if this is a valid request for a kubelet's
/// client certificate.
fn read_request(object: &CertificateSigningRequest) -> Option<(String, String)> {
    let request = CertificateRequest::from_pem(&object.spec.request.0).ok()?;
    kubelet::check_client(&request, object.spec.usages.as_deref().unwrap_or_default()).ok()?;
    let name = request.common_name.strip_prefix("system:node:")?;
    // Validate the name, because it becomes part of a URL.
    values::formats::dns_subdomain(name)
        .is_empty()
        .then(|| (name.to_owned(), sha256_hex(&request.key)))
}

async fn read_name(
    context: &Context,
    settings: &ApproverSettings,
    name: &str,
    key_digest: &str,
) -> Result<NameState, JoinError> {
    let state = settings.read_control_plane().await?;
    if state.revoked_workers.iter().any(|worker| worker == name) {
        return Ok(NameState::Revoked);
    }
    let is_reserved = settings.own_node.as_ref().is_some_and(|own| own.name == name)
        || state.servers.iter().any(|server| server.name.eq_ignore_ascii_case(name));
    // A cache may lack a Node that has just registered.
    match ClusterApi(context.client.clone()).get(&format!("/api/v1/nodes/{name}")).await {
        Err(JoinError::Rejected(404, _)) => Ok(NameState::Unused { is_reserved }),
        node => {
            let has_key = node?["metadata"]["annotations"][JOIN_KEY_ANNOTATION] == key_digest;
            Ok(NameState::Registered { is_claimable: has_key && !is_reserved })
        }
    }
}

/// Denies a request, so that it is not approved when another machine takes the name.
async fn deny(
    context: &Context,
    request: &CertificateSigningRequest,
    message: &str,
) -> ReconcileResult {
    let condition =
        json!({"type": "Denied", "status": "True", "reason": "AutoDenied", "message": message});
    let fields = json!({
        "metadata": {"uid": request.uid(), "resourceVersion": request.resource_version()},
        "status": {"conditions": [condition]},
    });
    let api = Api::<CertificateSigningRequest>::all(context.client.clone());
    api.update_fields(&request.name_any(), Some("approval"), &fields).await?;
    Ok(None)
}
