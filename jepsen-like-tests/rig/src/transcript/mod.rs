//! Transcripts: runs the same commands of a client program against two servers and compares the
//! output.
//!
//! Invariants: each side has its own directory, so it cannot see the other side's files. A command
//! that times out counts as a difference. A watch that prints nothing fails, unless the script
//! expects that.
//!
//! Must not know: which program it runs, or which parts of the output are server-specific.

pub mod script;
mod watching;

use std::path::PathBuf;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use tokio::process::Command;

use script::{ScriptLine, ScriptStep, Section};
use watching::{WatchOutput, WatchPair};

/// A command line that takes longer than this is printed with its duration.
const SLOW: Duration = Duration::from_secs(3);
/// The maximum number of lines shown for a difference.
const PRINTED_LINES_MAX: usize = 8;

/// A function that normalizes one side's output for comparison.
pub type Comparable = Box<dyn Fn(&ScriptLine, &str) -> Vec<String> + Send + Sync>;

/// The environment in which commands run against one server.
pub struct TranscriptSide {
    /// The working directory of the commands.
    pub folder: PathBuf,
    /// The complete environment of the commands, except for `PATH`.
    pub environment: Vec<(String, String)>,
    /// Masks the server-specific values in the output.
    pub comparable: Comparable,
    /// The values captured from earlier commands, by name.
    kept: Vec<(String, String)>,
}

impl TranscriptSide {
    /// Creates a side with no captured values.
    #[must_use]
    pub fn new(
        folder: PathBuf,
        environment: Vec<(String, String)>,
        comparable: Comparable,
    ) -> Self {
        Self { folder, environment, comparable, kept: Vec::new() }
    }
}

/// Runs one program's commands against two servers. The reference server comes first.
pub struct Transcript {
    /// The program.
    pub program: PathBuf,
    /// The program's name in messages.
    pub name: &'static str,
    /// The timeout for each command.
    pub timeout: Duration,
    /// Whether to wait for a watch's initial output before running the next command.
    pub watches_print_first: bool,
    /// The two servers.
    pub sides: [TranscriptSide; 2],
    /// The outcome of the lines so far.
    pub outcome: TranscriptOutcome,
}

/// The results of the command lines that were run.
#[derive(Debug, Default)]
pub struct TranscriptOutcome {
    /// Lines whose output was the same.
    pub passed: u64,
    /// Lines whose output differed.
    pub failed: u64,
    /// The differences as text.
    pub text: String,
}

/// The exit code and normalized output of a command.
#[derive(Debug, PartialEq, Eq)]
struct LineOutput {
    code: Option<i32>,
    stdout: Vec<String>,
    stderr: Vec<String>,
}

impl Transcript {
    /// Runs a section's lines against both sides.
    ///
    /// *Errors*: the program could not be started at all.
    pub async fn run(&mut self, section: &Section) -> Result<()> {
        for side in &self.sides {
            std::fs::create_dir_all(&side.folder)?;
            for (name, text) in &section.files {
                std::fs::write(side.folder.join(name), text)?;
            }
        }
        let mut watches: Vec<WatchPair> = Vec::new();
        for step in &section.steps {
            match step {
                ScriptStep::Run(line) => self.line(section, line).await?,
                ScriptStep::Watch(line) => watches.push(self.watch(line, watches.len()).await?),
                ScriptStep::End => {
                    watching::settle(&mut watches).await;
                    for watch in watches.drain(..) {
                        let line = watch.line.clone();
                        let seen = watch.end().await?;
                        self.compare_watch(section, &line, &seen);
                    }
                }
            }
        }
        Ok(())
    }

    async fn line(&mut self, section: &Section, line: &ScriptLine) -> Result<()> {
        let started = Instant::now();
        let [upstream, engram] = &self.sides;
        let (upstream, engram) =
            tokio::join!(self.run_line(upstream, line), self.run_line(engram, line));
        if started.elapsed() > SLOW {
            println!("{} s: {} {}", started.elapsed().as_secs(), self.name, line.display());
        }
        let seen = [upstream?, engram?];
        if let Some((name, number)) = &line.keeps {
            for (side, seen) in self.sides.iter_mut().zip(&seen) {
                let text = String::from_utf8_lossy(&seen.stdout);
                let word = text.split_whitespace().nth(number.saturating_sub(1));
                let word = word.unwrap_or_default().trim_end_matches(',');
                side.kept.push((name.clone(), word.to_owned()));
            }
        }
        self.compare(section, line, &seen);
        Ok(())
    }

