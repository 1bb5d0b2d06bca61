//! Tests that pages, logs and the process list show no secret.

use std::process::Stdio;

use rustix::process::Signal;

use crate::cluster::rig::{TestServer, start_cluster};
use crate::support::*;

fn read_process_file(child: &tokio::process::Child, name: &str) -> String {
    let path = format!("/proc/{}/{name}", child.id().expect("it runs"));
    String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default()).replace('\0', " ")
}

#[tokio::test]
async fn pages_and_log_of_a_member_mask_its_passwords() {
    let (shell, port) = (Shell::new(), free_ports());
    let flags = "--enable-pprof --log-outputs=stderr,log --discovery-user=ann:hunter1 \
                 --discovery-password hunter2 --cors=https://hunter3@example.com:443";
    let mut member = shell.member(&[port], 0, flags).await;
    for path in ["/debug/vars", "/debug/pprof/cmdline"] {
        let page = plain_http(port, path).await;
        assert!(page.contains("--discovery-user=ann:***") && !page.contains("hunter"), "{page}");
    }
    member.stop(Signal::TERM).await;
    let log = std::fs::read_to_string(shell.path("log")).expect("a log");
    assert!(log.contains(r#""cors":["https://***@example.com:443"]"#), "{log}");
    assert!(!log.contains("hunter"), "{log}");
}

#[tokio::test]
async fn startup_errors_show_no_password_of_a_url() {
    let shell = Shell::new();
    let mut shown = Vec::new();
    for line in [
        "server --listen-client-urls=http://URL",
        "apiserver http://URL",
        "apiserver --etcd-servers=ftp://URL --etcd-servers-overrides=/a#http://URL",
        "apiserver --etcd-servers=ftp://a --oidc-client-id=a --oidc-issuer-url=http://URL",
        "node --join http://URL",
        "cluster join http://URL --data-dir=server --token=a",
        "cluster status http://URL",
        "http://URL",
        "dev http://URL",
        "backup http://URL",
        "backup list s3://id:/URL",
        "past http://URL",
    ] {
        for password in ["hunter", "1/hunter", "hunter,hunter", "a\"hunter"] {
            let url = format!("ann:{password}@127.0.0.1:1");
            let (is_ok, text) = shell.run(&line.replace("URL", &url)).await;
            assert!(!is_ok, "{line}: {text}");
            shown.extend(text.contains("hunter").then_some(text));
        }
    }
    assert!(shown.is_empty(), "{shown:#?}");
}

#[tokio::test]
async fn joined_server_keeps_its_token_neither_in_its_arguments_nor_in_its_environment() {
    let [first] = start_cluster("--store-only").await;
    let token = first.ok("token server").await.trim().to_owned();
    let mut second = TestServer::new("s2");
    second.environment.push(("ENGRAM_JOIN_TOKEN", token.clone()));
    let join = format!("join {} --token {token} {}", first.url(), second.flags());
    // The second round finds the server in its folder, and only starts it.
    for _ in 0..2 {
        second.start(&join).await;
        let child = &second.process.as_ref().expect("it runs").child;
        let line = read_process_file(child, "cmdline");
        assert!(line.contains(" cluster run ") && !line.contains(&token), "{line}");
        assert!(!read_process_file(child, "environ").contains(&token));
        second.kill().await;
    }
}

#[tokio::test]
async fn node_moves_its_token_out_of_its_arguments() {
    let token = "abcdef.0123456789abcdef";
    let server = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = server.local_addr().expect("an address");
    let (shell, others) = (Shell::new(), "--data-dir=node --kubelet-arg --token=kept");
    let mut command =
        shell.command(&format!("node --join https://{address} --token {token} {others}"));
    let node = command.stderr(Stdio::inherit()).spawn().expect("it starts");
    // A node connects only if it has a token, and then waits for this listener's response.
    let _connection = in_time("it connects", server.accept()).await;
    let line = read_process_file(&node, "cmdline");
    assert!(line.contains(others) && !line.contains(token), "{line}");
}
