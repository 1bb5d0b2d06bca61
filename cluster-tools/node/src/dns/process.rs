//! The processes of CoreDNS, which outlive this process as the containers do.
//!
//! Several can listen at once, because CoreDNS uses `SO_REUSEPORT`. Each has a folder whose name is
//! a digest of all its inputs, and writes its process ID there once it listens.

use std::fs::{self, File};
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use rustix::process::{Pid, PidfdFlags, PidfdGetfdFlags, Signal, pidfd_getfd, pidfd_open};
use socket2::{Socket, Type};
use tokio::process::Child;

use crate::files::entries;
use crate::supervisor::{build_command, send_signal};

pub(super) const FOLDER: &str = "/run/engram/dns";
const START_TIMEOUT: Duration = Duration::from_secs(120);
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The time that a CoreDNS gets to read the queries in its sockets.
const DRAIN_DELAY: Duration = Duration::from_secs(1);
const LOG_BYTES_MAX: u64 = 10 << 20;

/// Returns whether the CoreDNS of this folder runs and listens.
pub(super) fn is_serving(folder: &Path) -> bool {
    let pid = fs::read_to_string(folder.join("pid")).unwrap_or_default();
    pid.trim().parse().is_ok_and(|pid| has_corefile_in(pid, folder))
}

pub(crate) fn is_any_serving() -> bool {
    entries(Path::new(FOLDER)).iter().any(|folder| is_serving(folder))
}

fn has_corefile_in(pid: u32, folder: &Path) -> bool {
    let line = fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    let mut files = line.split('\0').filter_map(|arg| arg.strip_prefix("-conf="));
    // A node in a container on this machine has the same paths.
    files.any(|file| Path::new(file).starts_with(folder))
        && fs::read_link(format!("/proc/{pid}/ns/net")).ok()
            == fs::read_link("/proc/self/ns/net").ok()
}

/// Starts CoreDNS with the Corefile in a folder, and waits until it listens.
pub(super) async fn start(folder: &str, log: &str) -> Result<Child> {
    // A pipe would end CoreDNS when this process exits.
    let output = File::options().create(true).append(true).open(log);
    let output = output.or_else(|_| File::create("/dev/null"))?;
    let mut command = build_command("coredns");
    command.args([format!("-conf={folder}/Corefile"), format!("-pidfile={folder}/pid")]);
    let mut child =
        command.env("NO_PROXY", "*").stdout(output.try_clone()?).stderr(output).spawn()?;
    let began = Instant::now();
    while !is_serving(Path::new(folder)) {
        if let Some(status) = child.try_wait()? {
            let text = fs::read_to_string(log).unwrap_or_default();
            bail!("coredns exited ({status}: {:.500})", text.lines().last().unwrap_or_default());
        }
        if began.elapsed() > START_TIMEOUT {
            child.kill().await?;
            bail!("coredns did not listen within {START_TIMEOUT:?}");
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(child)
}

/// Stops the processes of the selected folders, and removes these folders.
pub(crate) async fn stop(is_selected: impl Fn(&Path) -> bool) {
    for folder in entries(Path::new(FOLDER)).into_iter().filter(|it| is_selected(it)) {
        let processes = entries(Path::new("/proc"));
        let pids = processes.iter().filter_map(|it| it.file_name()?.to_str()?.parse().ok());
        for pid in Vec::from_iter(pids.filter(|pid| has_corefile_in(*pid, &folder))) {
            // Order: a process that gets no queries must not count as serving after a crash.
            if fs::remove_file(folder.join("pid")).is_ok() && is_any_serving() {
                divert_queries(pid);
                tokio::time::sleep(DRAIN_DELAY).await;
            }
            send_signal(pid, Signal::TERM);
            let began = Instant::now();
            while has_corefile_in(pid, &folder) {
                if began.elapsed() > STOP_TIMEOUT {
                    send_signal(pid, Signal::KILL);
                    break;
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
        // The next call repeats a removal that fails.
        drop(fs::remove_dir_all(&folder));
    }
}

/// Makes the kernel give new queries only to the other processes, because closing a socket drops
/// its queue. The kernel skips a connected UDP socket, which can still read and respond.
/// This needs Linux 5.6. If it fails, a client may have to repeat a query.
fn divert_queries(pid: u32) {
    let divert = |entry: &Path| {
        let process = pidfd_open(Pid::from_raw(pid.try_into().ok()?)?, PidfdFlags::empty()).ok()?;
        let number = entry.file_name()?.to_str()?.parse().ok()?;
        let socket = Socket::from(pidfd_getfd(process, number, PidfdGetfdFlags::empty()).ok()?);
        let is_listener = socket.r#type().ok()? == Type::DGRAM && socket.reuse_port().ok()?;
        socket.connect(&socket.local_addr().ok().filter(|_| is_listener)?).ok()
    };
    for entry in entries(Path::new(&format!("/proc/{pid}/fd"))) {
        divert(&entry);
    }
}

/// Empties a long log, and keeps a copy if the disk has space for it.
pub(super) fn rotate_log(log: &str) {
    if fs::metadata(log).is_ok_and(|it| it.len() > LOG_BYTES_MAX) {
        drop(fs::copy(log, format!("{log}.1")));
        drop(File::create(log));
    }
}
