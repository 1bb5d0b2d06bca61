//! Tests power cuts around the Engram commands that write files.
//!
//! Invariants checked: the files of a successful command survive a power cut, and a member that
//! could write only a part of its certificate can start again.
//!
//! Must not know: the contents of the files.

use std::path::Path;

use anyhow::{Context as _, Result, ensure};

use crate::process::disk::{Disk, run_command};
use crate::process::machine::list_files;
use crate::process::{self, Programs, ServerKind};

/// RocksDB's diagnostic log, which it never syncs.
const UNSYNCED_FILE: &str = "LOG";
/// A file size limit that lets a member write its key but only a part of its certificate.
const FILE_SIZE_LIMIT: &str = "--fsize=400";

/// Runs the cases in `folder`, and returns the name and the result of each.
pub(super) async fn run(programs: &Programs, folder: &Path) -> Result<Vec<(String, Result<()>)>> {
    std::fs::create_dir_all(folder)?;
    let mut member = process::cluster(programs, ServerKind::Engram, folder, 1, &[])?.remove(0);
    member.start()?;
    member.ready().await?;
    let directory = folder.join("disk");
    let mut disk = Disk::create(&directory)?;
    let path = |name: &str| directory.join(name).display().to_string();
    let (snapshot, endpoints) = (path("saved.db"), format!("--endpoints={}", member.client_url()));
    let commands: [(&str, &[&str]); 4] = [
        ("ctl snapshot save", &[&snapshot, &endpoints]),
        ("util snapshot restore", &[&snapshot, "--data-dir", &path("restored")]),
        ("util import", &[&snapshot, "--data-dir", &path("imported")]),
        ("ctl context set", &["drill", &endpoints]),
    ];
    let mut results = Vec::new();
    for (name, arguments) in commands {
        let mut command = disk.command(&programs.engram);
        command.args(name.split(' ')).args(arguments).env("ENGRAM_CONTEXTS", path("contexts.json"));
        let result = run_command(&mut command).and_then(|()| check_files_survive(&mut disk));
        results.push((format!("power cut right after `engram {name}`"), result));
    }
    let result = cut_certificate(programs, &folder.join("auto-tls")).await;
    results.push(("failed write of a generated certificate".to_owned(), result));
    Ok(results)
}

fn check_files_survive(disk: &mut Disk) -> Result<()> {
    let list = |disk: &Disk| {
        let files = list_files(&disk.path()).into_iter();
        let files = files.filter(|(path, _)| !path.ends_with(UNSYNCED_FILE));
        let relative = |path: &Path| Some(path.strip_prefix(disk.path()).ok()?.to_owned());
        files.filter_map(|(path, bytes)| Some((relative(&path)?, bytes))).collect::<Vec<_>>()
    };
    let mut lost = list(disk);
    ensure!(!lost.is_empty(), "the command wrote no file");
    disk.cut_power()?;
    disk.restore_power()?;
    let kept = list(disk);
    lost.retain(|file| !kept.contains(file));
    ensure!(lost.is_empty(), "these files are missing or have another length: {lost:?}");
    Ok(())
}

async fn cut_certificate(programs: &Programs, folder: &Path) -> Result<()> {
    std::fs::create_dir_all(folder)?;
    let tls_url = format!("https://127.0.0.1:{}", process::free_ports(1)?[0]);
    let mut member =
        process::cluster(programs, ServerKind::Engram, folder, 1, &["--auto-tls"])?.remove(0);
    member.add_argument(format!("--listen-client-urls={},{tls_url}", member.client_url()));
    let mut limited = std::process::Command::new("prlimit");
    limited.args([FILE_SIZE_LIMIT, "--core=0"]).arg(&programs.engram).args(member.arguments());
    let error = run_command(&mut limited).err().context("the member ignored the size limit")?;
    let files = list_files(&member.data_path()?);
    let has_key = files.iter().any(|(path, _)| path.ends_with("key.pem"));
    let is_of_tls = format!("{error:#}").contains("cannot set up TLS");
    ensure!(has_key && is_of_tls, "it failed elsewhere, with {files:?}: {error:#}");
    member.start()?;
    member.ready().await
}
