//! A three-member store with API servers on top of it.
//!
//! Invariants: all files are in one folder and all ports are free loopback ports; the processes
//! stop when the cluster is dropped; each API server gets the endpoints of all members.
//!
//! Must not know: which requests are sent to the servers, and when a member is killed.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;

use crate::process::{Process, Programs, free_ports};
use crate::sides::{Api, Side, Store, start_store_member};

/// The number of store members.
pub(crate) const MEMBERS: usize = 3;

/// Three store members and the API servers that use them.
#[derive(Debug)]
pub(crate) struct ApiCluster {
    /// The member processes, by index.
    pub(crate) members: Vec<Process>,
    /// The client URLs of the members.
    pub(crate) endpoints: Vec<String>,
    /// The API servers. Each is a side without its own store.
    pub(crate) sides: Vec<Side>,
    store: Store,
    folder: PathBuf,
    ports: Vec<(u16, u16)>,
}

impl ApiCluster {
    /// Starts everything and waits until each API server is ready.
    pub(crate) async fn start(
        programs: &Programs,
        folder: &Path,
        api: Api,
        store: Store,
        servers: usize,
        flags: &[&str],
    ) -> Result<Self> {
        let ports = free_ports(MEMBERS * 2)?;
        let ports: Vec<_> = ports.chunks(2).map(|it| (it[0], it[1])).collect();
        let endpoints: Vec<_> =
            ports.iter().map(|(client, _)| format!("http://127.0.0.1:{client}")).collect();
        let members = (0..MEMBERS)
            .map(|number| start_store_member(programs, folder, store, &ports, number))
            .collect::<Result<Vec<_>>>()?;
        let sides = Vec::new();
        let mut cluster =
            Self { members, endpoints, sides, store, folder: folder.to_owned(), ports };
        for number in 0..servers {
            let (name, endpoints) = (format!("api-{number}"), cluster.endpoints.join(","));
            let none = Vec::new();
            let side = Side::join(programs, folder, &name, api, none, &endpoints, flags).await?;
            cluster.sides.push(side);
        }
        Ok(cluster)
    }

    /// Restarts a killed member on its existing data.
    pub(crate) fn restart(&mut self, programs: &Programs, number: usize) -> Result<()> {
        let Self { folder, store, ports, .. } = self;
        self.members[number] = start_store_member(programs, folder, *store, ports, number)?;
        Ok(())
    }

    /// Returns the index of the leader.
    pub(crate) async fn leader(&self, programs: &Programs) -> Result<usize> {
        for (number, endpoint) in self.endpoints.iter().enumerate() {
            let arguments = ["endpoint", "status", "-w", "json", "--endpoints", endpoint];
            let Ok(status) = etcdctl(programs, &arguments).await else { continue };
            let status: Value = serde_json::from_str(&status).unwrap_or_default();
            let status = &status[0]["Status"];
            if !status.is_null() && status["leader"] == status["header"]["member_id"] {
                return Ok(number);
            }
        }
        bail!("no member reports itself as leader")
    }
}

/// Runs etcd's etcdctl and returns its standard output.
///
/// *Errors*: etcdctl failed; the error includes its standard error.
pub(crate) async fn etcdctl(programs: &Programs, arguments: &[&str]) -> Result<String> {
    let mut command = tokio::process::Command::new(programs.peer("etcdctl"));
    command.args(arguments).kill_on_drop(true);
    let output = command.output().await.context("starting etcdctl")?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "etcdctl {}: {stderr}", arguments.join(" "));
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
