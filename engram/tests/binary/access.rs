//! Authorization: the API server with `--authorization-mode`, tested through kubectl with the
//! tokens of several users.

use crate::support::*;

/// An API server with the given authorization modes, an administrator's kubectl, and a token file
/// with further users.
struct AuthorizingServer {
    api: Server,
    admin: Kubectl,
    rig: Rig,
}

impl AuthorizingServer {
    async fn start(modes: &str) -> Self {
        let rig = Rig::start().await;
        let users = "ann-token,ann,1\njoe-token,joe,2,staff\n\
                     node-token,system:node:n1,3,system:nodes\n";
        rig.write("tokens", users);
        // No controller creates service accounts in this setup.
        let flags = format!(
            "--authorization-mode={modes} --token-auth-file=tokens \
             --disable-admission-plugins=ServiceAccount --enable-admission-plugins=NodeRestriction"
        );
        let (api, admin) = rig.serve(&flags).await;
        AuthorizingServer { api, admin, rig }
    }

    /// Returns a kubectl for a user in the token file, or an anonymous kubectl if the name is
    /// empty.
    fn user(&self, name: &str) -> Kubectl {
        let user = match name {
            "" => "{username: nobody, password: x}".to_owned(),
            name => format!("{{token: {name}-token}}"),
        };
        self.admin.as_user(self.rig.port, &format!("{name}.kubeconfig"), &user)
    }
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn role_binding_grants_only_the_permissions_in_its_role() {
    let api = AuthorizingServer::start("Node,RBAC").await;
    let joe = api.user("joe");
    let (code, text) = joe.run("get pods").await;
    let denial = "Error from server (Forbidden): pods is forbidden: User \"joe\" cannot list \
                   resource \"pods\" in API group \"\" in the namespace \"default\"";
    assert_eq!((code, text.trim()), (1, denial));
    assert_eq!(joe.run("auth can-i list pods").await.1.trim(), "no");
    api.admin.ok("create role reader --verb=get,list --resource=pods,pods/log").await;
    api.admin.ok("create rolebinding readers --role=reader --group=staff").await;
    joe.until("auth can-i list pods", "yes").await;
    joe.ok("get pods").await;
    let listed = joe.ok("auth can-i --list").await;
    assert!(listed.contains("pods/log") && listed.contains("/healthz"), "{listed}");
    for line in ["get pods -A", "get secrets", "delete pod x", "get pods -n kube-system"] {
        assert!(joe.run(line).await.1.contains("(Forbidden)"), "{line}");
    }
    assert!(api.user("ann").run("get pods").await.1.contains("User \"ann\" cannot list"));
    api.admin.ok("delete rolebinding readers").await;
    joe.until("get pods", "(Forbidden)").await;
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn users_cannot_grant_permissions_that_they_do_not_hold() {
    let api = AuthorizingServer::start("RBAC").await;
    let ann = api.user("ann");
    let verbs = "--verb=create,get,delete";
    let roles = "--resource=roles.rbac.authorization.k8s.io,rolebindings.rbac.authorization.k8s.io";
    api.admin.ok(&format!("create role owner {verbs} {roles}")).await;
    api.admin.ok("create rolebinding owners --role=owner --user=ann").await;
    ann.until("auth can-i create roles", "yes").await;
    let (_, text) = ann.run("create role thief --verb=get --resource=secrets").await;
    assert!(text.contains("attempting to grant RBAC permissions not currently held"), "{text}");
    let (_, text) = ann.run("create rolebinding king --clusterrole=cluster-admin --user=ann").await;
    assert!(text.contains("attempting to grant RBAC permissions not currently held"), "{text}");
    ann.ok("create role other --verb=get --resource=roles.rbac.authorization.k8s.io").await;
    // The `bind` permission on a role allows granting that role.
    let bind = "--verb=bind --resource=clusterroles.rbac.authorization.k8s.io --resource-name=view";
    api.admin.ok(&format!("create role binder {bind}")).await;
    api.admin.ok("create rolebinding binders --role=binder --user=ann").await;
    ann.until("create rolebinding viewers --clusterrole=view --user=joe", "viewers created").await;
    ann.until("get rolebinding viewers", "ClusterRole/view").await;
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn impersonation_requires_the_impersonate_permission() {
    let api = AuthorizingServer::start("RBAC").await;
    let ann = api.user("ann");
    let (_, text) = ann.run("get --raw /api --as=joe").await;
    assert!(text.contains("User \"ann\" cannot impersonate"), "{text}");
    api.admin.ok("create clusterrole actor --verb=impersonate --resource=users").await;
    api.admin.ok("create clusterrolebinding actors --clusterrole=actor --user=ann").await;
    ann.until("auth whoami --as=joe", "joe").await;
    ann.until("get pods --as=joe", "User \"joe\" cannot list").await;
    let (_, text) = ann.run("get --raw /api --as=joe --as-group=system:masters").await;
    assert!(text.contains("cannot impersonate"), "groups need their own permission: {text}");
    api.admin.ok("get pods --as=joe --as-group=system:masters").await;
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn node_can_read_only_its_own_pods_and_their_secrets() {
    let api = AuthorizingServer::start("Node,RBAC").await;
    let node = api.user("node");
    api.admin.ok("create secret generic key --from-literal=a=b").await;
    api.admin.ok("create secret generic other --from-literal=a=b").await;
    let overrides = "--overrides={\"spec\":{\"nodeName\":\"n1\",\"imagePullSecrets\":[{\"name\":\
                     \"key\"}]}}";
    api.admin.ok(&format!("run web --image=demo {overrides}")).await;
    node.until("get secret key", "Opaque").await;
    node.ok("get pods -A --field-selector=spec.nodeName=n1").await;
    for line in ["get secret other", "get secrets", "get pods -A", "get nodes", "get deployments"] {
        assert!(node.run(line).await.1.contains("(Forbidden)"), "{line}");
    }
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn node_can_modify_only_itself_and_its_own_pods() {
    let api = AuthorizingServer::start("Node,RBAC").await;
    let node = api.user("node");
    let file = api.rig.path("objects.yaml");
    let object = |name: &str, label: &str| {
        format!("apiVersion: v1\nkind: Node\nmetadata: {{name: {name}, labels: {{{label}: x}}}}\n")
    };
    let create = format!("create -f {}", file.display());
    for (name, label, wanted) in [
        ("n2", "a", "node \"n1\" is not allowed to modify node \"n2\""),
        ("n1", "kubernetes.io/x", "is not allowed to set the following labels: kubernetes.io/x"),
        ("n1", "a", "node/n1 created"),
    ] {
        std::fs::write(&file, object(name, label)).expect("written");
        node.until(&create, wanted).await;
    }
    let (_, text) = node.run("taint node n1 a=b:NoSchedule").await;
    assert!(text.contains("node \"n1\" is not allowed to modify taints"), "{text}");
    api.admin.ok("run web --image=demo").await;
    for (line, wanted) in [
        ("delete pod web", "can only delete pods with spec.nodeName set to itself"),
        ("run own --image=demo", "node \"n1\" can only create mirror pods"),
    ] {
        let (_, text) = node.run(line).await;
        assert!(text.contains(wanted), "{line}: {text}");
    }
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn node_gets_tokens_only_for_audiences_that_its_pods_reference() {
    let api = AuthorizingServer::start("Node,RBAC").await;
    let node = api.user("node");
    api.admin.ok("create serviceaccount ann").await;
    let overrides = "--overrides={\"spec\":{\"nodeName\":\"n1\",\"serviceAccountName\":\"ann\",\
                     \"volumes\":[{\"name\":\"t\",\"projected\":{\"sources\":\
                     [{\"serviceAccountToken\":{\"audience\":\"vault\",\"path\":\"t\"}}]}}]}}";
    api.admin.ok(&format!("run web --image=demo {overrides}")).await;
    let uid = api.admin.ok("get pod web -o jsonpath={.metadata.uid}").await;
    let bound = format!(
        "--bound-object-kind=Pod --bound-object-name=web --bound-object-uid={}",
        uid.trim()
    );
    node.until(&format!("create token ann --audience=vault {bound}"), "ey").await;
    for (line, wanted) in [
        ("--audience=other", "is not authorized to request tokens for audience \"other\""),
        ("--audience=vault --audience=other", "node may only request 0 or 1 audiences"),
    ] {
        let (_, text) = node.run(&format!("create token ann {line} {bound}")).await;
        assert!(text.contains(wanted), "{line}: {text}");
    }
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn anonymous_user_can_read_healthz_but_not_metrics() {
    let api = AuthorizingServer::start("RBAC").await;
    let anonymous = api.user("");
    anonymous.until("get --raw /healthz", "ok").await;
    let (_, text) = anonymous.run("get --raw /metrics").await;
    let denial = "forbidden: User \"system:anonymous\" cannot get path \"/metrics\"";
    assert!(text.contains(denial), "{text}");
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn administrator_keeps_access_in_always_deny_mode() {
    let mut api = AuthorizingServer::start("AlwaysDeny").await;
    let (_, text) = api.user("joe").run("get --raw /version").await;
    assert!(text.contains("alwaysdeny: Everything is forbidden."), "{text}");
    api.admin.ok("get pods").await;
    api.api.kill().await;
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn invalid_or_unsupported_authorization_mode_fails_startup() {
    let start = |mode: &str| format!("--authorization-mode={mode}");
    for (mode, wanted) in [
        ("rbac", "authorization-mode \"rbac\" is not a valid mode"),
        ("Webhook", "authorization-mode Webhook's authorization config file not passed"),
    ] {
        let args = ["apiserver", "--etcd-servers=http://127.0.0.1:1", &start(mode)];
        let (code, _, error) = run(&args).await;
        assert_eq!(code, 1);
        assert!(error.contains(wanted), "{error}");
    }
}
