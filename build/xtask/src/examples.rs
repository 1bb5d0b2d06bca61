//! Runs the command blocks in the documentation, to check that every example works.
//!
//! Each ```` ```sh ```` block runs in bash. The blocks of a page run in order, in one new folder
//! per page, with free ports in place of 2379, 2380 and 6443. A ```` ```text ```` block right after
//! a block is its expected output: `…` matches any part of a line, or any lines if it is alone on a
//! line. A comment before a block can set how the block runs:
//!
//! - `<!-- run: until "text" -->` in the background, waiting until it prints that text; it is
//!   stopped at the end of the page;
//! - `<!-- run: dry -->` as a dry run with `make -n`, for make targets only;
//! - `<!-- run: retry -->` repeatedly, until it succeeds and prints the expected output;
//! - `<!-- run: on NAME -->` on another machine of the sandbox; this combines with the others.
//!
//! As in a terminal, the variables that a foreground block exports stay set for later blocks.
//!
//! `<!-- run: unseen COMMAND -->` is a block that readers do not see, and `<!-- run: stop -->`
//! stops the newest background block. A page that has the line `<!-- run: sandbox -->` starts
//! containers, as [`sandbox`] describes. A page that has one of [`PROGRAM_MARKS`] runs only
//! where that program is present.

mod sandbox;

use std::io::{BufRead, BufReader, Read};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};

/// The timeout for a block to finish, or for a background block to print its expected text.
const BLOCK_TIME_MAX: Duration = Duration::from_secs(300);
/// The pause between two attempts of a block that is retried.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// The file in a page's folder that carries exported variables from one block to the next.
const VARIABLES_FILE: &str = ".exported-variables";
/// The number of pages that run in parallel. Pages mostly wait for timers, and each has its own
/// ports and directory.
const PAGES_AT_ONCE: usize = 3;
/// The mark of a page that starts an optional program, that program, and its row of `make fetch`.
const PROGRAM_MARKS: [[&str; 3]; 2] = [
    ["<!-- run: with Kubernetes -->", "kube-apiserver", "kubernetes"],
    ["<!-- run: with S3 -->", "start-s3", "seaweedfs"],
];

/// How a block runs.
#[derive(Debug, Default, PartialEq, Eq)]
enum Mode {
    #[default]
    Whole,
    Retry,
    Until(String),
    Dry,
    Stop,
}

/// A block of commands with its expected output.
#[derive(Debug, Default)]
struct Block {
    line: usize,
    mode: Mode,
    /// The sandbox machine that runs the block, if it is not the first machine.
    machine: Option<String>,
    commands: String,
    expected_output: Option<String>,
}

/// Runs the blocks of all pages, or only of pages whose path contains one of `filters`. Prints the
/// suite summary last.
pub(crate) fn run(root: &Path, filters: &[String]) -> Result<bool> {
    let (flags, filters): (Vec<&str>, Vec<&str>) =
        filters.iter().map(String::as_str).partition(|word| word.starts_with("--"));
    let mut pages = crate::tidy::documents::pages(root)?;
    pages.retain(|(path, _)| filters.is_empty() || filters.iter().any(|word| path.contains(word)));
    let (with_containers, mut plain): (Vec<_>, Vec<_>) =
        pages.into_iter().partition(|(_, text)| text.lines().any(|line| line == sandbox::MARK));
    match flags[..] {
        [] => {}
        ["--sandbox"] => return sandbox::run(root, &with_containers),
        [sandbox::INSIDE] => return run_in_sandbox(root, &with_containers),
        _ => bail!("`readme` has one flag: --sandbox"),
    }
    for [mark, program, row] in PROGRAM_MARKS {
        let is_missing = !rig::peers()?.join(program).is_file();
        for (path, _) in
            plain.extract_if(.., |(_, text)| is_missing && text.lines().any(|it| it == mark))
        {
            rig::not_run(&path, &format!("{program} is missing: run `make fetch WHAT={row}`"));
        }
    }
    // When all pages run, the suite "pages with containers" covers these pages, so they are not
    // reported here.
    for (path, _) in with_containers.iter().filter(|_| !filters.is_empty()) {
        rig::not_run(path, "the page starts containers; `make long PART=pages` runs it");
    }
    let (passed, failed) = run_in_parallel(root, plain)?;
    println!("suite documents: {passed} passed, {failed} failed");
    Ok(failed == 0 && passed > 0)
}

