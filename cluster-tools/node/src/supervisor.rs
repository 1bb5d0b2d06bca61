//! Supervises programs: a program that exits is reported and restarted with exponential backoff.
//!
//! Invariants: a supervised program exits when this process does; its log is bounded in size, and a
//! full disk does not block the program.

use std::collections::HashMap;
use std::io::{BufRead as _, BufReader, PipeReader, PipeWriter, Read as _, Write as _};
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::Result;
use rustix::process::{Pid, Signal, kill_process};
use server::config::LogRotation;
use system::logging::file::LogFile;
use system::{exec, notify};
use tokio::process::{Child, Command};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::host::NodeHost;

const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(30);
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);
const LINE_BYTES_MAX: u64 = 16 << 10;
const LAST_LINE_CHARS_MAX: usize = 500;
const REQUESTS_MAX: usize = 4;
const ROTATION: LogRotation = LogRotation {
    bytes_max: 10 << 20,
    age_days_max: 0,
    files_max: 2,
    local_time: false,
    compress: false,
};

/// A group of supervised programs that are stopped together.
pub(super) struct Supervisor {
    /// The channel that gets a message for each program that exits on its own. If the channel is
    /// full, the exit is only logged.
    exits: mpsc::Sender<String>,
    shutdown: CancellationToken,
    tasks: Vec<JoinHandle<()>>,
    pub(super) control: ProgramControl,
}

/// A handle for restarting programs by name. It ignores a program that has not been
/// started yet, and is cheap to clone.
#[derive(Clone, Default)]
pub(super) struct ProgramControl(watch::Sender<HashMap<String, mpsc::Sender<RestartRequest>>>);

/// A request for a restart, which is dropped once the old process has exited.
type RestartRequest = oneshot::Sender<()>;

impl ProgramControl {
    /// Restarts a program without reporting its exit, and waits until the old process has exited.
    pub(super) async fn restart(&self, program: &str) {
        let (sender, exited) = oneshot::channel();
        // The queue fills only while the program is not running.
        drop(self.0.borrow().get(program).map(|requests| requests.try_send(sender)));
        drop(exited.await);
    }
}

impl Supervisor {
    pub(super) fn new(exits: mpsc::Sender<String>) -> Self {
        Self {
            exits,
            shutdown: CancellationToken::new(),
            tasks: Vec::new(),
            control: ProgramControl::default(),
        }
    }

    pub(super) fn start(&mut self, host: &NodeHost, args: Vec<String>) {
        let log = host.path(&format!("logs/{}.log", args[0]));
        let (exits, shutdown) = (self.exits.clone(), self.shutdown.clone());
        let (sender, mut requests) = mpsc::channel(REQUESTS_MAX);
        self.control.0.send_modify(|all| drop(all.insert(args[0].clone(), sender)));
        self.tasks.push(tokio::spawn(async move {
            let mut backoff = BACKOFF_MIN;
            while !shutdown.is_cancelled() {
                let began = Instant::now();
                let end = run_once(&args, &log, &shutdown, &mut requests).await;
                let Some(end) = end.transpose() else { continue };
                let end = end.unwrap_or_else(|error| error.to_string());
                tracing::warn!(program = args[0], end, "a program of the node exited");
                drop(exits.try_send(format!("{} exited ({end}); its log is {log}", args[0])));
                backoff = if began.elapsed() > BACKOFF_MAX { BACKOFF_MIN } else { backoff };
                let _ = timeout(backoff, shutdown.cancelled()).await;
                backoff = (backoff * 2).min(BACKOFF_MAX);
            }
        }));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.tasks.is_empty()
    }

    pub(super) async fn stop(self) {
        self.shutdown.cancel();
        for task in self.tasks {
            // A join error is ignored: a task that panicked has dropped its child process, which
            // kills the process.
            drop(task.await);
        }
    }
}

