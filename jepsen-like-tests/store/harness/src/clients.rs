//! Runs unmodified client libraries against etcd and against Engram. A small program drives each
//! library the way its documentation shows.
//!
//! Invariants: a program prints one line per step, `ok NAME TEXT` or `FAIL NAME REASON`; both
//! servers are fresh, and a step passes if its line is `ok` and identical on both. A program that
//! has not been fetched is reported as a failure, with installation instructions.
//!
//! Must not know: what a program does.

mod cluster;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use futures::StreamExt;

use crate::process::{self, Member, Programs, ServerKind};

/// How long a program may take.
const PROGRAM_TIMEOUT: Duration = Duration::from_secs(120);

/// The number of libraries tested concurrently. Their programs mostly wait rather than compute.
const AT_ONCE: usize = 4;

/// A library and the program that drives it.
#[derive(Debug)]
struct Library {
    name: &'static str,
    /// The name of the library's folder in the cache.
    language: &'static str,
    /// The tools that the machine needs to fetch and run the program.
    needs: &'static str,
    /// The command line that starts the program, run from the library's folder.
    command: &'static [&'static str],
}

const GO: &str = "Go 1.27 or newer, https://go.dev/dl";
const JAVA: &str = "a JDK 25 or newer and Maven 3.10 or newer";
const NODE: &str = "Node.js 26 or newer and npm";
const PYTHON: &str = "Python 3.15 or newer, with venv";
const RUST: &str = "Rust 1.100 or newer, https://rustup.rs";

/// The libraries to test, slowest first.
const LIBRARIES: &[Library] = &[
    Library {
        name: "Java jetcd",
        language: "java",
        needs: JAVA,
        // The JVM exits before an optimizing compiler or a parallel garbage collector would pay
        // off.
        command: &[
            "java",
            "-XX:TieredStopAtLevel=1",
            "-XX:+UseSerialGC",
            "-cp",
            "classes:jars/*",
            "clients.Program",
        ],
    },
    Library {
        name: "Python etcd3",
        language: "python",
        needs: PYTHON,
        command: &["bin/python", "-B", "etcd3_program.py"],
    },
    Library {
        name: "Patroni's etcd3",
        language: "python",
        needs: PYTHON,
        command: &["bin/python", "-B", "patroni_program.py"],
    },
    Library {
        name: "Patroni's login",
        language: "python",
        needs: PYTHON,
        command: &["bin/python", "-B", "patroni_login_program.py"],
    },
    Library {
        name: "Rust etcd-client",
        language: "rust",
        needs: RUST,
        command: &["./etcd-client"],
    },
    Library { name: "Go clientv3", language: "go", needs: GO, command: &["./clientv3"] },
    Library {
        name: "Python etcd3gw",
        language: "python",
        needs: PYTHON,
        command: &["bin/python", "-B", "etcd3gw_program.py"],
    },
    Library {
        name: "Node etcd3",
        language: "node",
        needs: NODE,
        command: &["node", "etcd3_program.mjs"],
    },
];

/// The results of the client library tests.
#[derive(Debug, Default)]
pub struct ClientsOutcome {
    /// The number of steps that succeeded with the same output on both servers.
    pub passed: u64,
    /// A description of each step that failed or differed.
    pub failed: Vec<String>,
}

/// A filter that selects the libraries to test by substrings of their names.
#[derive(Debug, Default)]
pub struct Choice {
    /// If set, only libraries whose name contains this text are tested.
    pub only: Option<String>,
    /// If set, libraries whose name contains this text are skipped.
    pub except: Option<String>,
}

impl Choice {
    fn includes(&self, name: &str) -> bool {
        self.only.as_ref().is_none_or(|only| name.contains(only))
            && !self.except.as_ref().is_some_and(|except| name.contains(except))
    }
}

/// Runs each chosen program against both servers.
///
/// *Errors*: a server did not start.
pub async fn run(programs: &Programs, folder: &Path, choice: &Choice) -> Result<ClientsOutcome> {
    let cache = rig::cache()?.join("clients");
    let chosen = LIBRARIES.iter().filter(|library| choice.includes(library.name));
    let driven = chosen.map(|library| run_against_both(programs, folder, &cache, library));
    let mut driven = futures::stream::iter(driven).buffered(AT_ONCE);
    let mut outcome = ClientsOutcome::default();
    while let Some(one) = driven.next().await {
        let one = one?;
        outcome.passed += one.passed;
        outcome.failed.extend(one.failed);
    }
    for scenario in cluster::SCENARIOS.iter().filter(|scenario| choice.includes(scenario.name)) {
        scenario.run(programs, &cache, &mut outcome).await?;
    }
    Ok(outcome)
}