/// Returns how many blocks passed and how many failed.
fn run_in_parallel(root: &Path, pages: Vec<(String, String)>) -> Result<(u64, u64)> {
    let waiting = Mutex::new(pages.into_iter());
    let next = || waiting.lock().expect("taking a page does not panic").next();
    let (passed, failed) = (AtomicU64::new(0), AtomicU64::new(0));
    let work = || {
        while let Some((path, text)) = next() {
            let blocks = parse_blocks(&text).with_context(|| path.clone())?;
            if blocks.is_empty() {
                continue;
            }
            let mut page = PageRun::new(root)?;
            for block in &blocks {
                let outcome = page.run(block);
                if let Err(error) = &outcome {
                    println!("FAILED {path}:{}: {error:#}", block.line);
                }
                if outcome.is_ok() { &passed } else { &failed }.fetch_add(1, Ordering::Relaxed);
            }
        }
        anyhow::Ok(())
    };
    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..PAGES_AT_ONCE).map(|_| scope.spawn(work)).collect();
        workers.into_iter().try_for_each(|worker| worker.join().expect("a page does not panic"))
    })?;
    Ok((passed.into_inner(), failed.into_inner()))
}

/// Runs pages inside the sandbox. Stops at the first failure, because each later block would wait
/// minutes for its timeout.
fn run_in_sandbox(root: &Path, pages: &[(String, String)]) -> Result<bool> {
    for (path, text) in pages {
        let mut page = PageRun::new(root)?;
        (page.client_port, page.kube_port, page.is_in_sandbox) = (2379, 6443, true);
        sandbox::link_repository(root, &page.folder)?;
        for block in parse_blocks(text)? {
            if let Err(error) = page.run(&block) {
                println!("FAILED {path}:{}: {error:#}", block.line);
                let describe = Block { commands: "describe_cluster".into(), ..Block::default() };
                page.command(&describe)?.stdout(Stdio::inherit()).status()?;
                return Ok(false);
            }
        }
    }
    Ok(!pages.is_empty())
}

/// Parses the command blocks of a page.
fn parse_blocks(text: &str) -> Result<Vec<Block>> {
    let mut blocks: Vec<Block> = Vec::new();
    // Collects the directives that apply to the next `sh` block.
    let mut next = Block::default();
    let mut follows = false;
    let mut lines = text.lines().enumerate();
    while let Some((number, line)) = lines.next() {
        let indent = line.len() - line.trim_start().len();
        let line = line.trim();
        if let Some(directive) =
            line.strip_prefix("<!-- run: ").and_then(|s| s.strip_suffix(" -->"))
        {
            if let Some(commands) = directive.strip_prefix("unseen ").map(str::to_owned) {
                blocks.push(Block { line: number + 1, commands, ..Block::default() });
            } else if directive == "stop" {
                blocks.push(Block { line: number + 1, mode: Mode::Stop, ..Block::default() });
            } else if let Some(machine) = directive.strip_prefix("on ") {
                next.machine = Some(machine.to_owned());
            } else if line != sandbox::MARK && PROGRAM_MARKS.iter().all(|it| it[0] != line) {
                next.mode =
                    parse_mode(directive).with_context(|| format!("line {}", number + 1))?;
            }
        } else if let Some(kind) = line.strip_prefix("```") {
            let body: Vec<&str> = lines
                .by_ref()
                .map(|(_, line)| line)
                .take_while(|line| line.trim() != "```")
                // A block inside a list item is indented, so strip that indentation.
                .map(|line| line.get(indent..).unwrap_or(line.trim_start()))
                .collect();
            let body = body.join("\n");
            match (kind, blocks.last_mut()) {
                ("sh", _) => {
                    let directives = std::mem::take(&mut next);
                    blocks.push(Block { line: number + 1, commands: body, ..directives });
                }
                ("text", Some(block)) if follows => block.expected_output = Some(body),
                _ => {}
            }
            follows = kind == "sh";
        } else if !line.is_empty() {
            follows = false;
        }
    }
    Ok(blocks)
}

