//! Checks this machine and reserves it for one node, with the node's name, address and directories.

use std::fs::{self, DirBuilder, File};
use std::io::Write as _;
use std::net::{IpAddr, Ipv4Addr, TcpListener};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::sync::OnceLock;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use system::{RUN_FOLDER, machine};

use super::cgroups::CgroupDriver;
use super::files::{OWNER_FILE, READY_FILE, has_joined};
use super::flags::{self, HostFlags, NodeAddresses};
use super::parts::BuiltInPart;
use super::prerequisites;

const PID_FILE: &str = "/run/engram/node.pid";
/// The maximum length of the data directory's path. The kubelet creates sockets under it, and a
/// socket path is limited to 107 bytes.
const DATA_DIR_BYTES_MAX: usize = 66;
const PORTS: [(u16, &str); 2] = [(10250, "kubelet"), (10256, "kube-proxy")];

/// This machine, validated and locked for use as one node.
#[derive(Debug)]
pub struct NodeHost {
    /// The name of the Node object.
    pub name: String,
    /// The address at which other machines reach the node.
    pub address: Ipv4Addr,
    /// The absolute path of the data directory, with symbolic links resolved.
    pub(super) data_dir: String,
    pub(super) flags: HostFlags,
    pub(super) cgroup_driver: CgroupDriver,
    /// Set when the node first reaches its cluster.
    pub(super) cluster: OnceLock<ClusterProfile>,
    _lock: File,
}

/// The facts about a cluster that a node reads once, at its start.
#[derive(Debug, Clone, Default, serde::Serialize, serde::Deserialize)]
pub(super) struct ClusterProfile {
    /// Whether it is an `engram cluster`.
    pub(super) has_servers: bool,
    pub(super) disabled: Vec<String>,
    /// The address of the DNS add-on, if the built-in resolver is turned off.
    pub(super) dns_address: Option<IpAddr>,
}

impl NodeHost {
    /// Validates the machine and locks it for one node. *Errors*: a program is missing, the machine
    /// is already a node, or a flag does not match the machine.
    pub fn claim(data_dir: &Path, mut flags: HostFlags) -> Result<Self> {
        flags.add_dashes();
        prerequisites::check(&flags)?;
        let lock = lock()?;
        let address = resolve_address(flags.node_ip)?;
        // A running pod that replaces kube-proxy may have its port.
        let has_pods = Path::new(OWNER_FILE).exists();
        for (port, program) in PORTS.into_iter().filter(|it| it.1 == "kubelet" || !has_pods) {
            TcpListener::bind((address, port))
                .with_context(|| format!("the port {port} is not free for the {program}"))?;
        }
        let data_dir = checked_data_dir(data_dir)?;
        let name = resolve_name(&data_dir, flags.node_name.as_deref())?;
        let cgroup_driver = CgroupDriver::choose(&data_dir, &flags);
        let host = Self {
            name,
            address,
            data_dir,
            flags,
            cgroup_driver,
            cluster: OnceLock::new(),
            _lock: lock,
        };
        create_private_directory(Path::new(&host.path("logs")))?;
        Ok(host)
    }

    pub(super) fn cluster(&self) -> ClusterProfile {
        self.cluster.get().cloned().unwrap_or_default()
    }

    pub(super) fn runs(&self, part: BuiltInPart) -> bool {
        !part.is_in(&self.cluster().disabled)
    }

    /// Returns the path of a file in the node's directory.
    pub fn path(&self, name: &str) -> String {
        format!("{}/node/{name}", self.data_dir)
    }

    /// Writes a file in the node's directory, and returns its path.
    pub fn write(&self, name: &str, text: &str) -> Result<String> {
        let path = self.path(name);
        write_private(&path, text)?;
        Ok(path)
    }
}

/// Checks the machine's programs, and returns its name and address as a node. Changes nothing.
pub(super) fn identify(data_dir: &Path, flags: &HostFlags) -> Result<(String, Ipv4Addr)> {
    prerequisites::check(flags)?;
    let name = resolve_name(&data_dir.to_string_lossy(), flags.node_name.as_deref())?;
    Ok((name, resolve_address(flags.node_ip)?))
}

