//! Applies the files in the server's folder `manifests`, and keeps their objects current.

mod documents;
mod folder;

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Result;
use controllers::joining::ClusterApi;
use controllers::manifests::ManifestApplier;

use super::context::ServerContext;
use folder::ManifestFolder;

const SCAN_INTERVAL: Duration = Duration::from_secs(1);
/// The interval at which drift is repaired, and rejected objects are sent again.
const REPAIR_INTERVAL: Duration = Duration::from_secs(10);

/// Follows the folder until the future is dropped.
pub(super) async fn follow(context: Arc<ServerContext>) -> Result<()> {
    let path = context.local.folder.0.join("manifests");
    if let Err(error) = std::fs::create_dir_all(&path) {
        tracing::warn!(%error, "cannot create the folder for manifests");
    }
    let client = loop {
        match ClusterApi::open(&context.local.folder.pki().admin_kubeconfig(), None).await {
            Ok(api) => break api.0,
            Err(error) => tracing::warn!(%error, "cannot apply the manifests"),
        }
        tokio::time::sleep(REPAIR_INTERVAL).await;
    };
    let server = &context.local.state.server.name;
    let mut applier = ManifestApplier::new(client, server, context.shutdown.clone());
    let (mut folder, _) = scan(ManifestFolder::new(path)).await?;
    let mut next_pass = Some(Instant::now());
    loop {
        tokio::time::sleep(SCAN_INTERVAL).await;
        let has_changed;
        (folder, has_changed) = scan(folder).await?;
        if !has_changed && next_pass.is_none_or(|due| Instant::now() < due) {
            continue;
        }
        let outcome = apply(&context, &mut applier, &folder).await;
        let is_idle = outcome.is_ok() && folder.files.is_empty();
        next_pass = (!is_idle).then(|| Instant::now() + REPAIR_INTERVAL);
        context.manifest_problems.send_replace(outcome.unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot apply the manifests");
            let has_files = !folder.files.is_empty();
            Vec::from_iter(has_files.then(|| format!("no file can be applied: {error}")))
        }));
    }
}

async fn scan(mut folder: ManifestFolder) -> Result<(ManifestFolder, bool)> {
    let scanning = tokio::task::spawn_blocking(move || {
        let has_changed = folder.scan();
        (folder, has_changed)
    });
    Ok(scanning.await?)
}

async fn apply(
    context: &ServerContext,
    applier: &mut ManifestApplier,
    folder: &ManifestFolder,
) -> Result<Vec<String>> {
    let servers = context.store()?.servers().await?;
    let names: Vec<String> = servers.into_iter().map(|server| server.name).collect();
    Ok(applier.apply(&folder.files, &names).await?)
}
