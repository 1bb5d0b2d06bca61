//! The parts of a join that replace a dead server, or bring back a server that was left behind.
//!
//! The dead server is removed before the new one is added. That never raises the number of servers
//! that a quorum needs, and frees the name and the address.

use anyhow::Result;
use tokio::net::lookup_host;

use super::remove::{describe_removal, remove_server};
use super::survey::Contact;
use crate::context::ServerContext;
use crate::folder::{LocalServer, ServerPhase};
use crate::keys::Keyring;
use crate::management::client;
use crate::probe;
use crate::roster::Roster;
use crate::settings::ServerRecord;
use crate::token::ServerToken;

/// The management call that runs [`is_alive`] on another server.
pub(crate) const ALIVE_CALL: &str = "v1/is-alive";

pub(crate) async fn is_alive(server: &ServerRecord) -> bool {
    probe::probe(server.api_address(), &server.id).await.is_ok()
}

pub(crate) async fn remove_replaced(context: &ServerContext, old: &ServerRecord) -> Result<()> {
    remove_server(&context.local, &context.store()?, &context.local.state.server, old).await
}

/// Returns the steps of a join.
pub(crate) fn describe_join(replaced: Option<&ServerRecord>, new: &ServerRecord) -> Vec<String> {
    let mut steps = replaced.map(describe_removal).unwrap_or_default();
    steps.push(format!("Add this machine as the server {} at {}.", new.name, new.address));
    steps
}

/// The relation of a stopped server to the cluster that it is asked to join.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Membership {
    /// The server is a member, as far as can be told.
    Member,
    /// The server has lost its data, or the cluster has gone on without it.
    LeftBehind,
    /// The server has other CAs or an unrelated epoch, so its data may still be needed.
    Foreign,
}

/// Asks the server at `address` whether `local` belongs to its cluster.
pub(crate) async fn find_membership(
    local: &LocalServer,
    address: &str,
    token: &ServerToken,
) -> Membership {
    // A repeated command may have a token from before a rotation, which no server matches.
    let digests = Keyring::load(&local.folder.0).and_then(|it| it.peer_ca_digests());
    if digests.is_ok_and(|it| !it.contains(&token.ca_digest))
        && client::connect_pinned(address, &token.ca_digest).await.is_ok()
    {
        return Membership::Foreign;
    }
    if local.state.phase == ServerPhase::Removed || !local.folder.has_member() {
        return Membership::LeftBehind;
    }
    let (Some(own), Ok(local)) = (Roster::load(&local.folder), local.folder.open()) else {
        return Membership::Member;
    };
    let at = |it: std::net::SocketAddr| ServerRecord {
        address: it.ip(),
        api_port: it.port(),
        ..local.state.server.clone()
    };
    let addresses = lookup_host(address).await.into_iter().flatten().map(at).collect();
    let contacts = Contact::make_all(&local, addresses).await;
    for report in contacts.iter().filter_map(|it| it.reply.as_ref().ok()) {
        let (roster, server) = (&report.roster, &local.state.server);
        let is_unlisted = report.has_leader && report.is_ready && !roster.contains(server);
        if (roster.supersedes(&own) && roster.epoch.former.iter().any(|it| it.id == server.id))
            || (is_unlisted && roster.cluster_id == own.cluster_id)
        {
            return Membership::LeftBehind;
        } else if is_unlisted {
            return Membership::Foreign;
        }
    }
    Membership::Member
}