fn parse_mode(directive: &str) -> Result<Mode> {
    match directive {
        "dry" => return Ok(Mode::Dry),
        "retry" => return Ok(Mode::Retry),
        _ => {}
    }
    let text = directive.strip_prefix("until \"").and_then(|rest| rest.strip_suffix('"'));
    let text = text.with_context(|| format!("`run: {directive}` is not a known directive"))?;
    Ok(Mode::Until(text.to_owned()))
}

/// The state of a running page: its directory, ports and background processes.
struct PageRun {
    root: PathBuf,
    folder: PathBuf,
    /// The etcd client port. The next port is also free and serves as the peer port.
    client_port: u16,
    kube_port: u16,
    /// The first of the eight ports of an S3 server.
    s3_port: u16,
    is_in_sandbox: bool,
    background: Vec<Child>,
}

impl PageRun {
    fn new(root: &Path) -> Result<Self> {
        let client_port = rig::free_port_with(&[1])?;
        let folder = std::env::temp_dir().join(format!("engram-documents-{client_port}"));
        std::fs::create_dir_all(&folder)?;
        let kube_port = rig::free_ports(1)?[0];
        let s3_port = rig::free_port_with(&[1, 2, 3, 4, 5, 6, 7])?;
        let (root, background) = (root.to_owned(), Vec::new());
        Ok(Self { root, folder, client_port, kube_port, s3_port, is_in_sandbox: false, background })
    }

    /// Replaces the default ports in `text` with the ports of this run.
    fn with_ports(&self, text: &str) -> String {
        let (client, kube) = (self.client_port, self.kube_port);
        let ports =
            [("2379", client), ("2380", client + 1), ("6443", kube), ("8333", self.s3_port)];
        let first = |text: &str| {
            let found = ports
                .iter()
                .filter_map(|(default_port, port)| Some((text.find(default_port)?, *port)));
            found.min()
        };
        // Replace in a single pass, because a substituted port may itself contain the digits of a
        // default port.
        let (mut written, mut rest) = (String::new(), text);
        while let Some((at, port)) = first(rest) {
            written += &format!("{}{port}", &rest[..at]);
            rest = &rest[at + 4..];
        }
        written + rest
    }

    fn run(&mut self, block: &Block) -> Result<()> {
        let time_max = if self.is_in_sandbox { sandbox::BLOCK_TIME_MAX } else { BLOCK_TIME_MAX };
        match block.mode {
            Mode::Dry => self.dry_run(&block.commands),
            Mode::Stop => {
                stop(&mut self.background.pop().context("nothing runs in the background")?);
                Ok(())
            }
            Mode::Retry => retry(time_max, || self.run_once(block, time_max)),
            Mode::Whole | Mode::Until(_) => self.run_once(block, time_max),
        }
    }

    /// Runs a block's commands, and compares their output with the page.
    fn run_once(&mut self, block: &Block, time_max: Duration) -> Result<()> {
        let mut child = self.command(block)?.spawn().context("starting bash")?;
        let output = Output::capture(&mut child)?;
        let printed = if let Mode::Until(text) = &block.mode {
            let text = self.with_ports(text);
            self.background.push(child);
            output.read_until(&text, time_max)?
        } else {
            let printed = output.read_to_end(&child, time_max)?;
            let status = child.wait()?;
            ensure!(status.success(), "exited with {status} and printed:\n{printed}");
            printed
        };
        match &block.expected_output {
            Some(expected) => matches(&self.with_ports(expected), &printed),
            None => Ok(()),
        }
    }

