//! Ensures that `--force-new-cluster` takes effect only once. If the flag were left in a unit file,
//! a restart would otherwise remove the members added since, and lose the writes that they
//! acknowledged.
//!
//! Invariant: after a start with the flag, the flag takes effect again only after a start without
//! it.
//!
//! Must not know: how a cluster is forced.

use std::io;

use futures::future::join_all;
use openraft::RaftLogReader as _;
use openraft::storage::RaftLogStorage as _;
use raft_proto::peer::{HelloRequest, PeerHeader};
use store::MemberId;

use crate::apply::machine::applied_state;
use crate::apply::task::ApplyTask;
use crate::config::MemberConfig;
use crate::errors::StartError;
use crate::identity::Identity;
use crate::log::{LogFiles, RaftLog};
use crate::parts::ConsensusParts;
use crate::peer::url::PeerUrl;
use crate::peer::{Lane, PeerAddress};
use crate::types::{Membership, Payload};

/// The name of the marker file in the log directory, which contains [`USED`] or [`UNUSED`]. Earlier
/// releases did not write it.
const FORCE_FILE: &str = "force-new-cluster";
const USED: &[u8] = b"used\n";
const UNUSED: &[u8] = b"unused\n";

/// Decides whether a start forces a new cluster.
pub(crate) struct ForceGuard<'a> {
    pub(crate) config: &'a MemberConfig,
    pub(crate) parts: &'a ConsensusParts,
    pub(crate) identity: &'a Identity,
    pub(crate) log: &'a RaftLog,
    pub(crate) apply: &'a ApplyTask,
}

impl ForceGuard<'_> {
    /// Returns whether this start must force a new cluster, and logs why a given flag is ignored.
    pub(crate) async fn must_force(&self) -> Result<bool, StartError> {
        if !self.config.force_new_cluster {
            return Ok(false);
        }
        let Some(reason) = self.reason_to_ignore().await? else { return Ok(true) };
        tracing::warn!(
            reason,
            "ignoring --force-new-cluster: remove the flag; to force a new cluster again, start \
             this member once without the flag, and then with it"
        );
        Ok(false)
    }

    /// Records whether this start had the flag.
    ///
    /// Order: after the forced entry is durable, and before the core starts. A crash in between
    /// forces again, but no member can have been added by then.
    pub(crate) fn record_start(&self) -> io::Result<()> {
        let files = &self.parts.log_files;
        let before = files.read_file(FORCE_FILE)?;
        let now = if self.config.force_new_cluster { USED } else { UNUSED };
        if before.as_deref() == Some(now) {
            return Ok(());
        }
        files.write_file(FORCE_FILE, now)?;
        if before.is_some() && now == UNUSED {
            tracing::info!("--force-new-cluster will take effect when it is next given");
        }
        Ok(())
    }

    async fn reason_to_ignore(&self) -> Result<Option<&'static str>, StartError> {
        let last = self.log.clone().get_log_state().await?.last_log_id;
        let (applied, stored) = applied_state(self.apply).await?;
        // Compat: etcd also ignores the flag here. A joining member would otherwise become an empty
        // cluster.
        if last.is_none() && applied.is_none() {
            return Ok(Some("this member has no data yet"));
        }
        match self.parts.log_files.read_file(FORCE_FILE)?.as_deref() {
            Some(UNUSED) => return Ok(None),
            Some(_) => {
                return Ok(Some("this member was last started with the flag, or was restored"));
            }
            None => {}
        }
        // There is no marker file, so an earlier release ran last, with or without the flag.
        let (was_forced, logged) = self.scan_log().await?;
        if was_forced {
            return Ok(Some("the log shows that this member has forced a new cluster already"));
        }
        let members = logged.unwrap_or_else(|| stored.membership().clone());
        Ok(self.reaches_quorum(&members).await?.then_some("a majority of the members is running"))
    }

    /// Returns whether the log holds a forced entry of this member, and the log's last membership.
    /// Only a forced entry begins a term with a membership: a leader begins with a blank entry.
    async fn scan_log(&self) -> io::Result<(bool, Option<Membership>)> {
        let mut log = self.log.clone();
        let ends = log.get_log_state().await?;
        let end = ends.last_log_id.map_or(0, |last| last.index + 1);
        let mut next = ends.last_purged_log_id.map_or(0, |purged| purged.index + 1);
        let mut term = ends.last_purged_log_id.map(|purged| purged.leader_id.term);
        let (mut was_forced, mut last_members) = (false, None);
        while next < end {
            let entries = log.limited_get_log_entries(next, end).await?;
            next = entries.last().map_or(end, |last| last.log_id.index + 1);
            for entry in entries {
                let previous_term = term.replace(entry.log_id.leader_id.term);
                if let Payload::Membership(members) = entry.payload {
                    let is_alone = members.voter_ids().eq([self.identity.member_id.0]);
                    was_forced |= is_alone && previous_term.is_some() && previous_term < term;
                    last_members = Some(members);
                }
            }
        }
        Ok((was_forced, last_members))
    }

    /// Returns whether other voters are running and form a majority with this member. Returns false
    /// for a copy of the data directory at another address, which is not that member.
    async fn reaches_quorum(&self, members: &Membership) -> Result<bool, StartError> {
        let (cluster_id, own) = (self.identity.cluster_id.0, self.identity.member_id.0);
        let read = |urls: &[String]| PeerUrl::parse_all(urls.iter().map(String::as_str));
        let own_urls = read(&self.config.this_member()?.peer_urls);
        if members.get_node(&own).is_none_or(|node| read(&node.peer_urls) != own_urls) {
            return Ok(false);
        }
        let others = members.voter_ids().filter(|id| *id != own);
        let requests = others.filter_map(|id| members.get_node(&id)).map(|node| {
            let address = PeerAddress { member_id: MemberId(0), peer_urls: node.peer_urls.clone() };
            let peer = self.parts.transport.peer(&address, Lane::Requests);
            let header = PeerHeader { cluster_id, from_member_id: own, ..Default::default() };
            async move {
                let hello = peer.hello(HelloRequest { header: Some(header), inquiry: None });
                tokio::time::timeout(self.config.bootstrap_timeout, hello).await.ok()?.ok()
            }
        });
        let responses = join_all(requests).await.into_iter().flatten();
        let running = responses
            .filter(|peer| peer.cluster_id == cluster_id)
            .filter(|peer| peer.members.iter().any(|member| member.member_id == own))
            .count();
        Ok(running > 0 && 2 * (running + 1) > members.voter_ids().count())
    }
}

/// Marks the flag as used after a restore, so that a flag left from an earlier recovery cannot
/// split the restored cluster.
pub(crate) fn record_restore(files: &dyn LogFiles) -> io::Result<()> {
    files.write_file(FORCE_FILE, USED)
}