    async fn watch(&self, line: &ScriptLine, number: usize) -> Result<WatchPair> {
        let [upstream, engram] = &self.sides;
        let commands = [self.command(upstream, line), self.command(engram, line)];
        let folders = [upstream.folder.as_path(), engram.folder.as_path()];
        let mut watch = WatchPair::start(line, commands, folders, number)?;
        if self.watches_print_first {
            watch.printed().await;
        }
        Ok(watch)
    }

    /// Builds the command for a script line on one side.
    fn command(&self, side: &TranscriptSide, line: &ScriptLine) -> Command {
        let words = line.words.iter().map(|word| {
            side.kept.iter().fold(word.clone(), |word, (name, value)| {
                word.replace(&format!("{{{name}}}"), value)
            })
        });
        let mut command = Command::new(&self.program);
        command.args(words).current_dir(&side.folder).env_clear().kill_on_drop(true);
        command.env("PATH", std::env::var_os("PATH").unwrap_or_default());
        command.envs(side.environment.iter().map(|(name, value)| (name, value)));
        command.envs(line.variables.iter().map(|(name, value)| (name, value)));
        command
    }

    async fn run_line(&self, side: &TranscriptSide, line: &ScriptLine) -> Result<WatchOutput> {
        let mut command = self.command(side, line);
        command.stdin(match &line.input {
            Some(name) => std::fs::File::open(side.folder.join(name))
                .with_context(|| format!("{name}, which a line reads"))?
                .into(),
            None => Stdio::null(),
        });
        let Ok(output) = tokio::time::timeout(self.timeout, command.output()).await else {
            let stderr = format!("timed out in {}", side.folder.display());
            return Ok(WatchOutput { code: None, stdout: Vec::new(), stderr: stderr.into_bytes() });
        };
        let output = output.with_context(|| format!("starting {}", self.program.display()))?;
        let (stdout, stderr) = (output.stdout, output.stderr);
        Ok(WatchOutput { code: output.status.code(), stdout, stderr })
    }

    fn compare_watch(&mut self, section: &Section, line: &ScriptLine, seen: &[WatchOutput; 2]) {
        let is_silent = seen.iter().all(|side| side.stdout.is_empty() && side.stderr.is_empty());
        if is_silent == line.is_silent {
            return self.compare(section, line, seen);
        }
        let fault = match is_silent {
            true => "neither side printed anything; if that is expected, add `=> nothing`",
            false => "the watch printed something, but the script expects nothing",
        };
        let (name, command) = (self.name, line.display());
        self.outcome.failed += 1;
        self.outcome.text += &format!("[{}] {name} {command}\n   {fault}\n", section.name);
    }

    fn compare(&mut self, section: &Section, line: &ScriptLine, seen: &[WatchOutput; 2]) {
        let [upstream, engram] = &self.sides;
        let (upstream, engram) =
            (printed(upstream, line, &seen[0]), printed(engram, line, &seen[1]));
        let command = line.display();
        if upstream == engram {
            self.outcome.passed += 1;
        } else {
            self.outcome.failed += 1;
            let differs = difference(&upstream, &engram);
            let name = self.name;
            self.outcome.text += &format!("[{}] {name} {command}\n{differs}", section.name);
        }
    }
}

/// Normalizes a command's output for comparison.
fn printed(side: &TranscriptSide, line: &ScriptLine, seen: &WatchOutput) -> LineOutput {
    let text = |bytes: &[u8]| {
        let text = String::from_utf8_lossy(bytes).into_owned();
        let text = side.kept.iter().fold(text, |text, (name, value)| named(text, name, value));
        (side.comparable)(line, &text)
    };
    LineOutput { code: seen.code, stdout: text(&seen.stdout), stderr: text(&seen.stderr) }
}

/// Replaces a captured value with its name. A long hexadecimal value is also replaced in its
/// decimal form.
fn named(text: String, name: &str, value: &str) -> String {
    if value.is_empty() {
        return text;
    }
    let text = text.replace(value, &format!("<{name}>"));
    match u64::from_str_radix(value, 16) {
        Ok(number) if value.len() > 8 => text.replace(&number.to_string(), &format!("<{name}>")),
        _ => text,
    }
}