    /// Builds the bash command for a block. It runs in the page's directory, with Engram and the
    /// third-party tools on `PATH`.
    fn command(&self, block: &Block) -> Result<Command> {
        let client = format!("http://127.0.0.1:{}", self.client_port);
        let path = std::env::var("PATH").unwrap_or_default();
        let bin = self.root.join("bin");
        let path = format!("{}:{}:{path}", bin.display(), rig::peers()?.display());
        let data = self.folder.join("engram-dev");
        let (etcd, kube) = (self.client_port, self.kube_port);
        let data = data.display();
        let dev = format!("--client-port {etcd} --kube-port {kube} --data-dir {data}");
        // All pages use the binary in `bin/`. A build would replace it, and could take too long.
        let root = self.root.display();
        let make = format!("make --no-print-directory -C {root} --old-file=build run ARGS='{dev}'");
        // A command that the page marks with this comment must fail.
        let commands = block.commands.replace(" # fails", " && exit 1 || true");
        let commands = if let Some(machine) = &block.machine {
            ensure!(self.is_in_sandbox, "only a page with a sandbox has the machine `{machine}`");
            sandbox::run_on(machine, &commands)
        } else if self.is_in_sandbox {
            commands
        } else {
            self.with_ports(&commands)
                .replace("make run", &make)
                .replace("bin/engram dev", &format!("bin/engram dev {dev}"))
                .replace("bin/engram", &bin.join("engram").display().to_string())
        };
        let mut command = Command::new("bash");
        command
            .args(["-euo", "pipefail", "-c", &(self.prelude(block) + &commands)])
            .current_dir(&self.folder)
            .env("PATH", path)
            .env_remove("MAKEFLAGS")
            .env_remove("MAKELEVEL")
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .process_group(0);
        // A sandbox has the default ports, and the variables would hide a machine's own cluster.
        for name in ["ETCDCTL_ENDPOINTS", "ENGRAM_ENDPOINTS"] {
            match self.is_in_sandbox {
                true => command.env_remove(name),
                false => command.env(name, &client),
            };
        }
        Ok(command)
    }

    /// Returns the shell code that runs before a block's commands.
    fn prelude(&self, block: &Block) -> String {
        let file = self.folder.join(VARIABLES_FILE);
        let file = file.display();
        let helpers = if self.is_in_sandbox { sandbox::PRELUDE } else { "" };
        // A background block stands for a separate terminal, whose variables stay its own.
        let save = match block.mode {
            Mode::Until(_) => String::new(),
            _ => format!("trap 'export -n PWD OLDPWD SHLVL; export -p > \"{file}\"' EXIT"),
        };
        format!("exec 2>&1\n{helpers}\n[ ! -e \"{file}\" ] || . \"{file}\"\n{save}\n")
    }

    /// Checks with `make -n` that each line names existing make targets.
    fn dry_run(&self, commands: &str) -> Result<()> {
        for line in commands.lines().filter(|line| !line.trim().is_empty()) {
            let line = line.split('#').next().unwrap_or_default().trim();
            let Some(targets) = line.strip_prefix("make ") else {
                bail!("`{line}`: only make targets run dry");
            };
            let mut make = Command::new("bash");
            make.arg("-c").arg(format!("make -n {targets}")).current_dir(&self.root);
            let output = make.env_remove("MAKEFLAGS").output().context("running make -n")?;
            let stderr = String::from_utf8_lossy(&output.stderr);
            ensure!(output.status.success(), "make has no `{targets}`: {stderr}");
        }
        Ok(())
    }
}

impl Drop for PageRun {
    fn drop(&mut self) {
        if self.is_in_sandbox {
            // The sandbox stops the processes, and removes the directory once nothing is mounted in
            // it.
            return;
        }
        for child in &mut self.background {
            stop(child);
        }
        // A leftover directory is harmless, so ignore errors.
        let _ = std::fs::remove_dir_all(&self.folder);
    }
}

/// Repeats `attempt` until it succeeds. Returns its last error once `time_max` has passed.
fn retry(time_max: Duration, mut attempt: impl FnMut() -> Result<()>) -> Result<()> {
    let deadline = Instant::now() + time_max;
    loop {
        match attempt() {
            Err(_) if Instant::now() < deadline => std::thread::park_timeout(RETRY_INTERVAL),
            outcome => return outcome,
        }
    }
}

/// Stops the process group of a block.
fn stop(child: &mut Child) {
    for signal in ["-TERM", "-KILL"] {
        signal_group(child, signal);
        if signal == "-TERM" {
            let deadline = Instant::now() + Duration::from_secs(5);
            while Instant::now() < deadline && matches!(child.try_wait(), Ok(None)) {
                std::thread::park_timeout(Duration::from_millis(20));
            }
        }
    }
    let _ = child.wait();
}

