//! Ends the connections that pods have through the `kubernetes` Service to a dead API server.
//!
//! kube-proxy leaves TCP connections to a removed endpoint in place. A pod that only waits for
//! watch events would then hang until its own keepalive fails, or forever.

use std::net::SocketAddr;
use std::path::PathBuf;

use system::RUN_FOLDER;

use crate::programs;

/// Closes the sockets of the pods' connections to this server. If the kernel cannot do that (it
/// needs `CONFIG_INET_DIAG_DESTROY`), a connection is reset when its pod next sends a packet.
pub(super) async fn close(server: SocketAddr) {
    let (ip, port) = (server.ip(), server.port());
    let filter = format!("--dst-nat --orig-port-dst 443 --reply-src {ip} --reply-port-src {port}");
    // conntrack fails if no entry matches.
    let Ok(deleted) = programs::run_line(&format!("conntrack -D -p tcp {filter}")).await else {
        return;
    };
    let sockets: Vec<_> = deleted.lines().filter_map(socket_filter).collect();
    if sockets.is_empty() {
        return;
    }
    tracing::info!(%server, count = sockets.len(), "closing connections of pods to an API server");
    let folder = format!("{RUN_FOLDER}/containerd/io.containerd.grpc.v1.cri/netns");
    let pods = std::fs::read_dir(folder).into_iter().flatten().flatten().map(|it| it.path());
    let namespaces: Vec<_> = pods.chain([PathBuf::from("/proc/self/ns/net")]).collect();
    let sockets = sockets.join(" or ");
    for namespace in namespaces {
        let line = format!("nsenter --net={} ss --kill -nt {sockets}", namespace.display());
        if let Err(error) = programs::run_line(&line).await {
            tracing::debug!(%error, "cannot close the connections of a pod");
        }
    }
}

/// Converts a conntrack entry into an `ss` filter that matches exactly the client's socket.
fn socket_filter(entry: &str) -> Option<String> {
    let field = |name: &str| entry.split(' ').find_map(|word| word.strip_prefix(name));
    let address =
        |ip, port| Some(SocketAddr::new(field(ip)?.parse().ok()?, field(port)?.parse().ok()?));
    let (source, destination) = (address("src=", "sport=")?, address("dst=", "dport=")?);
    entry.contains("ESTABLISHED").then(|| format!("( src {source} and dst {destination} )"))
}