/// Runs the program once. Returns a description of how it exited, or `None` if `shutdown` or a
/// restart stopped it.
async fn run_once(
    args: &[String],
    log: &str,
    shutdown: &CancellationToken,
    requests: &mut mpsc::Receiver<RestartRequest>,
) -> Result<Option<String>> {
    let (args, file) = (args.to_vec(), LogFile::open(Path::new(log), Some(ROTATION)).ok());
    let ((child_sender, child), (line_sender, last_line)) =
        (oneshot::channel(), oneshot::channel());
    let (_running, finished) = oneshot::channel::<()>();
    let ((output, writer), runtime) = (std::io::pipe()?, tokio::runtime::Handle::current());
    // The kernel sends the parent-death signal when the thread that started a program exits, and
    // the runtime replaces its threads. This thread therefore lives as long as the program.
    std::thread::Builder::new().name("program".to_owned()).spawn(move || {
        drop(child_sender.send(runtime.block_on(async { spawn(&args, writer) })));
        drop(line_sender.send(copy_lines(output, file)));
        drop(finished.blocking_recv());
    })?;
    let mut child = child.await??;
    let (status, _restart) = tokio::select! {
        biased;
        () = shutdown.cancelled() => (None, None),
        status = child.wait() => (Some(status?), None),
        Some(request) = requests.recv() => (None, Some(request)),
    };
    let Some(status) = status else {
        child.id().into_iter().for_each(|pid| send_signal(pid, Signal::TERM));
        if timeout(SHUTDOWN_TIMEOUT, child.wait()).await.is_err() {
            child.kill().await?;
        }
        return Ok(None);
    };
    Ok(Some(match timeout(BACKOFF_MIN, last_line).await {
        Ok(Ok(line)) if status.code().is_some() => format!("{status}: {line}"),
        _ => status.to_string(),
    }))
}

/// Returns the command for a program that runs as long as the node.
pub(super) fn build_command(program: &str) -> Command {
    let mut command = Command::new(program);
    command.env_remove(notify::SOCKET_VARIABLE).env_remove(exec::JOIN_TOKEN_VARIABLE);
    command.env("PATH", super::programs::search_path());
    // Ctrl-C reaches only this process, which stops the programs in order.
    command.stdin(Stdio::null()).process_group(0);
    command
}

fn spawn(args: &[String], writer: PipeWriter) -> Result<Child> {
    let mut command = build_command("setpriv");
    command.args(["--pdeathsig", "KILL"]).args(args);
    // containerd may need a proxy to pull images. The other programs only talk to the cluster.
    if args[0] != "containerd" {
        command.env("NO_PROXY", "*");
    }
    Ok(command.stdout(writer.try_clone()?).stderr(writer).kill_on_drop(true).spawn()?)
}

/// Copies a program's output to its log file, and returns the last line that is not part of a usage
/// text.
fn copy_lines(output: PipeReader, mut file: Option<LogFile>) -> String {
    let (mut output, mut line, mut last) = (BufReader::new(output), Vec::new(), Vec::new());
    while output.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut line).is_ok_and(|it| it > 0) {
        drop(file.as_mut().map(|file| file.write_all(&line)));
        if !line[0].is_ascii_whitespace() && !line.ends_with(b":\n") {
            last.clone_from(&line);
        }
        line.clear();
    }
    String::from_utf8_lossy(&last).trim().chars().take(LAST_LINE_CHARS_MAX).collect()
}

pub(super) fn send_signal(pid: u32, signal: Signal) {
    if let Some(pid) = i32::try_from(pid).ok().and_then(Pid::from_raw) {
        // The error is ignored, because the process may have just exited.
        let _ = kill_process(pid, signal);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn program_outlives_the_runtime_thread_that_started_it() {
        let (folder, runtime) =
            (tempfile::tempdir().unwrap(), tokio::runtime::Runtime::new().unwrap());
        let [flag, log] = ["flag", "log"].map(|it| folder.path().join(it).display().to_string());
        let script = r#"exec >&- 2>&-; : >"$0"; while sleep 0.05; [ -e "$0" ]; do :; done"#;
        let (args, shutdown) =
            (["sh", "-c", script, &flag].map(String::from), CancellationToken::new());
        let mut requests = mpsc::channel(1).1;
        let mut program = Box::pin(run_once(&args, &log, &shutdown, &mut requests));
        let started = async {
            while !Path::new(&flag).exists() {
                timeout(Duration::from_millis(10), &mut program).await.unwrap_err();
            }
        };
        std::thread::scope(|scope| scope.spawn(|| runtime.block_on(started)).join()).unwrap();
        std::fs::remove_file(&flag).unwrap();
        let end = runtime.block_on(program).unwrap().unwrap();
        assert!(end.starts_with("exit status: 0"), "{end}");
    }
}