fn difference(upstream: &LineOutput, engram: &LineOutput) -> String {
    let mut text = String::new();
    if upstream.code != engram.code {
        text += &format!("   exit {:?} -> {:?}\n", upstream.code, engram.code);
    }
    for (name, a, b) in
        [("", &upstream.stdout, &engram.stdout), ("stderr: ", &upstream.stderr, &engram.stderr)]
    {
        let (missing, extra) = (lacking(a, b), lacking(b, a));
        if missing.is_empty() && extra.is_empty() && a != b {
            text += &format!("   {name}the same lines in another order\n");
        }
        for (sign, lines) in [("upstream:", missing), ("engram:  ", extra)] {
            for line in lines.iter().take(PRINTED_LINES_MAX) {
                let start = line.chars().take(300).collect::<String>();
                text += &format!("   {sign} {name}{start}\n");
            }
            if lines.len() > PRINTED_LINES_MAX {
                text +=
                    &format!("   {sign} {name}… {} lines more\n", lines.len() - PRINTED_LINES_MAX);
            }
        }
    }
    text
}

/// Returns the lines of `of` that have no counterpart in `other`, counting duplicates.
fn lacking(of: &[String], other: &[String]) -> Vec<String> {
    let mut other = other.to_vec();
    let mut lacking = Vec::new();
    for line in of {
        match other.iter().position(|candidate| candidate == line) {
            Some(at) => drop(other.remove(at)),
            None => lacking.push(line.clone()),
        }
    }
    lacking
}

#[cfg(test)]
mod tests {
    use super::*;

    fn transcript(folder: &std::path::Path) -> Transcript {
        let side = |name: &str| {
            let plain: Comparable = Box::new(|_, text| text.lines().map(str::to_owned).collect());
            let environment = vec![("SIDE".to_owned(), name.to_owned())];
            TranscriptSide::new(folder.join(name), environment, plain)
        };
        Transcript {
            program: "sh".into(),
            name: "sh",
            timeout: Duration::from_secs(10),
            watches_print_first: false,
            sides: [side("one"), side("two")],
            outcome: TranscriptOutcome::default(),
        }
    }

    async fn outcome(script: &str) -> TranscriptOutcome {
        let folder = tempfile::tempdir().expect("a folder");
        let mut transcript = transcript(folder.path());
        for section in script::parse(script).expect("a script") {
            transcript.run(&section).await.expect("sh starts");
        }
        transcript.outcome
    }

    #[tokio::test]
    async fn lines_that_print_the_same_pass_and_others_do_not() {
        let outcome = outcome(concat!(
            "== a\n$ -c \"echo same\"\n$ -c \"echo $SIDE\"\n",
            "$ -c \"test $SIDE = one\"\n",
        ))
        .await;
        assert_eq!((outcome.passed, outcome.failed), (1, 2));
        assert!(outcome.text.contains("upstream: one\n   engram:   two"), "{}", outcome.text);
        assert!(outcome.text.contains("exit Some(0) -> Some(1)"), "{}", outcome.text);
    }

    #[tokio::test]
    async fn captured_values_are_substituted_and_masked_in_the_comparison() {
        let outcome = outcome(concat!(
            "== a\nfile in\nread\nend\n$ -c \"echo got $SIDE\" => S 2\n",
            "$ -c \"echo {S}; echo $SIDE\"\n$ -c cat <in\n",
        ))
        .await;
        assert_eq!((outcome.passed, outcome.failed), (3, 0), "{}", outcome.text);
    }

    #[tokio::test]
    async fn a_watch_must_be_silent_exactly_when_the_script_expects_no_output() {
        for (watch, counts) in [("true", (0, 1)), ("true => nothing", (1, 0))] {
            let outcome = outcome(&format!("== a\n& -c {watch}\nend watches\n")).await;
            assert_eq!((outcome.passed, outcome.failed), counts, "{watch}: {}", outcome.text);
        }
        let outcome = outcome(concat!(
            "== a\n& -c \"echo same; touch done\" => nothing\n",
            "$ -c \"until test -e done; do :; done\"\nend watches\n",
        ))
        .await;
        assert!(outcome.text.contains("the script expects nothing"), "{}", outcome.text);
    }

    #[tokio::test]
    async fn watches_are_stopped_once_both_sides_printed_equally_many_lines() {
        let outcome = outcome(concat!(
            "== a\n& -c \"echo begun; until test -e go; do :; done; echo gone; exec sleep 1000\"\n",
            "$ -c \"touch go\"\nend watches\n",
        ))
        .await;
        assert_eq!((outcome.passed, outcome.failed), (2, 0), "{}", outcome.text);
    }
}