/// Signals the child's process group with bash's built-in `kill`, because a minimal system has no
/// `kill` program.
fn signal_group(child: &Child, signal: &str) {
    let command = format!("kill {signal} -- -{}", child.id());
    // The group may have exited already.
    let _ = Command::new("bash").args(["-c", &command]).stderr(Stdio::null()).status();
}

/// The output lines of a child process, read on a background thread.
struct Output(std::sync::mpsc::Receiver<String>);

impl Output {
    fn capture(child: &mut Child) -> Result<Self> {
        let stdout = child.stdout.take().context("the block's output is not a pipe")?;
        let (lines, receiver) = channel();
        std::thread::spawn(move || {
            let mut reader = BufReader::new(stdout);
            let mut line = String::new();
            while reader.read_line(&mut line).is_ok_and(|read| read > 0) {
                if lines.send(std::mem::take(&mut line)).is_err() {
                    // The receiver is gone: empty the pipe, or the child would block on it.
                    let _ = reader.read_to_end(&mut Vec::new());
                }
            }
        });
        Ok(Self(receiver))
    }

    /// Returns the output up to and including the line that contains `text`.
    fn read_until(self, text: &str, time_max: Duration) -> Result<String> {
        let mut printed = String::new();
        let deadline = Instant::now() + time_max;
        while !printed.contains(text) {
            match self.0.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
                Ok(line) => printed += &line,
                Err(_) => bail!("did not print {text:?}, but:\n{printed}"),
            }
        }
        Ok(printed)
    }

    /// Returns the complete output, or kills the child on timeout.
    fn read_to_end(self, child: &Child, time_max: Duration) -> Result<String> {
        let mut printed = String::new();
        let deadline = Instant::now() + time_max;
        loop {
            match self.0.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
                Ok(line) => printed += &line,
                Err(RecvTimeoutError::Disconnected) => return Ok(printed),
                Err(RecvTimeoutError::Timeout) => {
                    signal_group(child, "-KILL");
                    bail!("did not finish in {time_max:?}; it printed:\n{printed}");
                }
            }
        }
    }
}

/// Checks that the actual output matches the output that the page shows.
fn matches(expected: &str, printed: &str) -> Result<()> {
    let expected: Vec<&str> = expected.trim_end().lines().map(str::trim_end).collect();
    let lines: Vec<&str> = printed.trim_end().lines().map(str::trim_end).collect();
    ensure!(lines_match(&expected, &lines), "the output differs from the page:\n{printed}");
    Ok(())
}

fn lines_match(expected: &[&str], lines: &[&str]) -> bool {
    match expected.split_first() {
        None => lines.is_empty(),
        Some((&"…", rest)) => (0..=lines.len()).any(|skip| lines_match(rest, &lines[skip..])),
        Some((first, rest)) => lines
            .split_first()
            .is_some_and(|(line, lines)| line_matches(first, line) && lines_match(rest, lines)),
    }
}

