//! Prepares the start of a worker: chooses its address, and recognizes a repeated join.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use controllers::joining::ClusterApi;
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::files::{DIRECT_KUBECONFIG, READY_FILE, has_joined};
use super::flags::{HostFlags, NodeAddresses};
use super::host::{self, NodeHost, write_private};
use super::link::host_and_port;

/// The file with the address that the worker has chosen.
pub(super) const ADDRESS_FILE: &str = "address";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Gives a worker without `--node-ip` the address from which it reaches a server, and returns it.
/// A node that joined with an earlier release keeps the address of its default route.
pub(super) async fn choose_address(
    data_dir: &Path,
    join: Option<&str>,
    flags: &mut HostFlags,
) -> Option<Ipv4Addr> {
    if flags.node_ip.is_some() {
        return None;
    }
    let read = |name| fs::read_to_string(data_dir.join("node").join(name)).ok();
    let mut urls = Vec::from_iter(join.map(str::to_owned));
    let v4 = if has_joined(data_dir) {
        let stored = read(ADDRESS_FILE)?.parse().ok()?;
        let known: Value = read("servers.json").and_then(|it| it.parse().ok()).unwrap_or_default();
        let others = known["servers"].as_array().into_iter().flatten();
        urls.extend(others.chain([&known["joined"]]).filter_map(|it| Some(it.as_str()?.into())));
        // A missing address may only be late, as that of a VPN, so a route alone proves nothing.
        match TcpListener::bind((stored, 0)) {
            Ok(_) => stored,
            Err(_) => find_source(&urls).await.unwrap_or(stored),
        }
    } else {
        find_source(&urls).await?
    };
    flags.node_ip = Some(NodeAddresses { v4, v6: None });
    Some(v4)
}

async fn find_source(urls: &[String]) -> Option<Ipv4Addr> {
    for url in urls {
        if let Ok(Ok(socket)) =
            timeout(CONNECT_TIMEOUT, TcpStream::connect(host_and_port(url))).await
            && let Ok(SocketAddr::V4(source)) = socket.local_addr()
            && !source.ip().is_loopback()
        {
            return Some(*source.ip());
        }
    }
    None
}

/// Records that the worker is ready with the flags that it was `given`.
pub(super) fn mark_ready(host: &NodeHost, given: &HostFlags) -> Result<()> {
    write_private(READY_FILE, &json!([host.data_dir, given]).to_string())
}

/// Returns the name of the running worker, if it has these flags and `server` accepts it.
pub(super) async fn find_running(
    data_dir: &Path,
    server: &str,
    flags: &HostFlags,
) -> Option<String> {
    let folder = data_dir.canonicalize().ok().filter(|_| host::is_claimed())?;
    let read = |path: &Path| fs::read_to_string(path).ok()?.parse::<Value>().ok();
    if read(Path::new(READY_FILE))? != json!([folder.to_str(), flags])
        || read(&folder.join("node/servers.json"))?["joined"] != server
    {
        return None;
    }
    let name = fs::read_to_string(folder.join("node/name")).ok()?;
    let api = ClusterApi::open(&folder.join("node").join(DIRECT_KUBECONFIG), None).await.ok()?;
    match api.node(&name).await {
        Ok(node) => node.map(|_| name),
        // A restart would not bring the servers back.
        Err(error) => error.is_temporary().then_some(name),
    }
}
