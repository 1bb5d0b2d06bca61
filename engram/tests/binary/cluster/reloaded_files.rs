//! Tests that joins and backups get the files that a server uses, whatever is on its disk.

use std::fs;
use std::path::PathBuf;

use super::rig::TestServer;
use crate::support::*;

const RELOADED: &str = "reloaded a configuration";
const REJECTED: &str = "failed to reload a configuration";

fn policy(name: &str) -> String {
    format!(
        "{{apiVersion: apiserver.config.k8s.io/v1, kind: AuthorizationConfiguration, \
         authorizers: [{{type: RBAC, name: rbac}}]}} # {name}"
    )
}

async fn start_with_policy(kind: &str, text: &str) -> TestServer {
    let mut server = TestServer::new("s1");
    let flag = format!("--apiserver-arg={kind}-config={}", server.write("policy.yaml", text));
    server.start(&format!("init {flag} {}", server.flags())).await;
    server
}

async fn edit_policy(server: &TestServer, text: &str, message: &str) {
    let count = || server.read("stderr").matches(message).count();
    let before = count();
    server.write("policy.yaml", text);
    wait_until(message, async || count() > before).await;
}

/// Returns the path of a server's copy of its only policy file.
fn find_copy(server: &TestServer) -> PathBuf {
    let first_in = |folder| fs::read_dir(folder).expect("listed").flatten().next().expect("a copy");
    first_in(first_in(server.folder().join("pki/settings")).path()).path()
}

/// Restores a source on another machine, and returns that server's copy of its only policy file.
async fn restore_file(source: &str) -> Vec<u8> {
    let mut restored = TestServer::new("s2");
    restored.start(&format!("restore {source} --yes {}", restored.flags())).await;
    fs::read(find_copy(&restored)).expect("read")
}

async fn join(first: &TestServer) -> TestServer {
    let mut second = TestServer::new("s2");
    second.start(&format!("{} {}", first.invite().await, second.flags())).await;
    second
}

#[tokio::test]
async fn joiner_gets_the_policy_that_a_server_has_reloaded() {
    let first = start_with_policy("authorization", &policy("first")).await;
    edit_policy(&first, &policy("second"), RELOADED).await;
    // The server keeps the second policy without its file.
    fs::remove_file(first.folder().with_file_name("policy.yaml")).unwrap();
    let second = join(&first).await;
    assert_eq!(fs::read_to_string(find_copy(&second)).unwrap(), policy("second"));
    let advice = second.advice().await;
    assert!(!advice.contains("differs"), "{advice}");
    // The record still has the first policy.
    second.fails("settings apply --recorded --yes", "has been edited on s1").await;
}

#[tokio::test]
async fn status_names_a_reloaded_policy_and_an_edited_copy() {
    let first = start_with_policy("authorization", &policy("first")).await;
    let mut second = join(&first).await;
    let copy = find_copy(&second);
    edit_policy(&first, &policy("second"), RELOADED).await;
    let advice = second.advice().await;
    assert!(advice.contains("config differs") && !advice.contains("The copy of"), "{advice}");
    first.write("policy.yaml", &policy("first"));
    fs::write(&copy, policy("third")).unwrap();
    // This checks the settings of the next start, which must not change the copy in use.
    let local = format!("--local={}", second.folder().display());
    run(&["doctor", &local, "--bundle", &format!("{}.json", second.folder().display())]).await;
    let advice = second.advice().await;
    assert!(advice.contains("policy.yaml on s2 has been edited, and its next"), "{advice}");
    let plan = first.run("settings apply --set store-arg=max-txn-ops=700 --dry-run").await.1;
    assert!(plan.contains("policy.yaml loses an edit"), "{plan}");
    second.stop().await;
    second.start("run").await;
    assert_eq!(fs::read_to_string(copy).unwrap(), policy("first"));
}

