//! What `make test`, `make long`, `make verify` and their like consist of, in order.
//!
//! Invariants: a stage that fails does not keep the next from running, unless nothing could run
//! without it; a suite that ends without its count is one failure; the last line of `test` and
//! `long` is the sum; `test` never builds a foreign program that takes over a minute.

mod background;
mod checks;
mod count;
mod lanes;
pub(crate) mod machine;
mod report;
mod run;
mod suites;

use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Context, Result, ensure};

use background::Background;
use report::StageReport;
use run::{Stage, plain};
use suites::{Extent, Needs, SUITES, Suite};

/// The profile of the binary that suites drive, and the folder that cargo names after it.
const PROFILE: &str = "quick";
/// What `make bench` measures and `make package` ships.
const SHIPPED_PROFILE: &str = "release";

/// Looks at the source, and runs every test with a sample of what is long.
pub(crate) fn test(root: &Path) -> Result<bool> {
    let started = Instant::now();
    let mut report = StageReport::default();
    // Some 200 MB from the registries of the languages, once.
    let languages = ["go", "java", "node", "python"];
    let clients = Background::start(root, &target(root), "build/clients.sh", &languages);
    let built = built(root, &mut report);
    checks::source(root, &mut report);
    report.add("cargo test", run::counted(root, &target(root), &cargo_test()));
    if built {
        let mut ready = Ready { clients: Some(clients), ..Ready::default() };
        let (alone, paired): (Vec<_>, Vec<_>) = SUITES.iter().partition(|it| it.runs_alone());
        let prepare = |suite| prepare(root, suite, Extent::Sample, &mut ready, &mut report);
        let stages: Vec<Stage> = paired.into_iter().filter_map(prepare).collect();
        for (stage, outcome) in stages.iter().zip(lanes::run(root, &target(root), &stages)) {
            report.add(stage.name, outcome);
        }
        for suite in alone {
            run_suite(root, suite, Extent::Sample, &mut ready, &mut report);
        }
    }
    Ok(report.print(started.elapsed()))
}

/// Runs all of what `make test` runs a sample of, or the parts whose name holds one of these words.
pub(crate) fn long(root: &Path, parts: &[String]) -> Result<bool> {
    let started = Instant::now();
    let mut report = StageReport::default();
    let asked: Vec<&Suite> = SUITES
        .iter()
        .filter(|suite| parts.is_empty() || parts.iter().any(|part| suite.is_called(part)))
        .collect();
    if asked.is_empty() {
        println!("no part is called {:?}; the parts are:", parts.join(" "));
        SUITES.iter().for_each(|suite| println!("  {}", suite.name));
        return Ok(false);
    }
    let built = built(root, &mut report);
    let mut ready = Ready { builds: true, ..Ready::default() };
    if parts.is_empty() {
        // Some tests of `cargo test` drive them.
        report.step("real Kubernetes", ready.have(root, Needs::Kubernetes));
        checks::source(root, &mut report);
        report.add("cargo test", run::counted(root, &target(root), &cargo_test()));
    }
    if built {
        for suite in asked {
            run_suite(root, suite, Extent::Whole, &mut ready, &mut report);
        }
    }
    Ok(report.print(started.elapsed()))
}

/// The binary, the programs of the suites and the real etcd.
fn built(root: &Path, report: &mut StageReport) -> bool {
    report.step("binary", run::step(root, "build/binary.sh", &[PROFILE, "--suites"]))
        && report.step("real etcd", run::step(root, "build/peers.sh", &["etcd"]))
}

/// Tests of the real binary wait for its timers most of the time: two at once leave the machine
/// idle.
const TESTS_AT_ONCE_MIN: usize = 4;

fn cargo_test() -> Stage {
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    let threads = format!("--test-threads={}", processors.max(TESTS_AT_ONCE_MIN));
    let arguments = ["test", "--workspace", "--no-fail-fast", "--locked", "--", &threads];
    Stage::cargo("cargo test", &arguments)
}

fn run_suite(
    root: &Path,
    suite: &Suite,
    extent: Extent,
    ready: &mut Ready,
    report: &mut StageReport,
) {
    if let Some(stage) = prepare(root, suite, extent, ready, report) {
        report.add(suite.name, run::counted(root, &target(root), &stage));
    }
}

/// Gets what a suite needs. Returns `None` if the suite is left out or cannot run.
fn prepare(
    root: &Path,
    suite: &Suite,
    extent: Extent,
    ready: &mut Ready,
    report: &mut StageReport,
) -> Option<Stage> {
    let stage = suite.stage(root, &target(root), extent).transpose()?;
    match stage.and_then(|stage| Ok((ready.have(root, suite.needs)?, stage))) {
        Ok((true, stage)) => return Some(stage),
        Ok((false, _)) => println!("NOT RUN: {}: {}", suite.name, suite.needs.missing()),
        Err(error) => report.add(suite.name, Err(error)),
    }
    None
}

/// What suites need besides the real etcd, got when the first of them asks.
#[derive(Default)]
struct Ready {
    /// Whether foreign programs may be built, however long it takes.
    builds: bool,
    /// The client libraries, when they are being fetched already.
    clients: Option<Result<Background>>,
    /// What was asked for before, and whether it is there.
    known: Vec<(Needs, bool)>,
}

impl Ready {
    /// Whether it is there; `false` where the machine cannot have it, or only `make long` gets it.
    ///
    /// *Errors*: getting it failed. The suites after that get `false`.
    fn have(&mut self, root: &Path, needs: Needs) -> Result<bool> {
        if let Some((_, is_there)) = self.known.iter().find(|(known, _)| *known == needs) {
            return Ok(*is_there);
        }
        let got = self.get(root, needs);
        self.known.push((needs, *got.as_ref().unwrap_or(&false)));
        got
    }