fn line_matches(expected: &str, line: &str) -> bool {
    match expected.split_once('…') {
        None => expected == line,
        Some((head, tail)) => line.strip_prefix(head).is_some_and(|rest| {
            let starts = rest.char_indices().map(|(at, _)| at).chain([rest.len()]);
            starts.into_iter().any(|at| line_matches(tail, &rest[at..]))
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_is_parsed_into_command_blocks_with_expected_output() {
        let page = "\
intro\n<!-- run: until \"ready\" -->\n```sh\nmake run\n```\n\n```sh\nengram ctl get a\n```\n\n\
```text\na\n…\n```\nsay\n```text\nnot output\n```\n<!-- run: dry -->\n```sh\nmake test\n```\n";
        let blocks = parse_blocks(page).expect("the page is well formed");
        let modes: Vec<&Mode> = blocks.iter().map(|block| &block.mode).collect();
        assert_eq!(modes, [&Mode::Until("ready".into()), &Mode::Whole, &Mode::Dry]);
        assert_eq!(blocks[0].expected_output, None);
        assert_eq!(blocks[1].expected_output.as_deref(), Some("a\n…"));
        assert_eq!(blocks[2].expected_output, None);
    }

    #[test]
    fn ellipsis_matches_part_of_a_line_or_whole_lines() {
        assert!(matches("a … c\n…\nend", "a b c\nx\ny\nend\n").is_ok());
        assert!(matches("a … c", "a b d").is_err());
        assert!(matches("a", "a\nb").is_err());
    }

    #[test]
    fn unknown_run_directive_is_rejected() {
        assert!(parse_blocks("<!-- run: never -->\n```sh\nfalse\n```\n").is_err());
    }

    /// Runs a README with this content in a temporary repository, and returns whether it passes.
    fn page_passes(lines: &str) -> bool {
        let root = tempfile::TempDir::new().expect("a temp folder");
        std::fs::write(root.path().join("README.md"), lines).expect("a temp file");
        std::fs::write(root.path().join("Makefile"), "test:\n\tfalse\n").expect("a temp file");
        run(root.path(), &[]).expect("the page can be run")
    }

    #[test]
    fn page_passes_when_its_commands_print_the_expected_output() {
        let serve =
            "<!-- run: until \"port\" -->\n```sh\necho port 2379; exec tail -f /dev/null\n```\n";
        assert!(page_passes(serve));
        assert!(page_passes("```sh\necho a; echo 2379 > b; ls\n```\n```text\na\nb\n```\n"));
        assert!(page_passes("<!-- run: dry -->\n```sh\nmake test # everything\n```\n"));
    }

    #[test]
    fn a_retried_block_runs_until_it_succeeds_with_the_expected_output() {
        let block = "```sh\necho >> runs; [ $(wc -l < runs) != 1 ]; wc -l < runs\n```\n\
                     ```text\n3\n```\n";
        assert!(!page_passes(block));
        assert!(page_passes(&format!("<!-- run: retry -->\n{block}")));
    }

    #[test]
    fn retrying_returns_the_last_error_after_the_deadline() {
        let error = retry(Duration::ZERO, || bail!("not ready")).expect_err("no attempt succeeds");
        assert_eq!(error.to_string(), "not ready");
    }

    #[test]
    fn only_foreground_blocks_pass_exported_variables_on() {
        let page = "```sh\nexport A='one two'\n```\n\
                    <!-- run: until \"one two\" -->\n```sh\necho \"$A\"; export A=three\n```\n\
                    <!-- run: stop -->\n```sh\necho \"$A\"\n```\n```text\none two\n```\n";
        assert!(page_passes(page));
    }

    #[test]
    fn a_machine_directive_applies_to_one_block_and_needs_a_sandbox() {
        let page = "<!-- run: on two -->\n<!-- run: retry -->\n```sh\na\n```\n```sh\nb\n```\n";
        let blocks = parse_blocks(page).expect("the page is well formed");
        assert_eq!((blocks[0].machine.as_deref(), &blocks[0].mode), (Some("two"), &Mode::Retry));
        assert_eq!((blocks[1].machine.as_deref(), &blocks[1].mode), (None, &Mode::Whole));
        assert!(!page_passes("<!-- run: on two -->\n```sh\ntrue\n```\n"));
    }

    #[test]
    fn a_page_that_starts_containers_does_not_run_outside_a_sandbox() {
        assert!(!page_passes("<!-- run: sandbox -->\n```sh\ntrue\n```\n"));
    }

    #[test]
    fn page_fails_when_a_command_fails_or_prints_unexpected_output() {
        assert!(!page_passes("<!-- run: unseen false -->\n```sh\ntrue\n```\n"));
        assert!(!page_passes("```sh\nfalse\n```\n"));
        assert!(!page_passes("```sh\ntrue  # fails\n```\n"));
        assert!(!page_passes("```sh\necho a\n```\n```text\nb\n```\n"));
        assert!(!page_passes("<!-- run: until \"ready\" -->\n```sh\necho never\n```\n"));
        assert!(!page_passes("<!-- run: dry -->\n```sh\nmake nothing\n```\n"));
        assert!(!page_passes("<!-- run: dry -->\n```sh\nrm -r something\n```\n"));
    }
}
