//! Runs the scripts of `jepsen-like-tests/kubernetes/ecosystem/proofs`: Helm, operators and other
//! projects, unmodified, each on a cluster of its own.
//!
//! Must not know: what a script checks.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};

use crate::pause;
use crate::process::{Process, Programs, free_ports};
use crate::sides::{Api, Side, Store};

/// The timeout for one script.
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(900);
/// The API server flags of a production-like cluster: authorization, webhooks and admission
/// policies are enabled.
const FLAGS: &[&str] =
    &["--authorization-mode=Node,RBAC", "--disable-admission-plugins=PodGroupProtection"];

/// Runs the scripts whose names contain `only`, and prints the checks that passed.
///
/// *Errors*: a script failed.
pub async fn run(programs: &Programs, api: Api, only: &str) -> Result<()> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("ecosystem/proofs");
    let scripts = std::fs::read_dir(folder)?.map(|entry| Ok(entry?.path()));
    let mut scripts = scripts.collect::<Result<Vec<_>>>()?;
    scripts.sort();
    let (mut passed, mut failed) = (0, 0);
    for script in scripts {
        let name = script.file_stem().unwrap_or_default().to_string_lossy();
        if !name.contains(only) {
            continue;
        }
        match run_script(programs, api, &script).await {
            Ok(log) => {
                for claim in log.lines().filter_map(|line| line.strip_prefix("held: ")) {
                    println!("{name}: {claim}");
                    passed += 1;
                }
            }
            Err(error) => {
                println!("{name}: FAILED: {error:#}");
                failed += 1;
            }
        }
    }
    rig::finish("ecosystem", passed, failed, "engram-kubernetes ecosystem")
}

/// Runs a script on a new cluster and returns its output.
async fn run_script(programs: &Programs, api: Api, script: &Path) -> Result<String> {
    let folder = tempfile::tempdir()?;
    let mut side = Side::start(programs, folder.path(), "side", api, Store::Engram, FLAGS).await?;
    side.start_engram_controllers(programs, &["--sim-nodes=2"])?;
    let mut command = rig::with_this_thread(Path::new("bash"));
    command
        .arg(script)
        .current_dir(folder.path())
        .env("HOME", folder.path())
        .env("KUBECONFIG", &side.kubeconfig)
        .env("PEERS", rig::peers()?)
        .env("ECOSYSTEM", rig::cache()?.join("ecosystem"))
        .env("WEBHOOK_PORT", free_ports(1)?[0].to_string());
    let mut process = Process::start("script", command, &folder.path().join("script.out"))?;
    let ended = pause::until("the script ends", SCRIPT_TIMEOUT, async || {
        let status = process.status().map_err(|error| error.to_string())?;
        status.ok_or_else(|| "it runs".to_owned())
    });
    let ended = ended.await;
    let log = std::fs::read_to_string(process.log())?;
    ensure!(ended.with_context(|| log.clone())?.success(), "{log}\n{}", side.logs());
    Ok(log)
}