    fn get(&mut self, root: &Path, needs: Needs) -> Result<bool> {
        match needs {
            Needs::Etcd => Ok(true),
            // Where Debian's packages cannot be had the script says so.
            Needs::Prometheus => run::step(root, "build/prometheus.sh", &[]),
            Needs::OldEtcd => run::step(root, "build/old-etcd.sh", &[]),
            Needs::Ecosystem => {
                let built = self.builds && run::step(root, "build/ecosystem.sh", &[])?;
                ensure!(built || !self.builds, "Helm or an operator did not build");
                Ok(built)
            }
            Needs::Clients => {
                let fetched = match self.clients.take() {
                    Some(under_way) => under_way?.wait()?,
                    None => run::step(root, "build/clients.sh", &[])?,
                };
                ensure!(fetched, "the client libraries could not be fetched");
                Ok(true)
            }
            Needs::Kubectl if !self.builds => Ok(programs::peers()?.join("kubectl").is_file()),
            Needs::Kubectl | Needs::Kubernetes => {
                if self.builds {
                    let built = run::step(root, "build/peers.sh", &[needs.peers()])?;
                    ensure!(built, "the real Kubernetes programs did not build");
                }
                let peers = programs::peers()?;
                Ok(needs.programs().iter().all(|name| peers.join(name).is_file()))
            }
        }
    }
}

/// Where cargo builds to.
fn target(root: &Path) -> PathBuf {
    std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| root.join("target"), PathBuf::from)
}

/// Everything that looks at the source, and `cargo test`; writes nothing.
pub(crate) fn verify(root: &Path) -> Result<bool> {
    let started = Instant::now();
    let mut report = StageReport::default();
    checks::source(root, &mut report);
    report.check("licences and bans", || checks::deny(root));
    report.add("cargo test", run::counted(root, &target(root), &cargo_test()));
    Ok(report.print(started.elapsed()))
}

/// Mends what can be mended without thought.
pub(crate) fn fix(root: &Path) -> Result<bool> {
    let clippy =
        ["clippy", "--workspace", "--all-targets", "--fix", "--allow-dirty", "--allow-staged"];
    let linted = plain(root, "cargo", &clippy)?;
    let formatted = plain(root, "cargo", &["fmt", "--all"])?;
    Ok(generate(root)? && wrap(root, &[])? && linted && formatted)
}

/// Pages that are made of a room's tables: the page, the package, and its example that prints it.
const PRINTED: [(&str, &str, &str); 3] = [
    ("docs/compatibility/etcd.md", "engram-server", "etcd_page"),
    ("docs/compatibility/flags.md", "engram-server", "flags_page"),
    ("docs/reference/ctl.md", "engram-cluster-tools", "ctl_page"),
];

/// Writes the generated parts of the documents again.
pub(crate) fn generate(root: &Path) -> Result<bool> {
    for (page, package, example) in PRINTED {
        let arguments = ["run", "--quiet", "--locked", "-p", package, "--example", example];
        let text = run::printed(root, "cargo", &arguments)?;
        if std::fs::read(root.join(page)).ok().as_ref() != Some(&text) {
            std::fs::write(root.join(page), text).with_context(|| page.to_owned())?;
            println!("wrote {page}");
        }
    }
    for page in crate::documents::write(root)? {
        println!("wrote {page}");
    }
    Ok(true)
}

/// Wraps the comments that are too wide, in a folder or everywhere.
pub(crate) fn wrap(root: &Path, rest: &[String]) -> Result<bool> {
    let folder = rest.first().map_or_else(|| root.to_owned(), |folder| root.join(folder));
    for file in crate::tidy::wrap::write(&folder)? {
        println!("wrapped {file}");
    }
    Ok(true)
}

/// The simulated cluster.
pub(crate) fn sim(root: &Path, rest: &[String]) -> Result<bool> {
    let mut arguments = vec!["run", "--quiet", "--locked", "-p", "engram-sim", "--"];
    if let Some(seed) = rest.first() {
        arguments.extend(["--seed", seed]);
    }
    plain(root, "cargo", &arguments)
}

/// Bugs planted in a copy of the source.
pub(crate) fn planted(root: &Path, rest: &[String]) -> Result<bool> {
    crate::planted::run(root, &target(root), rest)
}

/// Crash rounds against real members.
pub(crate) fn jepsen(root: &Path, rest: &[String]) -> Result<bool> {
    let rounds = rest.first().map_or("30", String::as_str);
    ensure!(run::step(root, "build/binary.sh", &[PROFILE, "--suites"])?, "the build failed");
    let harness = suites::built(&target(root), "engram-harness").display().to_string();
    plain(root, &harness, &["rounds", "--rounds", rounds])
}

/// Engram beside the real etcd, and its objects beside the real kube-apiserver.
pub(crate) fn bench(root: &Path, rest: &[String]) -> Result<bool> {
    let build = run::step(root, "build/binary.sh", &[SHIPPED_PROFILE, "--suites"])?;
    ensure!(build, "the build failed");
    let program = |name| root.join("bin").join(name).display().to_string();
    let mut arguments = vec!["bench"];
    arguments.extend(rest.iter().map(String::as_str));
    let stored = plain(root, &program("engram-harness"), &arguments)?;
    // Arguments are for the first table.
    let table = |name| plain(root, &program("engram-kubernetes"), &[name]);
    Ok(stored && (!rest.is_empty() || (table("bench")? && table("bench-controllers")?)))
}
