//! Encrypts the stored Secrets again with the current key.
//!
//! Invariant: a Secret is replaced only at the revision that was read, and with the same content.
//! This happens below the API, so no webhook or quota can reject or change a Secret.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use api_storage::storage::{PageRequest, Revision, Storage, StoredValue};
use futures::future::try_join_all;
use serde::{Deserialize, Serialize};

use crate::context::{ServerContext, StartStage};
use crate::folder::LocalServer;
use crate::keys::Keyring;
use crate::management::reject;

pub(crate) const SECRETS_FOLDER: &str = "/secrets/";
pub(super) const REWRITE_CALL: &str = "v1/rewrite-secrets";
/// The number of Secrets that are rewritten at the same time. Each may have a megabyte.
const PAGE_SECRETS: usize = 16;
/// The record that marks that the Secrets of an adopted control plane have been rewritten.
const ADOPTED_RECORD: &str = "adopted-secrets";
/// kubectl would delete the Secret of the same name that is in use.
const LEFTOVER_ADVICE: &str = "once all servers keep Secrets elsewhere, delete this copy with `engram ctl --local del`, \
     not kubectl";
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Serialize, Deserialize)]
pub(super) struct RewrittenPage {
    /// The number of Secrets that had an old key.
    stale: usize,
    /// The key at which the next page starts, if there is one.
    next: Option<String>,
}

/// Has the local server rewrite the Secrets that have an old key, and returns their number.
///
/// *Errors*: a Secret cannot be decrypted, or another server still writes with an old key.
pub(super) async fn rewrite_all(local: &LocalServer) -> Result<usize> {
    let rewritten = rewrite_once(local).await?;
    // The second pass finds writes that were in flight when the key changed.
    anyhow::ensure!(rewrite_once(local).await? == 0, "Secrets are still written with an old key");
    Ok(rewritten)
}

async fn rewrite_once(local: &LocalServer) -> Result<usize> {
    let (address, mut start, mut stale) = (local.state.server.api_address(), None, 0);
    loop {
        let page: RewrittenPage = local.call(address, REWRITE_CALL, &start).await?;
        (start, stale) = (page.next, stale + page.stale);
        if start.is_none() {
            return Ok(stale);
        }
    }
}

pub(super) async fn rewrite_page(
    context: &ServerContext,
    start: Option<String>,
) -> Result<RewrittenPage> {
    let mut all = RewrittenPage { stale: 0, next: None };
    let stores = context.secret_stores.get().context("the server has no API server")?;
    for (index, storage) in stores.iter().enumerate() {
        let advice =
            if index + 1 < stores.len() { LEFTOVER_ADVICE } else { "restore or delete it" };
        let page = rewrite_page_in(storage.as_ref(), start.as_deref(), advice).await?;
        all.stale += page.stale;
        // The stores share one position, so it must not pass the store that is behind.
        all.next = all.next.into_iter().chain(page.next).min();
    }
    Ok(all)
}

async fn rewrite_page_in(
    storage: &dyn Storage,
    start: Option<&str>,
    advice: &str,
) -> Result<RewrittenPage> {
    let revision = Revision::NONE;
    let page = storage
        .page(PageRequest { prefix: SECRETS_FOLDER, start, limit: PAGE_SECRETS, revision })
        .await?;
    let next = page.items.last().filter(|_| page.more).map(|last| format!("{}\0", last.key));
    let outcomes =
        try_join_all(page.items.into_iter().map(|it| rewrite_if_stale(storage, it, advice)))
            .await?;
    Ok(RewrittenPage { stale: outcomes.into_iter().filter(|was_stale| *was_stale).count(), next })
}

async fn rewrite_if_stale(
    storage: &dyn Storage,
    secret: StoredValue,
    advice: &str,
) -> Result<bool> {
    if let Some(fault) = secret.decryption_fault() {
        return reject(format!("cannot decrypt /registry{}: {fault}; {advice}", secret.key));
    }
    let is_stale = storage.is_stale(&secret.key).await?;
    if is_stale {
        // If the Secret has changed since it was read, the next pass checks it again.
        storage.replace(&secret.key, secret.revision, secret.value, None).await?;
    }
    Ok(is_stale)
}

/// Encrypts the Secrets of an adopted control plane with the cluster's key, once.
pub(crate) async fn encrypt_adopted_secrets(context: Arc<ServerContext>) -> Result<()> {
    if Keyring::load(&context.local.folder.0)?.inherited_encryption.is_none() {
        return Ok(());
    }
    context.wait_for(StartStage::Ready).await;
    while let Err(error) = rewrite_unless_recorded(&context).await {
        tracing::warn!(error = format!("{error:#}"), "cannot encrypt the adopted Secrets yet");
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    Ok(())
}

async fn rewrite_unless_recorded(context: &ServerContext) -> Result<()> {
    let store = context.store()?;
    if store.get::<serde_json::Value>(ADOPTED_RECORD).await?.is_none() {
        let count = rewrite_all(&context.local).await?;
        store.put_if(ADOPTED_RECORD, &serde_json::json!({"version": 1}), 0).await?;
        tracing::info!(count, "encrypted the adopted Secrets");
    }
    Ok(())
}