/// Runs a library's program against both servers.
async fn run_against_both(
    programs: &Programs,
    folder: &Path,
    cache: &Path,
    library: &Library,
) -> Result<ClientsOutcome> {
    let mut outcome = ClientsOutcome::default();
    let home = cache.join(library.language);
    if !cache.with_file_name(format!("fetch/clients-{}.stamp", library.language)).is_file() {
        outcome.failed.push(not_fetched(library));
        return Ok(outcome);
    }
    let own = folder.join(library.name.replace([' ', '\''], "-"));
    let (etcd, engram) = tokio::try_join!(
        run_against(programs, ServerKind::Etcd, own.join("etcd"), library, &home),
        run_against(programs, ServerKind::Engram, own.join("engram"), library, &home),
    )?;
    compare(library.name, &etcd, &engram, &mut outcome);
    println!("{}: {} steps the same on both", library.name, outcome.passed);
    Ok(outcome)
}

fn not_fetched(Library { name, language, needs, .. }: &Library) -> String {
    format!("{name} is missing: `make fetch WHAT=clients-{language}` fetches it, and needs {needs}")
}

/// Runs a library's program against one fresh server, and returns its output lines.
async fn run_against(
    programs: &Programs,
    kind: ServerKind,
    folder: PathBuf,
    library: &Library,
    home: &Path,
) -> Result<Vec<String>> {
    std::fs::create_dir_all(&folder)?;
    let mut server = process::cluster(programs, kind, &folder, 1, &[])?.remove(0);
    server.start()?;
    server.ready().await?;
    server.wait_for_storage_version().await?;
    drive(&server, &folder, library, home).await.with_context(|| server.tail())
}

async fn drive(
    server: &Member,
    folder: &Path,
    library: &Library,
    home: &Path,
) -> Result<Vec<String>> {
    let url = server.client_url();
    let (host, port) =
        url.trim_start_matches("http://").rsplit_once(':').context("a URL has a port")?;
    let inside = home.join(library.command[0]);
    let program = if inside.is_file() { inside } else { PathBuf::from(library.command[0]) };
    // A file keeps the steps of a program that never ends.
    let steps = folder.join("steps");
    let mut command = tokio::process::Command::new(program);
    command
        .args(&library.command[1..])
        .args([host, port])
        .arg(folder.join("scratch"))
        .current_dir(home)
        .stdin(std::process::Stdio::null())
        .stdout(std::fs::File::create(&steps)?)
        .stderr(std::process::Stdio::piped())
        .kill_on_drop(true);
    let Ok(child) = command.spawn() else {
        return Ok(vec![format!("FAIL {}", not_fetched(library))]);
    };
    let ended = tokio::time::timeout(PROGRAM_TIMEOUT, child.wait_with_output()).await;
    let mut lines: Vec<_> =
        String::from_utf8_lossy(&std::fs::read(&steps)?).lines().map(str::to_owned).collect();
    let Some(output) = ended.ok().transpose()? else {
        lines.push(format!("FAIL no end within {} s", PROGRAM_TIMEOUT.as_secs()));
        return Ok(lines);
    };
    if !output.status.success() || lines.is_empty() {
        let message = String::from_utf8_lossy(&output.stderr);
        let last = message.lines().last().unwrap_or_default();
        lines.push(format!("FAIL program ended with {}; {last}", output.status));
    }
    Ok(lines)
}

fn compare(name: &str, etcd: &[String], engram: &[String], outcome: &mut ClientsOutcome) {
    for number in 0..etcd.len().max(engram.len()) {
        let line = |lines: &[String]| lines.get(number).cloned().unwrap_or_default();
        let (etcd_line, engram_line) = (line(etcd), line(engram));
        if etcd_line == engram_line && engram_line.starts_with("ok ") {
            outcome.passed += 1;
        } else {
            outcome.failed.push(format!("{name}: etcd: {etcd_line:?}; Engram: {engram_line:?}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_library_error_explains_what_to_install() {
        let java = LIBRARIES.iter().find(|it| it.language == "java").expect("it is listed");
        let message = not_fetched(java);
        assert!(message.contains("needs a JDK 25"), "{message}");
        assert!(message.contains("`make fetch WHAT=clients-java`"), "{message}");
    }

    #[test]
    fn every_client_folder_has_a_fetch_entry_and_a_library_entry() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let table = include_str!("../../../../build/fetch/table");
        let folders = std::fs::read_dir(root.join("clients")).expect("it is there");
        for folder in folders {
            let folder = folder.expect("read").file_name().into_string().expect("a plain name");
            assert!(LIBRARIES.iter().any(|it| it.language == folder), "{folder} is not driven");
            assert!(table.contains(&format!("\nclients-{folder} ")), "{folder} is not fetched");
        }
    }

    #[test]
    fn step_passes_only_if_it_is_ok_and_identical_on_both_servers() {
        let lines = |lines: &[&str]| lines.iter().map(|&line| line.to_owned()).collect::<Vec<_>>();
        let mut outcome = ClientsOutcome::default();
        let etcd = lines(&["ok a 1", "ok b 1", "FAIL c", "ok d"]);
        compare("x", &etcd, &lines(&["ok a 1", "ok b 2", "FAIL c"]), &mut outcome);
        assert_eq!((outcome.passed, outcome.failed.len()), (1, 3));
    }
}
