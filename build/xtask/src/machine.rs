//! Features of the machine that a test may need and that no script can fetch.
//!
//! A test names them like fetched programs: `#[ignore = "needs root"]`.

use std::os::unix::fs::MetadataExt as _;
use std::process::{Command, Stdio};

/// A feature that some machines lack.
#[derive(Debug)]
pub(crate) struct Feature {
    /// The name in `#[ignore = "needs …"]`.
    pub(crate) name: &'static str,
    /// Probes this machine.
    pub(crate) is_present: fn() -> bool,
    /// The reason to report for the tests that were not run.
    pub(crate) missing: &'static str,
}

/// All features that a test may name.
pub(crate) const FEATURES: &[Feature] = &[
    Feature { name: "root", is_present: is_root, missing: "the tests are not running as root" },
    Feature { name: "go", is_present: has_go, missing: "Go 1.27 or newer is not installed" },
    Feature {
        name: "io-counters",
        is_present: counts_written_bytes,
        missing: "the kernel does not count the bytes written to the temporary directory",
    },
    Feature {
        name: "ipv6",
        is_present: has_ipv6_loopback,
        missing: "the loopback interface has no IPv6 address",
    },
    Feature {
        name: "loop-mounts",
        is_present: allows_loop_mounts,
        missing: "this user cannot make an ext4 image, mount it on a loop device and freeze it",
    },
    Feature {
        name: "mount-namespaces",
        is_present: allows_mount_namespaces,
        missing: "`unshare --mount` fails for this user",
    },
    Feature {
        name: "network-namespaces",
        is_present: allows_network_namespaces,
        missing: "`unshare --net` fails for this user, or `ip` is not installed",
    },
];

fn is_root() -> bool {
    std::fs::metadata("/proc/self").is_ok_and(|process| process.uid() == 0)
}

/// Returns whether the kernel counts bytes written to the temporary directory. This is false on
/// tmpfs, and without I/O accounting.
fn counts_written_bytes() -> bool {
    let written_bytes = || {
        let io = std::fs::read_to_string("/proc/thread-self/io").ok()?;
        io.lines().find_map(|line| line.strip_prefix("write_bytes: ")?.parse::<u64>().ok())
    };
    let path = std::env::temp_dir().join(format!("engram-io-counters-{}", std::process::id()));
    let Ok(mut file) = std::fs::File::create_new(&path) else { return false };
    let before = written_bytes();
    let written = std::io::Write::write_all(&mut file, &[1; 4096]).and_then(|()| file.sync_data());
    let after = written_bytes();
    // A leftover file does not change the result.
    let _ = std::fs::remove_file(path);
    written.is_ok() && after > before
}

/// Returns whether a recent enough Go is installed, by loading a module that older versions reject.
fn has_go() -> bool {
    let module = crate::workspace_root().join("platform/credentials/tests/chains");
    succeeds(Command::new("go").current_dir(module).args(["list", "-m"]).stdout(Stdio::null()))
}

fn has_ipv6_loopback() -> bool {
    std::net::TcpListener::bind("[::1]:0").is_ok()
}

fn allows_mount_namespaces() -> bool {
    succeeds(Command::new("unshare").args(["--mount", "--propagation", "private", "true"]))
}

/// Tries a loop mount in a private mount namespace, which releases the loop device when it exits.
fn allows_loop_mounts() -> bool {
    let script = r#"
        folder=$(mktemp -d) && cd "$folder" || exit
        mkdir disk && truncate -s 16M image && mkfs.ext4 -q image && mount -o loop image disk &&
            fsfreeze --freeze disk && fsfreeze --unfreeze disk && umount disk
        status=$?
        rm -rf "$folder"
        exit $status"#;
    let mut unshare = Command::new("unshare");
    succeeds(unshare.args(["--mount", "--propagation", "private", "sh", "-c", script]))
}

fn allows_network_namespaces() -> bool {
    let mut unshare = Command::new("unshare");
    unshare.args((!is_root()).then_some("--map-root-user"));
    succeeds(unshare.args(["--net", "ip", "link", "set", "lo", "up"]))
}

fn succeeds(command: &mut Command) -> bool {
    command.stderr(Stdio::null()).status().is_ok_and(|status| status.success())
}
