//! The parts of a member's machine that a fault can replace: its disk, its clock, its C library.
//!
//! Invariant: a replacement affects the process of one member only.
//!
//! Must not know: when a fault is injected.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result};

use super::Member;
use super::disk::{Disk, run_command};

/// The environment in which a member's process runs. By default it is the harness's own machine.
#[derive(Debug, Default)]
pub(crate) struct Machine {
    disk: Option<Disk>,
    /// The time that is added to each sync.
    pub(crate) sync_delay: Option<Duration>,
    /// The file through which the harness passes the clock offset to the preloaded `clock.c`.
    clock: Option<File>,
    libraries: Vec<String>,
    variables: Vec<(&'static str, String)>,
}

impl Machine {
    /// Returns a command that runs `program` on this machine, with an otherwise empty environment.
    pub(crate) fn command(&self, program: &Path) -> Command {
        let on_disk = self.disk.as_ref().map(|disk| disk.command(program));
        let mut command = on_disk.unwrap_or_else(|| Command::new(program));
        if let Some(delay) = self.sync_delay {
            command = delay_syncs(&command, delay);
        }
        command.env_clear().envs(self.variables.iter().cloned());
        if !self.libraries.is_empty() {
            command.env("LD_PRELOAD", self.libraries.join(":"));
        }
        command
    }
}

/// Wraps a command in strace, which also works for Go programs. `-D` keeps the server's process ID.
fn delay_syncs(server: &Command, delay: Duration) -> Command {
    let mut command = Command::new("strace");
    command
        .args(["-D", "-f", "--seccomp-bpf", "-o", "/dev/null"])
        // strace stops a new thread at every system call until the thread makes a traced one. So
        // the list includes a call with which glibc starts a thread, and one with which Go does.
        .arg("--trace=fdatasync,fsync,set_robust_list,gettid")
        .arg(format!("--inject=fdatasync,fsync:delay_exit={}", delay.as_micros()))
        .arg(server.get_program())
        .args(server.get_args());
    command
}

impl Member {
    /// Puts the data directory on a disk of its own. Call it before the first start.
    pub(crate) fn attach_disk(&mut self) -> Result<()> {
        if self.machine.disk.is_none() {
            let needs = "a disk fault needs root, loop devices, mkfs.ext4 and util-linux";
            self.machine.disk = Some(Disk::create(&self.data_path()?).context(needs)?);
        }
        Ok(())
    }

    /// Returns the disk of [`Member::attach_disk`].
    pub(crate) fn disk(&mut self) -> Result<&mut Disk> {
        self.machine.disk.as_mut().context("the member has no disk of its own")
    }

    /// Returns the path at which the harness sees the data directory.
    pub(crate) fn data_path(&self) -> Result<PathBuf> {
        match &self.machine.disk {
            Some(disk) => Ok(disk.path()),
            None => Ok(self.flag("--data-dir")?.into()),
        }
    }

    /// Saves the files of the member's simulated disk, if it has one, so that they remain after the
    /// harness exits.
    pub(crate) fn save_data(&self) {
        if let Some(Err(error)) = self.machine.disk.as_ref().map(Disk::save) {
            println!("not all files of a member were kept: {error:#}");
        }
    }

    /// Gives the member a wall clock that can be shifted, from its next start on.
    pub(crate) fn attach_clock(&mut self) -> Result<()> {
        if self.machine.clock.is_none() {
            self.preload("clock", include_str!("../faults/clock.c"))?;
            let path = self.log().with_extension("clock");
            std::fs::write(&path, [0; 16])?;
            self.machine.clock = Some(File::options().read(true).write(true).open(&path)?);
            self.machine.variables.push(("CLOCK_SHIFT_FILE", path.display().to_string()));
        }
        Ok(())
    }

    /// Sets how far the member's wall clock is ahead of the true time.
    pub(crate) fn shift_clock(&self, seconds: i64) -> Result<()> {
        Ok(self.clock()?.write_all_at(&seconds.to_ne_bytes(), 0)?)
    }

    /// Returns how often the member has read the clock of [`Member::attach_clock`].
    pub(crate) fn clock_reads(&self) -> Result<u64> {
        let mut count = [0; 8];
        self.clock()?.read_exact_at(&mut count, 8)?;
        Ok(u64::from_ne_bytes(count))
    }

    /// Makes the member skip syncs of files whose path contains `path_part`. `skip_sync.c`
    /// describes the variables.
    pub(crate) fn skip_syncs(&mut self, variable: &'static str, path_part: &str) -> Result<()> {
        self.machine.variables.push((variable, path_part.to_owned()));
        self.preload("skip_sync", include_str!("../faults/skip_sync.c"))
    }

    fn clock(&self) -> Result<&File> {
        self.machine.clock.as_ref().context("the member has no clock of its own")
    }

    fn preload(&mut self, name: &str, source: &str) -> Result<()> {
        let folder = self.log().parent().context("the log has no folder")?;
        let is_plain = !folder.to_string_lossy().contains([' ', ':']);
        anyhow::ensure!(
            is_plain,
            "LD_PRELOAD cannot name a file in {}; set TMPDIR",
            folder.display()
        );
        let library = build_library(folder, name, source)?;
        self.machine.libraries.push(library.display().to_string());
        Ok(())
    }
}

/// Compiles a library for `LD_PRELOAD` into `folder`, unless it is already there.
pub(crate) fn build_library(folder: &Path, name: &str, text: &str) -> Result<PathBuf> {
    let (source, library) = (folder.join(format!("{name}.c")), folder.join(format!("{name}.so")));
    if !library.exists() {
        std::fs::write(&source, text)?;
        let mut compiler = Command::new("cc");
        compiler.args(["-shared", "-fPIC", "-O1", "-o"]).arg(&library).arg(&source);
        run_command(compiler.arg("-ldl"))?;
    }
    Ok(library)
}

/// Returns the files below a directory with their lengths. A file that vanishes is left out.
pub(crate) fn list_files(directory: &Path) -> Vec<(PathBuf, u64)> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
        match entry.metadata() {
            Ok(metadata) if metadata.is_dir() => files.extend(list_files(&entry.path())),
            Ok(metadata) => files.push((entry.path(), metadata.len())),
            Err(_) => {}
        }
    }
    files.sort();
    files
}
