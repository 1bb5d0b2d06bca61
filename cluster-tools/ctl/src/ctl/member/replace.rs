//! `member replace`: replaces an old member with a new one, so that the quorum never depends on a
//! member that has not caught up.
//!
//! Order: add a learner, wait for it, promote it, move the leadership off the old member, and
//! remove the old member. If the server rejects adding a member while another is down, as etcd
//! does, the dead member is removed first, which requires no more healthy members than before. A
//! dead member is also removed first if the new member takes its peer URL.
//!
//! Invariants: the healthy voters are counted before each step, and a step that could leave fewer
//! than a majority is rejected; all progress is kept in the member list itself, so the same command
//! resumes an interrupted run and `--rollback` undoes it.

use std::time::{Duration, Instant};

use clap::Args;
use futures::future::join_all;
use proto::etcdserverpb as pb;
use proto::status::EtcdError;
use services::etcdserverpb::cluster_client::ClusterClient;
use services::etcdserverpb::maintenance_client::MaintenanceClient;
use tonic::Code;

use super::super::endpoint::fetch_status;
use super::super::global::Global;
use super::super::observe;
use super::super::show::units::parse_duration;
use super::super::show::{json, notice};
use super::names::find;
use super::start_command::StartCommand;
use super::table;
use crate::ToolError;
use crate::catalogue::Id;
use crate::error::is_error;

/// The interval at which the new member's progress is polled and failed steps are retried.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Options of `member replace`.
#[derive(Debug, Clone, Args)]
pub(crate) struct Replace {
    /// The member to replace: its ID in hexadecimal, or its name.
    old: String,
    /// The new member's name.
    #[arg(long)]
    name: String,
    /// The new member's comma-separated peer URLs.
    #[arg(long, required = true, value_delimiter = ',')]
    peer_urls: Vec<String>,
    /// The new member's client URLs, used in the printed start command [default: the old member's
    /// if the peer URLs are reused, otherwise the peer host with port 2379].
    #[arg(long, value_delimiter = ',')]
    client_urls: Vec<String>,
    /// How long to wait for the new member to catch up.
    #[arg(long, default_value = "10m", value_parser = parse_duration)]
    timeout: Duration,
    /// Undo an unfinished replacement by removing the new member, if it is still a learner.
    #[arg(long)]
    rollback: bool,
}

/// The number of voting members, and how many of them are healthy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct VoterHealth {
    voters: usize,
    healthy: usize,
}

/// Returns the number of voters that form a majority.
pub(crate) fn quorum(voters: usize) -> usize {
    voters / 2 + 1
}

impl VoterHealth {
    /// Checks that a quorum remains while a healthy voter is added and the old member is then
    /// removed.
    ///
    /// *Errors*: `QuorumAtRisk`, with the member counts in the message.
    fn check_replacement(self, old_is_healthy: bool) -> Result<(), ToolError> {
        let Self { voters, healthy } = self;
        let risk = |message: String| Err(ToolError::new(Id::QuorumAtRisk, message));
        if healthy < quorum(voters) {
            return risk(format!(
                "{healthy} of {voters} voting members respond and know a leader, {} are needed",
                quorum(voters)
            ));
        }
        // Between the promotion and the removal, the cluster has one extra voter.
        if healthy + 1 < quorum(voters + 1) {
            return risk(format!(
                "after the promotion {} of {} voting members would be up, {} are needed",
                healthy + 1,
                voters + 1,
                quorum(voters + 1)
            ));
        }
        let left = healthy + 1 - usize::from(old_is_healthy);
        if left < quorum(voters) {
            return risk(format!(
                "after the removal {left} of {voters} voting members would be up, {} are needed",
                quorum(voters)
            ));
        }
        Ok(())
    }
}

struct MemberReplacement<'a> {
    global: Global,
    replace: &'a Replace,
    deadline: Instant,
    /// The new member's client URLs; empty if they are not known.
    client_urls: Vec<String>,
}

