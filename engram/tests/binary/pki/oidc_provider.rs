//! Tests logins with the tokens of oidc-provider, a certified OpenID provider.

use rig::x509::{Issuer, cn};
use serde_json::{Value, json};

use super::login::LoginRig;
use crate::support::*;

/// Starts the provider, and waits until the user `joe` has logged in to each of its clients.
async fn start_provider(login: &LoginRig, ca: &Issuer) -> Server {
    login.rig.write_pair("provider-ca", &ca.pair);
    login.rig.write_pair("provider", &ca.issue(&[cn("provider")]));
    let script = rig::cache().expect("a cache").join("oidc-provider/provider.mjs");
    let port = login.rig.port + 100;
    let mut node = command("node".as_ref(), &[]);
    node.arg(script).arg(port.to_string()).current_dir(&login.rig.folder);
    node.env("PATH", std::env::var_os("PATH").unwrap_or_default());
    node.env("NODE_EXTRA_CA_CERTS", "provider-ca.crt");
    Server::once_logged(node.spawn().expect("it starts"), port, "logged in").await
}

fn read_token(login: &LoginRig, client: &str, name: &str) -> String {
    let text = std::fs::read(login.rig.path(&format!("{client}.json"))).expect("a file");
    let tokens: Value = serde_json::from_slice(&text).expect("JSON");
    tokens[name].as_str().unwrap_or_else(|| panic!("no {name}: {tokens}")).to_owned()
}

#[tokio::test]
#[ignore = "needs oidc-provider"]
async fn user_of_a_real_provider_gets_the_rights_of_a_group_by_flags_and_by_file() {
    let (mut login, ca) = (LoginRig::new(|_| (404, Value::Null)).await, Issuer::new("provider-ca"));
    let provider = start_provider(&login, &ca).await;
    let url = format!("https://127.0.0.1:{}", provider.port);
    let flags = format!(
        "--oidc-issuer-url={url} --oidc-client-id=kubernetes --oidc-ca-file=provider-ca.crt \
         --oidc-username-claim=email --oidc-groups-claim=groups --oidc-groups-prefix=flags:"
    );
    let ca = ca.pair.certificate;
    let file = json!({
        "apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthenticationConfiguration",
        "jwt": [{
            "issuer": {"url": url, "audiences": ["kubernetes"], "certificateAuthority": ca},
            "claimValidationRules": [{"expression": "claims.email_verified == true"}],
            "claimMappings": {
                "username": {"expression": "'file:' + claims.sub"},
                "groups": {"claim": "groups", "prefix": "file:"},
            },
        }],
    });
    login.rig.write("authentication.yaml", &file.to_string());
    let token = read_token(&login, "kubernetes", "id_token");
    for (flags, name, group) in [
        (flags.as_str(), "joe@example.com", "flags:shop"),
        ("--authentication-config=authentication.yaml", "file:joe", "file:shop"),
    ] {
        login.start(&format!("--authorization-mode=RBAC {flags}")).await;
        let user = eventually("the login", async || login.user_info(&token).await.ok()).await;
        assert_eq!(user["username"], name);
        assert_eq!(login.get(&token, "/api/v1/pods").await.0, 403);
        let binding = json!({
            "metadata": {"name": group},
            "roleRef": {"kind": "ClusterRole", "name": "cluster-admin"},
            "subjects": [{"kind": "Group", "name": group}],
        });
        let create = "POST /apis/rbac.authorization.k8s.io/v1/clusterrolebindings";
        assert_eq!(login.send("admin", create, &binding).await.0, 201);
        let may_list = async || login.get(&token, "/api/v1/pods").await.0 == 200;
        wait_until("the group may list pods", may_list).await;
        for (client, kind) in [("other", "id_token"), ("kubernetes", "access_token")] {
            assert_eq!(login.user_info(&read_token(&login, client, kind)).await, Err(401));
        }
        login.stop().await;
    }
}
