//! A disk that can hang or lose power: ext4 on a loop device over an image in memory.
//!
//! Data that is not synced stays in the page cache of that ext4, and is not in the image. A power
//! cut seals the image, so that the kernel rejects every later write to it. The member then starts
//! on a copy of the image. The device has no write cache: a write that reached it is never lost.
//!
//! Invariant: the mount exists only in the namespace of `disk.sh`, which cleans up however the
//! harness ends.
//!
//! Must not know: which files a server keeps.

use std::fs::File;
use std::io::{BufRead as _, BufReader, Read as _, Seek as _, Write as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context as _, Result, ensure};
use rustix::fs::{MemfdFlags, SealFlags, SeekFrom};
use rustix::io::Errno;

/// The size of the file system. Only the blocks that were written take memory.
const IMAGE_BYTES: u64 = 4 << 30;

/// A mounted disk.
#[derive(Debug)]
pub(crate) struct Disk {
    image: File,
    directory: PathBuf,
    /// The running `disk.sh` process, which holds the mount namespace.
    holder: Child,
}

impl Disk {
    /// Mounts an empty file system on `directory`, for the programs that [`Disk::command`] runs.
    pub(crate) fn create(directory: &Path) -> Result<Self> {
        std::fs::create_dir_all(directory)?;
        let image = empty_image()?;
        let mut mkfs = Command::new("mkfs.ext4");
        mkfs.args(["-q", "-F", "-J", "size=32", "-E"]);
        run_command(
            mkfs.arg("lazy_itable_init=1,lazy_journal_init=1,nodiscard").arg(path_of(&image)),
        )?;
        Self::mount(image, directory.canonicalize()?)
    }

    fn mount(image: File, directory: PathBuf) -> Result<Self> {
        let mut command = Command::new("unshare");
        command.args([
            "--mount",
            "--propagation",
            "private",
            "sh",
            "-c",
            include_str!("../faults/disk.sh"),
        ]);
        command.arg("disk.sh").arg(path_of(&image)).arg(&directory);
        // In a process group of its own, the script survives a SIGKILL to the harness's group.
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).process_group(0);
        let holder = command.spawn().context("running unshare")?;
        let mut disk = Self { image, directory, holder };
        disk.read_reply().context("mounting a loop device")?;
        Ok(disk)
    }

    /// Returns a command that runs `program` in the disk's namespace, and dies with this thread.
    pub(crate) fn command(&self, program: &Path) -> Command {
        let mut command = rig::with_this_thread(Path::new("nsenter"));
        command.arg(format!("--mount=/proc/{}/ns/mnt", self.holder.id()));
        command.args(["--wd=.", "--"]).arg(program);
        command
    }

    /// Returns the path at which the harness sees the disk's files.
    pub(crate) fn path(&self) -> PathBuf {
        format!("/proc/{}/root{}", self.holder.id(), self.directory.display()).into()
    }

    /// Syncs everything, and then blocks every write until [`Disk::thaw`].
    pub(crate) fn freeze(&mut self) -> Result<()> {
        self.fsfreeze("--freeze")
    }

    /// Unfreezes the file system, so that blocked writes continue.
    pub(crate) fn thaw(&mut self) -> Result<()> {
        self.fsfreeze("--unfreeze")
    }

    /// Stops all writes to the image at one instant.
    pub(crate) fn cut_power(&self) -> Result<()> {
        rustix::fs::fcntl_add_seals(&self.image, SealFlags::FUTURE_WRITE).context("sealing a disk")
    }

    /// Mounts the blocks that were written before [`Disk::cut_power`]; ext4 replays its journal.
    pub(crate) fn restore_power(&mut self) -> Result<()> {
        *self = Self::mount(copy_image(&self.image)?, self.directory.clone())?;
        Ok(())
    }

    /// Copies the disk's files into the directory underneath the mount point, where they outlive
    /// the disk.
    pub(super) fn save(&self) -> Result<()> {
        run_command(Command::new("cp").arg("-a").arg(self.path().join(".")).arg(&self.directory))
    }

    fn fsfreeze(&mut self, option: &str) -> Result<()> {
        writeln!(self.holder.stdin.as_mut().context("disk.sh has no input")?, "{option}")?;
        self.read_reply().with_context(|| format!("fsfreeze {option}"))
    }

    fn read_reply(&mut self) -> Result<()> {
        let mut status = String::new();
        let output = self.holder.stdout.as_mut().context("disk.sh has no output")?;
        BufReader::new(output).read_line(&mut status)?;
        ensure!(status == "0\n", "the command failed");
        Ok(())
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // `wait` closes the script's standard input first, which makes the script exit.
        let _ = self.holder.wait();
    }
}

fn empty_image() -> Result<File> {
    let flags = MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING;
    let image = File::from(rustix::fs::memfd_create("engram-harness-disk", flags)?);
    image.set_len(IMAGE_BYTES)?;
    Ok(image)
}

/// Copies a disk image, skipping its holes.
fn copy_image(mut image: &File) -> Result<File> {
    let mut copy = empty_image()?;
    let mut end = 0;
    loop {
        let start = match rustix::fs::seek(image, SeekFrom::Data(end)) {
            Err(Errno::NXIO) => return Ok(copy),
            start => start?,
        };
        end = rustix::fs::seek(image, SeekFrom::Hole(start))?;
        image.seek(std::io::SeekFrom::Start(start))?;
        copy.seek(std::io::SeekFrom::Start(start))?;
        std::io::copy(&mut image.take(end - start), &mut copy)?;
    }
}

/// Returns a path by which another process can open the file.
fn path_of(file: &File) -> String {
    format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd())
}

/// Runs a command to completion. If the command fails, the error contains its standard error.
pub(crate) fn run_command(command: &mut Command) -> Result<()> {
    let program = command.get_program().display().to_string();
    let output = command.output().with_context(|| format!("running {program}"))?;
    ensure!(output.status.success(), "{program}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}
