//! Tests processes whose standard error and standard output are blocked.

use std::io::{PipeReader, PipeWriter, Read as _, Write as _};

use rustix::fs::{OFlags, fcntl_setfl};
use rustix::process::Signal;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::cluster::rig::start_cluster;
use crate::support::*;

/// Returns a pipe on which the next write blocks.
fn create_full_pipe() -> (PipeReader, PipeWriter) {
    let (reader, mut writer) = std::io::pipe().expect("a pipe");
    fcntl_setfl(&writer, OFlags::NONBLOCK).expect("set");
    while writer.write(&[b'\n'; 4096]).is_ok() {}
    fcntl_setfl(&writer, OFlags::empty()).expect("set");
    (reader, writer)
}

/// Starts `engram LINE` with both outputs on a full pipe, and checks that it serves requests.
async fn start_blocked(shell: &Shell, line: &str, port: u16) -> (Server, PipeReader) {
    let (reader, writer) = create_full_pipe();
    let mut command = shell.command(line);
    command.stdout(writer.try_clone().expect("cloned")).stderr(writer);
    let process = Server { child: command.spawn().expect("it starts"), port };
    let serving = async {
        wait_until("the port", async || TcpStream::connect(("127.0.0.1", port)).await.is_ok())
            .await;
        process.put("a", "1").await;
        assert_eq!(process.get("a").await.as_deref(), Some("1"));
    };
    timeout(TIMEOUT, serving).await.expect("it serves while its output is blocked");
    (process, reader)
}

#[tokio::test]
async fn member_serves_while_its_log_is_blocked_and_writes_the_lines_before_it_exits() {
    let (shell, port) = (Shell::new(), free_ports());
    let line = member_line(&[port], 0);
    let (mut member, mut reader) = start_blocked(&shell, &line, port).await;
    assert!(plain_http(port, "/livez").await.contains(" 200 "));
    assert!(plain_http(port, "/metrics").await.contains("\nengram_log_dropped_lines_total 0"));
    let reading = tokio::task::spawn_blocking(move || {
        let mut log = String::new();
        reader.read_to_string(&mut log).map(|_| log)
    });
    assert!(member.stop(Signal::TERM).await.0.success());
    let log = reading.await.expect("no panic").expect("text");
    for message in ["starting an etcd server", "closed etcd server"] {
        assert!(log.contains(message), "{message}: {}", log.trim());
    }
}

#[tokio::test]
async fn process_whose_banner_is_blocked_serves_and_stops() {
    for nodes in [1, 3] {
        let (shell, port) = (Shell::new(), free_ports());
        let line = format!("dev --no-kubernetes --nodes={nodes} --client-port={port}");
        let (mut dev, _reader) = start_blocked(&shell, &line, port).await;
        assert!(dev.stop(Signal::TERM).await.0.success());
    }
}

#[tokio::test]
async fn repeated_init_starts_its_server_while_the_output_is_blocked() {
    let [mut server] = start_cluster("--store-only").await;
    server.stop().await;
    let (_reader, writer) = create_full_pipe();
    let mut command = server.command(&format!("init {} --store-only", server.flags()));
    command.stdout(writer.try_clone().expect("cloned")).stderr(writer);
    let _process = Server { child: command.spawn().expect("it starts"), port: server.port };
    wait_until("the server", async || server.run("status").await.0 == 0).await;
}
