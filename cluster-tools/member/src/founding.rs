//! Determines the initial members of a cluster, from flags, a discovery service or DNS.
//!
//! Invariant: the initial members are determined once, at the first start. After that the data
//! directory is authoritative, not the flags or the discovery service.

use anyhow::{Context as _, Result};
use server::config::{InitialCluster, ServerConfig};
use system::dns;

use super::data_dir::{self, DataDir};

/// For a new member, rejects flags with which it could neither bootstrap nor join a cluster, before
/// any file is created. Members discovered through DNS are stored in `config`.
pub(crate) async fn check(config: &mut ServerConfig) -> Result<()> {
    if !data_dir::has_member_data(&config.data_dir) {
        server::discover_by_domain(config, dns::find_servers).await?;
        server::check_founding(config).await?;
    }
    Ok(())
}

/// Fills in the initial members in `config`, from the data directory or by discovery.
///
/// *Errors*: the members cannot be discovered.
pub(crate) async fn resolve_initial_cluster(
    config: &mut ServerConfig,
    data_dir: &DataDir,
) -> Result<()> {
    let (is_initialized, is_discovered) = (data_dir.is_initialized(), config.discovery.is_some());
    if is_initialized && is_discovered {
        tracing::warn!("discovery token is ignored since cluster already initialized");
    }
    if (is_initialized || is_discovered)
        && let Some(found) = data_dir.discovered()?
    {
        config.initial_cluster = InitialCluster::read(&found)
            .with_context(|| format!("invalid initial cluster in the data directory: {found:?}"))?;
        return Ok(());
    }
    if is_initialized {
        reset_stale_initial_cluster(config);
        return Ok(());
    }
    if is_discovered { discover(config, data_dir).await } else { Ok(()) }
}

async fn discover(config: &mut ServerConfig, data_dir: &DataDir) -> Result<()> {
    let token = config.discovery.as_ref().map(|discovery| discovery.token.clone());
    if let Err(error) = server::discover(config).await {
        tracing::warn!(
            "discovery-token" = token,
            %error,
            "failed to bootstrap; discovery token was already used"
        );
        tracing::warn!("do not reuse discovery token; generate a new one to bootstrap a cluster");
        return Err(error).context("failed to join discovery cluster");
    }
    data_dir.save_discovered(&config.initial_cluster.to_string())
}

/// Resets the initial cluster to this member alone if the flags do not list it. An existing
/// member's flags may list other initial members, or none.
fn reset_stale_initial_cluster(config: &mut ServerConfig) {
    let initial_members = &config.initial_cluster.members;
    if !initial_members.iter().any(|member| member.name == config.name) {
        config.initial_cluster =
            InitialCluster::single_member(&config.name, &config.advertise_peer_urls);
    }
}
