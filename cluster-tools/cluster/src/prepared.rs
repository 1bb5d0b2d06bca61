//! `engram cluster prepare`: creates the keys and the join tokens of a cluster before its servers.
//!
//! Invariants: the tokens pin the CAs, as all other tokens do, so their holders cannot pose as the
//! cluster. A server accepts them only at its first start, so a restart does not renew them.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use controllers::joining::{ClusterAdmin, JoinToken};
use serde::{Deserialize, Serialize};
use server::config::{Machine as _, decode_text};
use system::help;
use system::machine::ThisMachine;

use super::folder::{LocalServer, PreparedTokens, ServerFolder, update_state};
use super::keys::{CaName, Keyring};
use super::records::StoreClient;
use super::token::{self, ServerToken, TOKEN_TTL};

#[derive(Args)]
pub(crate) struct PrepareCommand {
    /// The folder in which to create keys.json, server-token and node-token
    folder: PathBuf,
}

/// The content of `keys.json`.
#[derive(Serialize, Deserialize)]
pub(crate) struct PreparedKeys {
    pub(crate) keyring: Keyring,
    pub(crate) tokens: PreparedTokens,
}

impl PrepareCommand {
    pub(crate) fn run(self) -> Result<()> {
        let keyring = Keyring::generate()?;
        let server = ServerToken::generate(&keyring)?;
        let node = JoinToken::generate_for(keyring.ca_bundle(CaName::Kubernetes).into_bytes());
        let tokens =
            PreparedTokens { server: Some(server.secret.clone()), node: Some(node.bearer()) };
        let files = [
            ("keys.json", serde_json::to_string(&PreparedKeys { keyring, tokens })?),
            ("server-token", server.to_string()),
            ("node-token", node.to_string()),
        ];
        let files = files.map(|(name, text)| (self.folder.join(name), text));
        for (path, _) in &files {
            ensure!(path.symlink_metadata().is_err(), "{} exists already", path.display());
        }
        for (path, text) in files {
            durable::make_folder(&self.folder)
                .and_then(|()| durable::create(&path, &(text + "\n")))
                .with_context(|| format!("cannot write {}", path.display()))?;
            help::print_stdout(&format!("Created {}.\n", path.display()));
        }
        help::print_stdout("Keep these files secret, and use them for only one cluster.\n");
        Ok(())
    }
}

impl PreparedKeys {
    /// Reads the file of `init --keys`, which may have been deleted once the server exists.
    pub(crate) fn read_for(folder: &ServerFolder, path: &Path) -> Result<Option<Self>> {
        if folder.has_member() && !path.exists() {
            return Ok(None);
        }
        let name = path.to_string_lossy();
        // The parser's own message may quote a key.
        let keys = serde_json::from_str::<Self>(&decode_text(&ThisMachine.file(&name)?)?).ok();
        let keys = keys
            .filter(|it| it.tokens.node.iter().all(|token| token.parse::<JoinToken>().is_ok()))
            .with_context(|| format!("{name} is not the keys.json of `engram cluster prepare`"))?;
        ensure!(
            !folder.has_member() || Keyring::load(&folder.0)?.is_related_to(&keys.keyring),
            "{folder} holds a cluster with other keys than {name}"
        );
        Ok(Some(keys))
    }
}

pub(crate) async fn accept_server_token(local: &LocalServer, store: &StoreClient) -> Result<()> {
    let Some(secret) = &local.state.prepared_tokens.server else { return Ok(()) };
    token::accept(store, secret, TOKEN_TTL).await?;
    update_state(&local.folder, |state| state.prepared_tokens.server = None).map(drop)
}

pub(crate) async fn accept_node_token(local: &LocalServer, admin: &ClusterAdmin) -> Result<()> {
    let Some(token) = &local.state.prepared_tokens.node else { return Ok(()) };
    admin.accept_token(&token.parse().map_err(anyhow::Error::msg)?, TOKEN_TTL).await?;
    update_state(&local.folder, |state| state.prepared_tokens.node = None).map(drop)
}