/// Returns whether a node runs on this machine.
pub(super) fn is_claimed() -> bool {
    File::open(PID_FILE).is_ok_and(|file| file.try_lock_shared().is_err())
}

fn lock() -> Result<File> {
    // Containers with user namespaces must be able to traverse the run directory.
    let created = DirBuilder::new().recursive(true).mode(0o711).create(RUN_FOLDER);
    let file = created.and_then(|()| File::options().create(true).append(true).open(PID_FILE));
    let mut file = file.with_context(|| format!("cannot write {PID_FILE}"))?;
    if rustix::fs::flock(&file, rustix::fs::FlockOperation::NonBlockingLockExclusive).is_err() {
        let pid = fs::read_to_string(PID_FILE).unwrap_or_default();
        bail!("a node is already running on this machine, as process {}", pid.trim());
    }
    // The file is usually missing.
    drop(fs::remove_file(READY_FILE));
    file.set_len(0)?;
    writeln!(file, "{}", std::process::id())?;
    Ok(file)
}

fn resolve_address(wanted: Option<NodeAddresses>) -> Result<Ipv4Addr> {
    let Some(IpAddr::V4(address)) = wanted.map(|it| it.v4.into()).or_else(machine::address) else {
        bail!("this machine has no default route for IPv4: specify its address with --node-ip");
    };
    for address in
        [IpAddr::V4(address)].into_iter().chain(wanted.and_then(|it| it.v6).map(IpAddr::V6))
    {
        let is_usable = !address.is_loopback() && !address.is_unspecified();
        ensure!(
            is_usable && TcpListener::bind((address, 0)).is_ok(),
            "--node-ip: {address} is not an address of this machine that pods can reach"
        );
    }
    Ok(address)
}

fn checked_data_dir(path: &Path) -> Result<String> {
    create_private_directory(path)?;
    let path = path.canonicalize()?;
    // Overlay mount options and CoreDNS' configuration cannot quote these characters.
    let is_special = |character: char| character.is_control() || ",:\"\\{".contains(character);
    let text =
        path.to_str().filter(|it| it.len() <= DATA_DIR_BYTES_MAX && !it.contains(is_special));
    let text = text.with_context(|| {
        format!(
            "a node's data directory needs a path of at most {DATA_DIR_BYTES_MAX} bytes without \
             , : \" \\ or {{, unlike {path:?}: try --data-dir /var/lib/engram"
        )
    })?;
    match fs::read_to_string(OWNER_FILE) {
        Ok(other) if other != text => bail!(
            "the node in {other} was killed and may have left containers: start and stop it, or \
             restart the machine"
        ),
        _ => Ok(text.to_owned()),
    }
}

fn resolve_name(data_dir: &str, wanted: Option<&str>) -> Result<String> {
    let stored = fs::read_to_string(format!("{data_dir}/node/name")).ok();
    match (stored.filter(|_| has_joined(Path::new(data_dir))), wanted) {
        (Some(stored), Some(wanted)) if stored != wanted => {
            bail!(
                "{data_dir} belongs to the node {stored:?}; {wanted:?} needs another --data-dir, \
                 or a new join after you remove {data_dir}/node/pki"
            )
        }
        (Some(stored), _) => Ok(stored),
        (None, Some(wanted)) => Ok(wanted.to_owned()),
        (None, None) => {
            let host = fs::read_to_string("/proc/sys/kernel/hostname")?.trim().to_lowercase();
            flags::parse_node_name(&host)
                .map_err(|rule| anyhow!("{rule}, not {host:?}: use --node-name"))
        }
    }
}

fn create_private_directory(path: &Path) -> Result<()> {
    durable::make_folder(path).with_context(|| format!("cannot create {}", path.display()))
}

/// Writes a file atomically, readable only by its owner. A file that already has this content is
/// not rewritten, so that a node can start on a full disk.
pub(super) fn write_private(path: &str, text: &str) -> Result<()> {
    if fs::read_to_string(path).is_ok_and(|old| old == text) {
        return Ok(());
    }
    Path::new(path).parent().map(create_private_directory).transpose()?;
    durable::replace(Path::new(path), text).with_context(|| format!("cannot write {path}"))
}