#[tokio::test]
async fn reloaded_file_that_is_too_large_to_share_is_reported_with_a_remedy() {
    let first = start_with_policy("authorization", &policy("first")).await;
    edit_policy(&first, &policy(&"x".repeat(600 << 10)), RELOADED).await;
    let remedy = "larger than 512 KiB. Put such a file at the same path on every server";
    assert!(first.advice().await.contains(remedy));
    let mut second = TestServer::new("s2");
    second.spawn(&format!("{} {} --wait=5m", first.invite().await, second.flags()));
    wait_until("the remedy", async || second.read("stderr").contains(remedy)).await;
    assert_eq!(first.count_members().await, (1, 0));
}

#[tokio::test]
async fn joiner_gets_the_reloaded_kubeconfig_of_a_webhook() {
    let port = free_ports();
    let with = |token: &str| {
        format!(
            "{{apiVersion: v1, kind: Config, current-context: a, \
             contexts: [{{name: a, context: {{cluster: a, user: a}}}}], \
             clusters: [{{name: a, cluster: {{server: 'https://127.0.0.1:{port}'}}}}], \
             users: [{{name: a, user: {{token: {token}}}}}]}}"
        )
    };
    let mut first = TestServer::new("s1");
    let (name, path) =
        ("authentication-token-webhook-config-file", first.write("policy.yaml", &with("old")));
    first.start(&format!("init --apiserver-arg={name}={path} {}", first.flags())).await;
    edit_policy(&first, &with("new"), RELOADED).await;
    assert_eq!(fs::read_to_string(find_copy(&join(&first).await)).unwrap(), with("new"));
}

#[tokio::test]
async fn backup_has_the_reloaded_policy_and_not_a_rejected_edit() {
    let mut server = start_with_policy("authorization", &policy("first")).await;
    edit_policy(&server, &policy("second"), RELOADED).await;
    edit_policy(&server, "authorizers: [", REJECTED).await;
    let saved = server.write("saved", "");
    server.ok(&format!("backup {saved}")).await;
    server.kill().await;
    assert_eq!(restore_file(&saved).await, policy("second").as_bytes());
}

#[tokio::test]
async fn backup_lacks_an_authentication_configuration_that_waits_for_its_issuer() {
    let with = |issuers: &str| {
        format!(
            "{{apiVersion: apiserver.config.k8s.io/v1, kind: AuthenticationConfiguration, \
             jwt: [{issuers}]}}"
        )
    };
    let mut server = start_with_policy("authentication", &with("")).await;
    let unreachable = format!(
        "{{issuer: {{url: 'https://127.0.0.1:{}', audiences: [a]}}, \
         claimMappings: {{username: {{claim: sub, prefix: ''}}}}}}",
        free_ports()
    );
    edit_policy(&server, &with(&unreachable), "waiting for an issuer").await;
    let saved = server.write("saved", "");
    server.ok(&format!("backup {saved}")).await;
    server.kill().await;
    assert_eq!(restore_file(&saved).await, with("").as_bytes());
}

#[tokio::test]
async fn archive_has_the_last_valid_revocation_list_after_its_file_is_deleted() {
    let shell = Shell::new();
    let (key, folder) = (shell.ok("backup keygen key").await, shell.0.path().display());
    let (mut server, ca) = (TestServer::new("s1"), Ca::new(shell.0.path(), "ca"));
    let flags = format!(
        "--store-arg=peer-crl-file={} --backup-url={folder}/archive --backup-public-key={key}",
        ca.revoke(&[]).display()
    );
    server.start(&format!("init --store-only {flags} {}", server.flags())).await;
    shell.until("backup list archive", "TIMELINE").await;
    let path = ca.revoke(&[66]);
    let list = fs::read(&path).unwrap();
    // The server reads the list in the handshake of this command.
    server.ok("settings").await;
    fs::remove_file(path).unwrap();
    server.ctl("put a 1").await;
    server.stop().await;
    assert_eq!(restore_file(&format!("{folder}/archive --key-file={folder}/key")).await, list);
}