pub(super) async fn run(global: &Global, replace: Replace) -> Result<(), ToolError> {
    let mut replacement = MemberReplacement {
        global: global.clone(),
        replace: &replace,
        deadline: Instant::now() + replace.timeout,
        client_urls: replace.client_urls.clone(),
    };
    let members = replacement.members().await?;
    let mut old = find(&members, &replace.old)?;
    let mut new = members.iter().find(|member| same_urls(&member.peer_urls, &replace.peer_urls));
    if let Some(holder) = old.filter(|old| new.is_some_and(|new| new.id == old.id)) {
        // The member at these peer URLs may be the new one: an interrupted run may have added it
        // with the old member's name and address.
        let is_new = holder.is_learner
            && holder.name == replace.name
            && (replace.rollback || replacement.responds(holder).await);
        if is_new { old = None } else { new = None }
    }
    if replace.rollback {
        return replacement.roll_back(new).await;
    }
    let Some(old) = old else {
        let Some(new) = new.cloned() else { return Err(member_not_found_error(&replace)) };
        notice("the old member has already been removed");
        replacement.sync_and_promote(&new).await?;
        return replacement.finish().await;
    };
    if replacement.takes_address_of(old) && replacement.responds(old).await {
        let old = &replace.old;
        let text = format!("{old} is still running at these peer URLs: stop it, or use other URLs");
        return Err(ToolError::Usage(text));
    }
    let old = old.clone();
    let (new, old_is_gone) = match new {
        Some(new) => {
            notice(format!("resuming: {:x} was added earlier", new.id));
            (new.clone(), false)
        }
        None => replacement.add(&members, &old).await?,
    };
    replacement.sync_and_promote(&new).await?;
    if !old_is_gone {
        replacement.remove(&old, new.id).await?;
    }
    replacement.finish().await
}

fn member_not_found_error(replace: &Replace) -> ToolError {
    let Replace { old, name, peer_urls, .. } = replace;
    let text = format!(
        "no member has the id or name {old:?}; if it was already removed, resume with `engram ctl \
         member add {name} --learner --peer-urls {}` and run this again",
        peer_urls.join(",")
    );
    ToolError::new(Id::MemberNotFound, text)
}

fn same_urls(one: &[String], other: &[String]) -> bool {
    let sorted = |urls: &[String]| {
        let mut urls: Vec<_> =
            urls.iter().map(|url| url.trim_end_matches('/').to_owned()).collect();
        urls.sort();
        urls
    };
    sorted(one) == sorted(other)
}

