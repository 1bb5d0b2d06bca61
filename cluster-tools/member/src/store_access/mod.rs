//! `--store-access=owner`: keeps other local users and pods from connecting to a member. Write
//! access to the store of `engram dev --containers` gives control of the cluster, and root on the
//! machine.
//!
//! Invariant: a connection whose owner cannot be determined is rejected. Must not know: what a
//! connection carries.

mod socket_owner;

use std::fs;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4, TcpListener, TcpStream};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use rustix::process::geteuid;
use server::ConnectionFilter;
use socket2::{Domain, Socket, Type};
use system::RUN_FOLDER;

use socket_owner::SocketOwner;

/// The cgroup under which the kubelet runs all pods.
const PODS_CGROUP: &str = "kubepods";

/// A connection filter that admits root, the user of this process, and the user who started it
/// through sudo.
#[derive(Debug)]
pub struct OwnerFilter {
    uids: Vec<u32>,
}

impl OwnerFilter {
    /// Admits root, the user of this process, and the user who started it with sudo.
    pub fn for_this_user() -> Self {
        let sudoer = std::env::var("SUDO_UID").ok().filter(|_| geteuid().is_root());
        let sudoer = sudoer.and_then(|uid| uid.parse().ok());
        Self { uids: [0, geteuid().as_raw()].into_iter().chain(sudoer).collect() }
    }

    /// Fails if the filter would reject this process itself, as on a kernel without `sock_diag`.
    pub fn probe(&self) -> Result<()> {
        let server = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let client = TcpStream::connect(server.local_addr()?)?;
        self.check(client.local_addr()?, server.local_addr()?).context(
            "cannot identify local users on this system; --store-access=everyone admits them all",
        )
    }

    /// Rejects an existing directory in which another user could replace the store's files.
    pub fn check_folder(&self, path: &Path) -> Result<()> {
        let Ok(folder) = fs::metadata(path) else { return Ok(()) };
        ensure!(
            self.uids.contains(&folder.uid()) && folder.mode() & 0o002 == 0,
            "other users can write to {}: choose another --data-dir, or --store-access=everyone",
            path.display()
        );
        Ok(())
    }
}

impl ConnectionFilter for OwnerFilter {
    fn check(&self, remote: SocketAddr, local: SocketAddr) -> io::Result<()> {
        let SocketOwner { uid, inode } = SocketOwner::find(remote, local).map_err(|error| {
            io::Error::other(format!("cannot find the client's socket on this machine: {error}"))
        })?;
        if !self.uids.contains(&uid) {
            let reason = format!("user {uid} did not start this member; see --store-access");
            return Err(io::Error::other(reason));
        }
        // A pod on the host's network shares the loopback interface and may run as any user, so the
        // user ID is not enough. Only root can inspect other users' processes.
        let is_node = geteuid().is_root() && Path::new(RUN_FOLDER).exists();
        if is_node && !is_held_outside_pods("/proc", inode) {
            let reason = "the client runs in a pod, or has exited; see --store-access";
            return Err(io::Error::other(reason));
        }
        Ok(())
    }
}

/// Returns whether a process that is not in a pod has the socket open.
fn is_held_outside_pods(proc: &str, inode: u32) -> bool {
    let pod_depth = |process: &str| {
        let cgroups = fs::read_to_string(format!("{proc}/{process}/cgroup")).ok()?;
        cgroups.lines().map(|line| line.matches(PODS_CGROUP).count()).max()
    };
    // This process may itself run in a pod of another cluster, so only deeper nesting counts as a
    // pod.
    let own_depth = pod_depth("self").unwrap_or(0);
    let socket = PathBuf::from(format!("socket:[{inode}]"));
    let entries = |folder: &str| fs::read_dir(folder).into_iter().flatten().flatten();
    let holds_socket = |pid: &str| {
        let mut files = entries(&format!("{proc}/{pid}/fd"));
        files.any(|file| fs::read_link(file.path()).is_ok_and(|target| target == socket))
    };
    let names = entries(proc).filter_map(|entry| entry.file_name().into_string().ok());
    let pids: Vec<String> = names.filter(|name| name.parse::<u32>().is_ok()).collect();
    // The client is usually among the newest processes.
    let holder = pids.iter().rev().find(|pid| holds_socket(pid));
    holder.is_some_and(|pid| pod_depth(pid).unwrap_or(usize::MAX) <= own_depth)
}

/// Reserves a member's port against other users, even after the member has been killed, because the
/// API server and the other members would trust any process on that port. The member binds the port
/// with `SO_REUSEPORT`, which works only among sockets of one user.
pub fn reserve_port(port: u16) -> Result<Socket> {
    let address = SocketAddrV4::new(Ipv4Addr::LOCALHOST, port);
    let reserve = || {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        // Order: `SO_REUSEADDR` is set only for the bind, which then tolerates closed connections
        // from an earlier run but not a listener.
        socket.set_reuse_address(true)?;
        socket.bind(&address.into())?;
        socket.set_reuse_address(false)?;
        socket.set_reuse_port(true)?;
        std::io::Result::Ok(socket)
    };
    reserve().with_context(|| format!("cannot listen on {address}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn socket_is_admitted_only_if_a_process_outside_any_pod_holds_it() {
        let folder = tempfile::tempdir().expect("a folder");
        let add_process = |name: &str, cgroups: &str| {
            let process = folder.path().join(name);
            fs::create_dir_all(process.join("fd")).expect("made");
            fs::write(process.join("cgroup"), cgroups).expect("written");
            std::os::unix::fs::symlink(format!("socket:[{name}]"), process.join("fd/3"))
                .expect("made");
        };
        add_process("self", "0::/user.slice\n");
        add_process("1", "0::/user.slice\n");
        add_process("2", "0::/kubepods/besteffort/pod1/main\n");
        add_process("3", "2:pids:/kubepods/pod1/main\n0::/\n");
        let proc = folder.path().display().to_string();
        let admitted = [1, 2, 3, 4].map(|inode| is_held_outside_pods(&proc, inode));
        assert_eq!(admitted, [true, false, false, false]);
    }
}
