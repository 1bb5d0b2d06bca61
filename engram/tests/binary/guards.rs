//! Tests admission and authorization with requests from restricted users.

use kubernetes_harness::client::Client;
use kubernetes_harness::guards;
use serde_json::{Value, json};

use crate::support::*;

/// An API server with RBAC, the Node authorizer and NodeRestriction, and without controllers.
pub(crate) struct GuardedServer {
    admin: Client,
    _api: Server,
    pub(crate) rig: Rig,
}

impl GuardedServer {
    pub(crate) async fn start() -> Self {
        let rig = Rig::start().await;
        rig.write("tokens", "admin-token,admin,1,system:masters\n");
        let flags =
            guards::FLAGS.join(" ") + " --token-auth-file=tokens --enable-bootstrap-token-auth";
        let _api = rig.apiserver(&flags).await;
        Self { admin: Client::new(rig.port, "admin-token").expect("a client"), _api, rig }
    }

    /// Repeats a request as a user until the response has this status and contains this text, and
    /// returns the response.
    pub(crate) async fn expect(
        &self,
        request: &str,
        body: &Value,
        code: u16,
        text: &str,
    ) -> String {
        let [user, method, path] = request.split(' ').collect::<Vec<_>>()[..] else {
            panic!("not USER METHOD PATH: {request}");
        };
        let body = if body.is_null() { String::new() } else { body.to_string() };
        retry(request, async || {
            match guards::send(&self.admin, user, method, path, &body).await.expect("a response") {
                (got, message) if got == code && message.contains(text) => Ok(message),
                (got, message) => anyhow::bail!("{got} {message:.600}"),
            }
        })
        .await
    }
}

#[tokio::test]
async fn restricted_users_get_the_responses_of_kube_apiserver() {
    let server = GuardedServer::start().await;
    if let Err(failures) = guards::check(&server.admin).await {
        panic!("{failures:#}");
    }
}

#[tokio::test]
async fn escalation_check_does_not_expand_a_huge_role_into_all_combinations() {
    const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1/namespaces/default";
    let server = GuardedServer::start().await;
    let role = |name: &str, groups: &[&str], count: usize| {
        let list: Vec<String> = (0..count).map(|number| format!("x{number}")).collect();
        let groups = if groups.is_empty() { json!(list) } else { json!(groups) };
        json!({"metadata": {"name": name}, "rules": [
            {"apiGroups": groups, "resources": list, "verbs": list, "resourceNames": list},
        ]})
    };
    let owner = json!({"metadata": {"name": "owner"}, "rules": [
        {"apiGroups": ["rbac.authorization.k8s.io"], "resources": ["roles"], "verbs": ["create"]},
        {"apiGroups": ["example.com"], "resources": ["*"], "verbs": ["*"]},
    ]});
    let binding = json!({
        "metadata": {"name": "owner"}, "roleRef": {"kind": "Role", "name": "owner"},
        "subjects": [{"kind": "User", "name": "ann"}],
    });
    server.expect(&format!("admin POST {RBAC}/roles"), &owner, 201, "").await;
    server.expect(&format!("admin POST {RBAC}/rolebindings"), &binding, 201, "").await;
    let create = format!("ann POST {RBAC}/roles");
    // Order: the small role first, so that a server without the limit fails before it runs out of
    // memory.
    for count in [20, 2000] {
        let message =
            server.expect(&create, &role("more", &[], count), 403, "not currently held").await;
        assert!(message.len() < 500_000, "a message of {} bytes", message.len());
        assert!(message.ends_with("(the list is truncated)"));
    }
    server.expect(&create, &role("own", &["example.com"], 2000), 201, "").await;
}