impl MemberReplacement<'_> {
    /// Returns the current members and adds their client URLs to the endpoints, because the user's
    /// endpoint may be the member that is being removed.
    async fn members(&mut self) -> Result<Vec<pb::Member>, ToolError> {
        // Without a quorum this falls back to a member's local list, which is enough to explain why
        // the replacement is rejected.
        let members = observe::list(&self.global).await?;
        for url in members.iter().flat_map(|member| &member.client_urls) {
            if !self.global.endpoints.contains(url) {
                self.global.endpoints.push(url.clone());
            }
        }
        Ok(members)
    }

    async fn client(&self) -> Result<ClusterClient<crate::wire::Wire>, ToolError> {
        Ok(ClusterClient::new(self.global.channel().await?))
    }

    /// Counts the voters that respond and know a leader, and also returns their IDs.
    async fn count_healthy_voters(&self, members: &[pb::Member]) -> (VoterHealth, Vec<u64>) {
        let voters: Vec<_> = members.iter().filter(|member| !member.is_learner).collect();
        let global = &self.global;
        let results = join_all(voters.iter().map(|member| async move {
            for url in &member.client_urls {
                if fetch_status(global, url).await.is_ok_and(|status| status.leader != 0) {
                    return Some(member.id);
                }
            }
            None
        }))
        .await;
        let healthy_ids: Vec<u64> = results.into_iter().flatten().collect();
        (VoterHealth { voters: voters.len(), healthy: healthy_ids.len() }, healthy_ids)
    }

    /// Returns whether the member responds at one of its client URLs.
    async fn responds(&self, member: &pb::Member) -> bool {
        let urls = member.client_urls.iter();
        let statuses = join_all(urls.map(|url| fetch_status(&self.global, url))).await;
        let mut headers = statuses.into_iter().flatten().filter_map(|status| status.header);
        headers.any(|header| header.member_id == member.id)
    }

    /// Returns whether the new member gets one of the old member's peer URLs.
    fn takes_address_of(&self, old: &pb::Member) -> bool {
        self.replace.peer_urls.iter().any(|url| matches_any_url(url, &old.peer_urls))
    }

    /// Removes the old member if the new one takes its address, and returns whether it did.
    async fn vacate_address(&mut self, old: &pb::Member) -> Result<bool, ToolError> {
        if !self.takes_address_of(old) {
            return Ok(false);
        }
        notice("the old member is down and the new one takes its address, so it is removed first");
        self.remove(old, 0).await?;
        if self.client_urls.is_empty() {
            self.client_urls.clone_from(&old.client_urls);
        }
        Ok(true)
    }

    /// Adds the new member as a learner. Also returns whether the old member had to be removed
    /// first.
    async fn add(
        &mut self,
        members: &[pb::Member],
        old: &pb::Member,
    ) -> Result<(pb::Member, bool), ToolError> {
        let (voter_health, healthy_ids) = self.count_healthy_voters(members).await;
        let old_is_healthy = healthy_ids.contains(&old.id);
        // A learner does not count toward the quorum, so replacing one needs no check.
        if !old.is_learner {
            voter_health.check_replacement(old_is_healthy)?;
        }
        let VoterHealth { voters, healthy } = voter_health;
        notice(format!(
            "{healthy} of {voters} voting members respond and know a leader, quorum {}",
            quorum(voters)
        ));
        let mut old_is_gone = self.vacate_address(old).await?;
        loop {
            let request = pb::MemberAddRequest {
                peer_urls: self.replace.peer_urls.clone(),
                is_learner: true,
            };
            match self.client().await?.member_add(request).await {
                Ok(response) => {
                    let added = response.into_inner().member.unwrap_or_default();
                    notice(format!("added {:x} as a learner: it does not vote yet", added.id));
                    return Ok((added, old_is_gone));
                }
                Err(status) if is_transient(&status) && !old_is_healthy && !old_is_gone => {
                    notice(format!(
                        "adding failed ({}); removing the old member first, as it is down",
                        status.message()
                    ));
                    self.remove(old, 0).await?;
                    old_is_gone = true;
                }
                // Retry, because etcd requires that all members have been connected for five
                // seconds.
                Err(status) if is_transient(&status) => {}
                Err(status) => return Err(status.into()),
            }
            self.wait_before_retry("no learner could be added".to_owned()).await?;
        }
    }

    /// Promotes the new member to a voter, unless it already is one.
    async fn sync_and_promote(&mut self, new: &pb::Member) -> Result<(), ToolError> {
        if !new.is_learner {
            return Ok(());
        }
        self.print_start_command(new.id).await?;
        self.promote_when_in_sync(new.id).await?;
        notice(format!("promoted {:x}: it votes now", new.id));
        Ok(())
    }

    async fn print_start_command(&mut self, id: u64) -> Result<(), ToolError> {
        let members = self.members().await?;
        if members.iter().any(|member| member.id == id && !member.name.is_empty()) {
            return Ok(());
        }
        let command = StartCommand {
            name: &self.replace.name,
            peer_urls: &self.replace.peer_urls,
            client_urls: &self.client_urls,
            members: &members,
            id,
            has_client_certificate: self.global.tls_files.cert.is_some(),
        };
        notice(command.text());
        Ok(())
    }

    async fn promote_when_in_sync(&mut self, id: u64) -> Result<(), ToolError> {
        let mut last_reported = String::new();
        loop {
            let progress = self.progress(id).await;
            if progress != last_reported {
                notice(format!("  {progress}"));
                last_reported = progress;
            }
            let request = pb::MemberPromoteRequest { id };
            match self.client().await?.member_promote(request).await {
                Ok(_) => return Ok(()),
                Err(status)
                    if is_error(&status, EtcdError::LearnerNotReady) || is_transient(&status) => {}
                // Another client has promoted the learner, or the response to an earlier request
                // was lost.
                Err(status) if is_error(&status, EtcdError::MemberNotLearner) => {
                    return Ok(());
                }
                Err(status) => return Err(status.into()),
            }
            self.wait_before_retry(format!(
                "{id:x} is not in sync after {:?}",
                self.replace.timeout
            ))
            .await?;
        }
    }

    /// Returns a description of the new member's progress, for display.
    async fn progress(&self, id: u64) -> String {
        let Ok(members) = self.global.members().await else { return "no leader".to_owned() };
        let Some(new) = members.iter().find(|member| member.id == id) else {
            return "it is no longer a member".to_owned();
        };
        let Some(url) = new.client_urls.first() else {
            return "waiting for the member to start".to_owned();
        };
        let Ok(status) = fetch_status(&self.global, url).await else {
            return format!("started, but {url} is not reachable from here");
        };
        let others = members.iter().filter(|member| member.id != id);
        let urls: Vec<_> = others.flat_map(|member| &member.client_urls).collect();
        let results = join_all(urls.iter().map(|url| fetch_status(&self.global, url))).await;
        let newest =
            results.into_iter().flatten().map(|status| status.raft_index).max().unwrap_or(0);
        let percent = (status.raft_applied_index * 100).checked_div(newest).unwrap_or(0).min(100);
        format!("in sync {percent} %")
    }

    async fn wait_before_retry(&self, message: String) -> Result<(), ToolError> {
        if Instant::now() >= self.deadline {
            return Err(ToolError::new(Id::ReplaceStopped, message));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        Ok(())
    }

    async fn remove(&mut self, old: &pb::Member, new: u64) -> Result<(), ToolError> {
        let members = self.members().await?;
        let (voter_health, healthy_ids) = self.count_healthy_voters(&members).await;
        let left = voter_health.healthy - usize::from(healthy_ids.contains(&old.id));
        if !old.is_learner && left < quorum(voter_health.voters - 1) {
            return Err(ToolError::new(
                Id::QuorumAtRisk,
                format!(
                    "after the removal of {:x} only {left} of {} voting members would be up, {} \
                     are needed; run this again when they are back",
                    old.id,
                    voter_health.voters - 1,
                    quorum(voter_health.voters - 1)
                ),
            ));
        }
        self.move_leadership_off(old, new).await;
        let removed_urls: Vec<_> = old.client_urls.clone();
        self.global.endpoints.retain(|endpoint| !matches_any_url(endpoint, &removed_urls));
        loop {
            let request = pb::MemberRemoveRequest { id: old.id };
            match self.client().await?.member_remove(request).await {
                Ok(_) => break,
                Err(status) if is_error(&status, EtcdError::MemberNotFound) => break,
                Err(status) if is_transient(&status) => {}
                Err(status) => return Err(status.into()),
            }
            self.wait_before_retry(format!("{:x} could not be removed", old.id)).await?;
        }
        notice(format!(
            "removed {:x}: stop it, and keep its data directory until the new member is healthy",
            old.id
        ));
        Ok(())
    }

    /// Transfers the leadership to the new member if the old member is the leader. Removing a
    /// leader would cause an election, so a failed transfer costs only that election.
    async fn move_leadership_off(&self, old: &pb::Member, new: u64) {
        for url in &old.client_urls {
            let Ok(status) = fetch_status(&self.global, url).await else { continue };
            if status.leader != old.id {
                return;
            }
            let Ok(wire) = self.global.channel_to(url).await else { continue };
            let request = pb::MoveLeaderRequest { target_id: new };
            match MaintenanceClient::new(wire).move_leader(request).await {
                Ok(_) => notice(format!("moved leadership to {new:x}")),
                Err(status) => notice(format!("leadership was not moved: {}", status.message())),
            }
            return;
        }
    }

    async fn roll_back(&self, new: Option<&pb::Member>) -> Result<(), ToolError> {
        match new {
            None => notice("nothing to roll back: no member has these peer URLs"),
            Some(new) if !new.is_learner => {
                let text = format!(
                    "{:x} is already a voter: finish with the same command without --rollback, or \
                     remove it with `engram ctl member remove {:x}`",
                    new.id, new.id
                );
                return Err(ToolError::Usage(text));
            }
            Some(new) => {
                let request = pb::MemberRemoveRequest { id: new.id };
                self.client().await?.member_remove(request).await?;
                notice(format!("removed the learner {:x}", new.id));
            }
        }
        self.finish().await
    }

    async fn finish(&self) -> Result<(), ToolError> {
        let members = self.global.members().await?;
        let output = &self.global.output;
        output.show(
            || json::members(None, None, &members, output.hex),
            || members.iter().map(|member| super::line(member) + "\n").collect::<String>().into(),
            || table(&members),
        )
    }
}

