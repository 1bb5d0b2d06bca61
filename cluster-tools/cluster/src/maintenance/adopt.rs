//! `engram cluster init --adopt`: turns the package's single control plane into a first server.
//!
//! Invariants: the control plane's files are only read, so they remain a way back. Its units are
//! disabled before the commit, so that no reboot starts both; after an error, they run again.

use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use system::confirm::ConfirmFlags;
use system::service::{has_systemd, systemctl};

use super::packaged::PackagedControlPlane;
use super::refound::{NewStore, PreparedFolder};
use super::workspace::{Workspace, is_locked};
use crate::config_file::GivenSettings;
use crate::folder::{LocalServer, ServerFolder, ServerPhase, ServerState};
use crate::keys::Keyring;
use crate::probe::ServerPorts;

const TARGET: &str = "engram-control-plane.target";
const SERVICES: [&str; 3] = [
    "engram-controllers.service",
    "engram-apiserver.service",
    "engram-control-plane-store.service",
];

/// Rejects a new, empty cluster in the package's folder beside the data of a single control plane.
pub(crate) fn ensure_nothing_to_adopt(folder: &ServerFolder) -> Result<()> {
    let root = folder.0.ancestors().nth(4).filter(|_| folder.0.ends_with("var/lib/engram/cluster"));
    let Some(old) = root.map(PackagedControlPlane) else { return Ok(()) };
    ensure!(
        !old.has_data(),
        "this machine has the data of {TARGET}: add --adopt to make it the first server, or move {} \
         away to begin with an empty cluster",
        old.store_dir().display()
    );
    Ok(())
}

/// Adopts the control plane that is installed below `root`. Returns `None` after a dry run.
pub(crate) async fn run(
    root: &Path,
    folder: &ServerFolder,
    given: GivenSettings,
    confirm: ConfirmFlags,
    foreground: bool,
) -> Result<Option<PreparedFolder>> {
    let (old, workspace) = (PackagedControlPlane(root), Workspace::open(folder)?);
    folder.ensure_unused()?;
    let staged = stage(&old, &workspace, given);
    let staged = staged.with_context(|| {
        format!("cannot adopt the control plane of {}", old.settings_file().display())
    })?;
    let has_units = root == Path::new("/") && has_systemd();
    let is_running = is_locked(&old.store_dir().join("LOCK"));
    ensure!(
        has_units || !is_running,
        "the control plane is running without systemd: stop it first"
    );
    let server = &staged.state.server;
    // The API port is free only once the control plane has stopped.
    let api_port = if is_running { 0 } else { server.api_port };
    ServerPorts::open(&crate::settings::ServerRecord { api_port, ..server.clone() })?;
    if !confirm.confirm(&describe_plan(&old, &staged, has_units))? {
        return Ok(None);
    }
    let copied = copy_data(&old, &staged, has_units).await;
    if copied.is_err() && has_units && is_running {
        let restarted = systemctl(&["start", TARGET]).await;
        return copied.map(|()| None).context(
            restarted.map_or_else(|it| it.to_string(), |_| format!("{TARGET} runs again")),
        );
    }
    copied?;
    workspace.commit().await?;
    Ok(Some(PreparedFolder::Stopped { foreground }))
}

fn stage(
    old: &PackagedControlPlane<'_>,
    workspace: &Workspace,
    mut given: GivenSettings,
) -> Result<LocalServer> {
    let settings = old.read_settings()?;
    ensure!(old.has_data(), "{} holds no data", old.store_dir().display());
    let mut keyring = Keyring::adopt(&old.cert_dir())?;
    keyring.inherit_encryption(settings.encryption)?;
    given.inherited = settings.flags;
    // The cluster gets the old ranges, so that the check of the settings rejects other ranges.
    let mut fixed = given.clone();
    let ranges = given.inherited.iter().filter(|(name, _)| name.ends_with("-range"));
    fixed.flags.extend(ranges.map(|(name, values)| (name.clone(), values.clone())));
    let flags = fixed.read()?;
    ensure!(!flags.store_only, "--store-only cannot be used with --adopt");
    // A conflict with a node on this machine would show only after the control plane has stopped.
    ensure!(!flags.node, "adopt it without --node, which you can add afterwards");
    let state =
        ServerState::new(ServerPhase::Member, flags.new_server()?, flags.new_cluster()?, given);
    workspace.stage(state, &keyring)
}

async fn copy_data(
    old: &PackagedControlPlane<'_>,
    staged: &LocalServer,
    has_units: bool,
) -> Result<()> {
    if has_units {
        systemctl(&[&["stop", TARGET][..], &SERVICES].concat()).await?;
    }
    ServerPorts::open(&staged.state.server)?;
    NewStore { staged, former: Vec::new(), known_revision: 0 }
        .fill_from_member(&old.store_dir())
        .await?;
    if has_units {
        systemctl(&["disable", TARGET]).await?;
    }
    Ok(())
}

fn describe_plan(
    old: &PackagedControlPlane<'_>,
    staged: &LocalServer,
    has_units: bool,
) -> Vec<String> {
    let ServerState { server, given, .. } = &staged.state;
    let mut plan =
        Vec::from_iter(has_units.then(|| format!("Stop and disable {TARGET}. Pods keep running.")));
    plan.extend([
        format!(
            "Copy the data and the keys. {} stays unchanged, as a way back.",
            old.store_dir().display()
        ),
        format!("Run the server {} at {}, and encrypt all Secrets.", server.name, server.api_url()),
    ]);
    let args = given.inherited.iter().filter(|(name, _)| name.ends_with("-arg"));
    let args: Vec<_> =
        args.flat_map(|(name, all)| all.iter().map(move |it| format!("--{name}={it}"))).collect();
    if !args.is_empty() {
        plan.push(format!("Keep these flags, also for the servers that join: {}", args.join(" ")));
    }
    let overrides = SERVICES.iter().flat_map(|unit| {
        ["", ".d"].map(|end| old.0.join(format!("etc/systemd/system/{unit}{end}")))
    });
    plan.extend(
        overrides
            .filter(|it| it.exists())
            .map(|it| format!("Ignore your changes in {}.", it.display())),
    );
    plan
}
