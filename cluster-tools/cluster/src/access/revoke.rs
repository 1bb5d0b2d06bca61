//! `engram cluster revoke`: ends the access of a user, an application or a worker.
//!
//! Order: the servers' deny-lists → the holder's records and objects. The first step ends the
//! access, and needs no quorum. Every step can be repeated.

use anyhow::{Context as _, Result, bail, ensure};
use clap::Args;
use system::confirm::ConfirmFlags;
use system::help;

use super::{kubeconfig, nodes, store_clients};
use crate::deny_list::{NODE_USER_PREFIX, exchange, write_record};
use crate::folder::LocalServer;
use crate::records::PREFIX;
use crate::revocation::{HolderKind, Revocation};
use crate::roster::list_known_servers;

pub(super) const LATE_SERVERS: &str = "A server of 0.3.0 accepts revoked certificates until it is \
    upgraded, and a server that is\ncut off until it is connected again. A stopped server catches \
    up when it starts.\n";

#[derive(Debug, Args)]
pub(crate) struct RevokeCommand {
    #[arg(ignore_case = true)]
    kind: HolderKind,
    /// The name, as `engram cluster access` shows it
    name: String,
    /// Accept a name that `engram cluster access` does not show, such as that of a deleted Node
    #[arg(long)]
    unlisted: bool,
    /// Take a user or a worker off the deny-list, and accept its earlier certificates again
    #[arg(long, conflicts_with = "unlisted")]
    undo: bool,
    #[command(flatten)]
    confirm: ConfirmFlags,
}

impl RevokeCommand {
    pub(crate) async fn run(self, local: &LocalServer) -> Result<()> {
        self.check_name(local).await?;
        let Self { kind, name, .. } = &self;
        let holder = format!("the {} {name:?}", kind.as_str());
        let known = exchange(local, &[]).await.merged;
        if known.find(*kind, name).is_none() {
            ensure!(!self.undo, "no running server has {holder} on its deny-list");
            ensure!(
                self.unlisted
                    || self
                        .is_listed(local)
                        .await
                        .context("add --unlisted to skip the check of the name")?,
                "{holder} is not known: see `engram cluster access`, or add --unlisted"
            );
        }
        let mut plan = self.plan(&holder);
        if !self.undo && known.find(*kind, name).is_some_and(|it| !it.reissued.is_empty()) {
            plan.push("ALSO reject the certificates issued since the last revocation.".to_owned());
        }
        if !self.confirm.confirm(&plan)? {
            return Ok(());
        }
        let entry = Revocation { is_undone: self.undo, ..known.build_next(*kind, name) };
        ensure!(publish(local, &entry).await?, "some servers have not confirmed the change");
        Ok(())
    }

    async fn check_name(&self, local: &LocalServer) -> Result<()> {
        let name = &self.name;
        ensure!(
            self.kind == HolderKind::Application || !local.state.cluster.store_only,
            "a cluster with --store-only has only applications"
        );
        ensure!(
            !self.undo || self.kind != HolderKind::Application,
            "an application needs a new certificate instead: see `engram cluster credentials`"
        );
        match self.kind {
            HolderKind::User => match name.strip_prefix(NODE_USER_PREFIX) {
                Some(node) => bail!("{name} is a node: use `engram cluster revoke worker {node}`"),
                None => kubeconfig::parse_revocable_user(name).map(drop),
            },
            HolderKind::Application => store_clients::parse_name(name).map(drop),
            HolderKind::Worker => {
                let is_allowed = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.');
                let is_valid = name.len() <= 253
                    && !name.split('.').any(str::is_empty)
                    && name.bytes().all(is_allowed);
                ensure!(is_valid, "a worker's name is a DNS name in lower case, unlike {name:?}");
                let servers = list_known_servers(local).await;
                let is_server =
                    servers.iter().any(|it| it.name == *name || it.node.as_ref() == Some(name));
                ensure!(
                    self.undo || !is_server,
                    "{name} is a server, which holds the cluster's keys: use `engram cluster \
                     remove`, and then rotate all keys"
                );
                Ok(())
            }
        }
    }

    async fn is_listed(&self, local: &LocalServer) -> Result<bool> {
        let prefix = match self.kind {
            HolderKind::User => format!("{PREFIX}{}", kubeconfig::RECORDS),
            HolderKind::Application => format!("{PREFIX}{}", store_clients::RECORDS),
            HolderKind::Worker => return Ok(nodes::list_names(local).await?.contains(&self.name)),
        };
        Ok(local.store().await?.list_names(&prefix, true).await?.contains(&self.name))
    }

    fn plan(&self, holder: &str) -> Vec<String> {
        if self.undo {
            return vec![format!(
                "Accept ALL earlier certificates of {holder} again, unless they have expired or \
                 the CAs were rotated."
            )];
        }
        let mut steps =
            vec![format!("Reject all certificates of {holder}, and end their connections.")];
        let more: &[&str] = match self.kind {
            HolderKind::User => &[
                "Keep its role bindings, and the tokens that it has created.",
                "Keep accepting this name without a certificate, as with a ServiceAccount's token.",
            ],
            HolderKind::Application => &["Delete its user in the store. Keep its keys and leases."],
            HolderKind::Worker => &[
                "Reject the tokens of its pods, and let no machine join with its name.",
                "Delete all join tokens for workers, because the machine may have one.",
                "Delete its Node, and with it its pods. Their containers are not stopped.",
                "Remove the Node's finalizers, without waiting for their controllers.",
            ],
        };
        steps.extend(more.iter().map(|step| (*step).to_owned()));
        steps
    }
}

/// Gives an entry to the servers and the store, and removes its holder. Returns whether all servers
/// enforce the entry.
pub(super) async fn publish(local: &LocalServer, entry: &Revocation) -> Result<bool> {
    let copies = exchange(local, std::slice::from_ref(entry)).await;
    let Revocation { kind, name, .. } = entry;
    let is_outranked = |it: &Revocation| {
        it.kind == *kind && it.name == *name && it.changed_at_ms > entry.changed_at_ms
    };
    ensure!(
        !copies.merged.iter().any(is_outranked),
        "another command has changed the access of {name}: repeat this command"
    );
    if !copies.enforcing.is_empty() {
        let state = if entry.is_undone { "no longer revoked" } else { "revoked" };
        let servers = copies.enforcing.join(", ");
        help::print_stdout(&format!("The {} {name} is {state} on {servers}.\n", kind.as_str()));
    }
    if !copies.failures.is_empty() {
        help::print_stdout(&(copies.failures.concat() + LATE_SERVERS));
    }
    let finishing = async {
        let store = local.store().await?;
        // A full store rejects the record. The servers that have the entry write it later.
        if let Err(error) = write_record(&store, entry).await {
            ensure!(!copies.enforcing.is_empty(), error);
            help::print_error(&format!("the store and its backups lack the change yet: {error:#}"));
        }
        match kind {
            _ if entry.is_undone => Ok(()),
            HolderKind::User => store.delete(&format!("{}{name}", kubeconfig::RECORDS)).await,
            HolderKind::Application => store_clients::remove(&store, name).await,
            HolderKind::Worker => nodes::remove_worker(local, name).await,
        }
    };
    finishing
        .await
        .context("the remaining steps need a quorum and have failed, so repeat the command")?;
    Ok(copies.failures.is_empty())
}
