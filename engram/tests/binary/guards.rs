//! Tests admission and authorization with requests from restricted users.

use kubernetes_harness::client::Client;
use kubernetes_harness::guards;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::kubernetes::ApiServer;
use crate::support::{Process, TIMEOUT, free_ports};

/// An API server with RBAC, the Node authorizer and NodeRestriction, and without controllers.
pub(crate) struct GuardedServer {
    pub(crate) api: ApiServer,
    admin: Client,
    _store: Process,
    _folder: TempDir,
}

impl GuardedServer {
    pub(crate) async fn start() -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let port = free_ports();
        let (store, _) =
            Process::dev(&folder.path().join("store"), port, &["--no-kubernetes"]).await;
        let tokens = folder.path().join("tokens");
        std::fs::write(&tokens, "admin-token,admin,1,system:masters\n").expect("written");
        let mut flags = guards::FLAGS.map(str::to_owned).to_vec();
        flags.push(format!("--token-auth-file={}", tokens.display()));
        flags.push("--enable-bootstrap-token-auth".to_owned());
        let api = ApiServer::start_with(folder.path(), "api", port, port + 100, &flags).await;
        let admin = Client::new(port + 100, "admin-token").expect("a client");
        Self { api, admin, _store: store, _folder: folder }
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
        let response = rig::pause::until(request, TIMEOUT, async || {
            match guards::send(&self.admin, user, method, path, &body).await.expect("a response") {
                (got, message) if got == code && message.contains(text) => Ok(message),
                (got, message) => Err(format!("{got} {message:.600}")),
            }
        });
        response.await.expect("the expected response")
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
