//! Tests `engram ctl` commands that outlive their auth token: locks, elections, lease renewals,
//! watches and mirrors, against servers whose tokens expire after two seconds.
//!
//! Must not know: how a token is obtained.

use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

use crate::pause::pause;
use crate::process::{self, Programs, ServerKind};

/// The flag that sets the servers' token lifetime; `IDLE` is longer than that lifetime.
const SHORT_TOKEN_TTL: [&str; 2] = ["--auth-token-ttl", "2"];
const IDLE: Duration = Duration::from_secs(5);
/// The number of session scenarios.
pub const COUNT: u64 = 5;
/// How long a step may take in addition to the idle time.
const DEADLINE: Duration = Duration::from_secs(15);

/// Runs all session scenarios against a server of the given kind, and returns the failures.
pub async fn run(programs: &Programs, folder: &Path, kind: ServerKind) -> Result<Vec<String>> {
    let mut server = process::cluster(programs, kind, folder, 1, &SHORT_TOKEN_TTL)?.remove(0);
    server.start()?;
    server.ready().await?;
    let ctl = Ctl { program: &programs.engram, endpoint: server.client_url() };
    for arguments in ["user add root:secret", "user grant-role root root", "auth enable"] {
        // Ignore failures: the `root` role is only created when authentication is enabled.
        let _ = ctl.command_from_line(arguments).output().await?;
    }
    let (locked, led, renewed, watched, mirrored) =
        tokio::join!(lock(&ctl), election(&ctl), renewals(&ctl), watch(&ctl), mirror(&ctl));
    let named: [(&str, Result<()>); COUNT as usize] = [
        ("lock", locked),
        ("elect", led),
        ("lease keep-alive", renewed),
        ("watch", watched),
        ("make-mirror", mirrored),
    ];
    let wrong = named.into_iter().filter_map(|(name, outcome)| {
        outcome.err().map(|error| format!("{name} with an expired token: {error:#}"))
    });
    Ok(wrong.collect())
}

struct Ctl<'a> {
    program: &'a Path,
    endpoint: &'a str,
}

impl Ctl<'_> {
    fn command_from_line(&self, arguments: &str) -> Command {
        self.command(&arguments.split(' ').collect::<Vec<_>>())
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(self.program);
        command
            .args(["ctl", "-o", "simple", "--endpoints", self.endpoint])
            .args(arguments)
            .env_clear();
        command.env("ETCDCTL_USER", "root").env("ETCDCTL_PASSWORD", "secret");
        command.env("PATH", "/usr/bin:/bin").kill_on_drop(true);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    /// Runs a command and returns its output. Fails if the command fails or times out.
    async fn well(&self, mut command: Command) -> Result<String> {
        let output = tokio::time::timeout(IDLE + DEADLINE, command.output());
        let output = output.await.context("the command timed out")??;
        if !output.status.success() {
            bail!("{}: {}", output.status, String::from_utf8_lossy(&output.stderr));
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    fn open(&self, arguments: &str) -> Result<OpenCommand> {
        OpenCommand::of(self.command_from_line(arguments))
    }
}

/// A long-running command whose output is read line by line.
struct OpenCommand {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl OpenCommand {
    fn of(mut command: Command) -> Result<Self> {
        let mut child = command.spawn()?;
        let output = child.stdout.take().context("a pipe")?;
        Ok(OpenCommand { child, lines: BufReader::new(output).lines() })
    }

    async fn line(&mut self) -> Result<String> {
        let line = tokio::time::timeout(IDLE + DEADLINE, self.lines.next_line());
        line.await.context("the command printed nothing")??.context("it ended")
    }

    /// Reads output until a line contains `wanted`.
    async fn until(&mut self, wanted: &str) -> Result<()> {
        let began = Instant::now();
        while !self.line().await?.contains(wanted) {
            if began.elapsed() > IDLE + DEADLINE {
                bail!("the command never printed {wanted}");
            }
        }
        Ok(())
    }
}

/// Checks that a lock's lease is renewed after three seconds and revoked at the end, leaving no key
/// behind.
async fn lock(ctl: &Ctl<'_>) -> Result<()> {
    let idle = IDLE.as_secs().to_string();
    ctl.well(ctl.command(&["lock", "m", "--ttl", "9", "--", "sleep", &idle])).await?;
    match ctl.well(ctl.command_from_line("get m/ --prefix --keys-only")).await?.as_str() {
        "" => Ok(()),
        left => bail!("left behind: {left}"),
    }
}

/// Checks that an election listener reports a new leader after its initial token has expired.
async fn election(ctl: &Ctl<'_>) -> Result<()> {
    let mut listener = ctl.open("elect e -l")?;
    pause(IDLE).await;
    let _leader = ctl.open("elect e one")?;
    listener.until("one").await
}

async fn renewals(ctl: &Ctl<'_>) -> Result<()> {
    let granted = ctl.well(ctl.command_from_line("lease grant 9")).await?;
    let lease = granted.split(' ').nth(1).context("a lease")?.to_owned();
    // The renewals arrive three seconds apart.
    let mut renewal = ctl.open(&format!("lease keep-alive {lease}"))?;
    for _ in 0..3 {
        renewal.until("keepalived").await?;
    }
    Ok(())
}

/// Checks that an existing watch continues after the token expires, and that a new watch can then
/// start on the same stream.
async fn watch(ctl: &Ctl<'_>) -> Result<()> {
    let mut watch = ctl.open("watch w")?;
    let mut typed = ctl.command_from_line("watch -i");
    typed.stdin(Stdio::piped());
    let mut typed = OpenCommand::of(typed)?;
    let mut input = typed.child.stdin.take().context("a pipe")?;
    input.write_all(b"watch v\n").await?;
    pause(IDLE).await;
    input.write_all(b"watch w\n").await?;
    // The second watch misses writes made before it exists, so its key is written repeatedly.
    let received = async {
        ctl.well(ctl.command_from_line("put v here")).await?;
        typed.until("here").await?;
        typed.until("again").await
    };
    tokio::select! {
        received = received => received?,
        failed = write_repeatedly(ctl) => return failed,
    }
    ctl.well(ctl.command_from_line("put w here")).await?;
    watch.until("here").await
}

async fn write_repeatedly(ctl: &Ctl<'_>) -> Result<()> {
    loop {
        ctl.well(ctl.command_from_line("put w again")).await?;
    }
}

/// Checks that a mirror promptly copies a write that follows a long idle period.
async fn mirror(ctl: &Ctl<'_>) -> Result<()> {
    let prefixes = "--prefix s/ --dest-prefix d/";
    let user = "--dest-user root --dest-password secret";
    let _mirror = ctl.open(&format!("make-mirror {prefixes} {user} {}", ctl.endpoint))?;
    for (key, idle) in [("s/first", Duration::ZERO), ("s/later", IDLE)] {
        pause(idle).await;
        ctl.well(ctl.command(&["put", key, "value"])).await?;
        let began = Instant::now();
        let copy = key.replacen('s', "d", 1);
        while ctl.well(ctl.command(&["get", &copy])).await?.is_empty() {
            if began.elapsed() > DEADLINE {
                bail!("{copy} was not mirrored");
            }
            pause(process::POLL).await;
        }
    }
    Ok(())
}