/// Returns whether an error is transient, such as a missing leader or etcd's requirement that all
/// members have been connected for five seconds.
fn is_transient(status: &tonic::Status) -> bool {
    matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled)
}

fn matches_any_url(endpoint: &str, urls: &[String]) -> bool {
    let bare = |text: &str| {
        let text = text.split_once("://").map_or(text, |(_, rest)| rest);
        text.trim_end_matches('/').to_owned()
    };
    urls.iter().any(|url| bare(url) == bare(endpoint))
}

#[cfg(test)]
mod tests {
    use super::{VoterHealth, matches_any_url, quorum, same_urls};

    #[test]
    fn replacement_that_could_lose_the_quorum_is_rejected() {
        let allows = |voters, healthy, old_is_healthy| {
            VoterHealth { voters, healthy }.check_replacement(old_is_healthy).is_ok()
        };
        assert!(allows(1, 1, true), "one member is replaced by another");
        assert!(allows(3, 3, true));
        assert!(allows(3, 2, false), "one dead member of three can be replaced");
        assert!(allows(3, 2, true), "the number of healthy voters is unchanged");
        assert!(!allows(3, 1, false) && !allows(3, 1, true), "there is no quorum");
        assert!(!allows(2, 1, false), "one of two voters is not a quorum");
        assert!(allows(5, 3, false), "a bare majority is enough");
        assert!(!allows(4, 2, false));
        assert_eq!([1, 2, 3, 4, 5].map(quorum), [1, 2, 2, 3, 3]);
    }

    #[test]
    fn url_matching_ignores_order_trailing_slashes_and_a_missing_scheme() {
        assert!(same_urls(
            &["http://a:1/".into(), "http://b:1".into()],
            &["http://b:1".into(), "http://a:1".into()]
        ));
        assert!(matches_any_url("127.0.0.1:2379", &["http://127.0.0.1:2379".into()]));
    }
}
