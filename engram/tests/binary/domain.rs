//! Tests discovery of members and endpoints through DNS SRV records.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use tokio::net::UdpSocket;
use tokio::process::Command;

use crate::support::*;

const DOMAIN: &str = "cluster.test";

/// A DNS server that serves SRV records for local ports under a test domain.
struct NameServer {
    resolv_conf: PathBuf,
}

impl NameServer {
    async fn start(folder: &Path, records: Vec<(&'static str, u16)>) -> Self {
        // Use a loopback address that no other test uses.
        let [high, low] = free_ports().to_be_bytes();
        let address = Ipv4Addr::new(127, high, low, 53);
        let socket = UdpSocket::bind((address, 53)).await.expect("root may bind port 53");
        let resolv_conf = folder.join("resolv.conf");
        std::fs::write(&resolv_conf, format!("nameserver {address}\n")).expect("written");
        let it = NameServer { resolv_conf };
        let status = it.command(Path::new("/bin/true"), "").status().await.expect("unshare runs");
        assert!(status.success(), "the test needs a mount namespace");
        tokio::spawn(async move {
            let mut question = [0; 512];
            while let Ok((length, from)) = socket.recv_from(&mut question).await {
                let response = dns_response(&question[..length], &records);
                socket.send_to(&response, from).await.expect("sent");
            }
        });
        it
    }

    /// Builds a command that runs a program with this DNS server as its resolver.
    fn command(&self, program: &Path, line: &str) -> Command {
        let resolv_conf = self.resolv_conf.display().to_string();
        let script = r#"mount --bind "$0" /etc/resolv.conf && exec "$@""#;
        let before = ["--mount", "--propagation", "private", "sh", "-c", script, &resolv_conf];
        let program = program.display().to_string();
        let args: Vec<&str> =
            before.into_iter().chain([program.as_str()]).chain(line.split_whitespace()).collect();
        command(Path::new("/usr/bin/unshare"), &args)
    }

    async fn run_engram(&self, line: &str) -> (bool, String) {
        let (code, text) = run_combined(&mut self.command(engram(), line)).await;
        (code == 0, text)
    }
}

/// Builds a DNS response that repeats the question and has one SRV record for each port of the
/// requested service.
fn dns_response(question: &[u8], records: &[(&str, u16)]) -> Vec<u8> {
    let is_requested = |service: &str| {
        let labels = [service, "_tcp"].into_iter().chain(DOMAIN.split('.'));
        let name: Vec<u8> =
            labels.flat_map(|label| [&[label.len() as u8], label.as_bytes()].concat()).collect();
        question[12..].starts_with(&name)
    };
    let ports: Vec<u16> = records
        .iter()
        .filter(|(service, _)| is_requested(service))
        .map(|(_, port)| *port)
        .collect();
    // Copy the header and the question's name, type and class. Any further records belong only to
    // the query.
    let name_bytes = question[12..].iter().position(|byte| *byte == 0).expect("a name has an end");
    let mut response = question[..12 + name_bytes + 5].to_vec();
    response[2] |= 0x80;
    response[11] = 0;
    response[7] = ports.len() as u8;
    for port in ports {
        // The record's fields: a pointer to the question's name, type, class, TTL, length, priority
        // and weight.
        response.extend([0xc0, 12, 0, 33, 0, 1, 0, 0, 0, 9, 0, 17, 0, 0, 0, 0]);
        response.extend(port.to_be_bytes());
        response.extend(b"\x09localhost\x00");
    }
    response
}

#[tokio::test]
#[ignore = "needs root, mount-namespaces"]
async fn members_and_clients_discover_the_cluster_through_dns_srv_records() {
    let folder = tempfile::tempdir().expect("a folder");
    let ports = [free_ports(), free_ports(), free_ports()];
    let records = ports.iter().flat_map(|port| {
        [("_etcd-server-one", port + 1), ("_etcd-client-one", *port), ("_etcd-server", 1)]
    });
    let names = NameServer::start(folder.path(), records.collect()).await;
    let line = |name: &str, port: u16| {
        let mut spec = MemberSpec::new(folder.path(), name, port, port + 1);
        spec.peer_url = format!("http://localhost:{}", port + 1);
        format!("server {} --discovery-srv {DOMAIN}", spec.flags().join(" "))
    };
    let start = async |name: &str, port: u16| {
        let line = line(name, port) + " --discovery-srv-name one";
        let child = names.command(engram(), &line).spawn().expect("it starts");
        Server::once_logged(child, port, READY).await
    };
    let (a, b, c) = tokio::join!(start("a", ports[0]), start("b", ports[1]), start("c", ports[2]));
    a.put("k", "kept").await;
    assert_eq!(c.get("k").await.as_deref(), Some("kept"));
    assert_eq!(a.ids().await.0, b.ids().await.0, "one cluster");

    let ctl = format!("ctl -o simple -d {DOMAIN} --discovery-srv-name one get k");
    assert_eq!(names.run_engram(&ctl).await, (true, "k\nkept\n".to_owned()));
    let (_, text) = names
        .run_engram(&format!("{ctl} --insecure-discovery=false --endpoints 127.0.0.1:1"))
        .await;
    assert!(text.contains("ignoring discovered insecure endpoint"), "{text}");

    let (works, text) = names.run_engram(&line("d", free_ports())).await;
    let wanted = "cannot find local etcd member \"d\" in SRV records";
    assert!(!works && text.contains(wanted), "{text}");
    let (works, text) =
        names.run_engram(&line("d", free_ports()).replace(DOMAIN, "none.test")).await;
    let wanted =
        "error querying DNS SRV records for _etcd-server lookup _etcd-server._tcp.none.test";
    assert!(!works && text.contains(wanted), "{text}");
}
